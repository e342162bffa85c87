import type { ComponentChildren } from 'preact'
import { useId, useLayoutEffect, useRef } from 'preact/hooks'
import { submitting, useAction } from '../state/requests.ts'
import { Button } from './button.tsx'
import { ErrorNotice } from './notice.tsx'

type Props = {
  title: string
  /** The text of the main button. Without it, the dialog only informs. */
  submitLabel?: string | undefined
  isDangerous?: boolean
  isWide?: boolean
  canSubmit?: boolean
  /**
   * Called by the main button. If it throws, the dialog shows the error. The dialog stays open
   * until its parent removes it.
   */
  onSubmit?(): unknown
  onClose(): void
  children: ComponentChildren
}

/** A modal form, open for as long as it is rendered. The browser keeps the focus in it. */
export function Dialog({ title, submitLabel, isDangerous, isWide, canSubmit = true, ...props }: Props) {
  const element = useRef<HTMLDialogElement>(null)
  const titleId = useId()
  const submit = useAction(() => props.onSubmit?.())
  useLayoutEffect(() => {
    const opener = document.activeElement as HTMLElement | null
    element.current?.showModal()
    return () => queueMicrotask(() => opener?.focus())
  }, [])
  return (
    <dialog ref={element} class={isWide ? 'dialog wide' : 'dialog'} aria-labelledby={titleId} onClose={props.onClose}>
      <form onSubmit={submitting(submit.run)}>
        <h2 id={titleId}>{title}</h2>
        <div class="dialog-body stack">
          {props.children}
          <ErrorNotice error={submit.error} />
        </div>
        <footer>
          <Button onClick={props.onClose}>{submitLabel ? 'Cancel' : 'Close'}</Button>
          {submitLabel && (
            <Button
              type="submit"
              kind={isDangerous ? 'danger' : 'primary'}
              isBusy={submit.isBusy}
              disabled={!canSubmit}
            >
              {submitLabel}
            </Button>
          )}
        </footer>
      </form>
    </dialog>
  )
}
