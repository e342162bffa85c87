import { Dialog } from '../components/dialog.tsx'
import { discardQuestion } from '../state/drafts.ts'
import { useShared } from '../state/shared.ts'

export function DiscardQuestion() {
  const resolve = useShared(discardQuestion)
  if (resolve === undefined) return null
  const answer = (isDiscarded: boolean): void => {
    discardQuestion.set(undefined)
    resolve(isDiscarded)
  }
  return (
    <Dialog
      isDangerous
      title="Discard what you have typed?"
      submitLabel="Discard"
      cancelLabel="Keep editing"
      onSubmit={() => answer(true)}
      onClose={() => answer(false)}
    >
      <p>It is not saved.</p>
    </Dialog>
  )
}
