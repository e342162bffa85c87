import { Dialog } from '../components/dialog.tsx'
import { answerQuestion, discardQuestion } from '../state/drafts.ts'
import { useShared } from '../state/shared.ts'

export function DiscardQuestion() {
  if (useShared(discardQuestion) === undefined) return null
  return (
    <Dialog
      isDangerous
      title="Discard what you have typed?"
      submitLabel="Discard"
      cancelLabel="Keep editing"
      onSubmit={() => answerQuestion(true)}
      onClose={() => answerQuestion(false)}
    >
      <p>It is not saved.</p>
    </Dialog>
  )
}
