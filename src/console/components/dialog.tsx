import type { ComponentChildren, RefObject } from 'preact'
import { useId, useLayoutEffect, useRef } from 'preact/hooks'
import { discarding } from '../state/drafts.ts'
import { Button } from './button.tsx'
import { Form, SubmitButton } from './form.tsx'

type Props = {
  title: string
  /** The text of the main button. Without it, the dialog only informs. */
  submitLabel?: string | undefined
  cancelLabel?: string
  isDangerous?: boolean
  isWide?: boolean
  canSubmit?: boolean
  /** A check box that the main button waits for. It stands beside the buttons, so it is always in view. */
  consent?: ComponentChildren
  /**
   * Called by the main button. If it throws, the dialog shows the error. The dialog stays open
   * until its parent removes it.
   */
  onSubmit?(): unknown
  onClose(): void
  children: ComponentChildren
}

/** Keeps a `dialog` element open for as long as it is rendered. The browser keeps the focus in it. */
export function useModal(): RefObject<HTMLDialogElement | null> {
  const element = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const opener = document.activeElement as HTMLElement | null
    element.current?.showModal()
    return () => queueMicrotask(() => opener?.focus())
  }, [])
  return element
}

/** A modal form. Escape asks before it discards what was typed. */
export function Dialog({ title, submitLabel, cancelLabel, isDangerous, isWide, canSubmit = true, ...props }: Props) {
  const element = useModal()
  const titleId = useId()
  const dismiss = discarding(props.onClose, element)
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== 'Escape' || event.isComposing) return
    event.preventDefault()
    dismiss()
  }
  // The browser closes a dialog by itself too, as for the back gesture of a phone.
  const onClosed = (): void => {
    element.current!.showModal()
    dismiss()
  }
  const buttons = (
    <>
      {submitLabel && props.consent}
      <Button onClick={props.onClose}>{cancelLabel ?? (submitLabel ? 'Cancel' : 'Close')}</Button>
      {submitLabel && <SubmitButton kind={isDangerous ? 'danger' : 'primary'}>{submitLabel}</SubmitButton>}
    </>
  )
  return (
    <dialog
      ref={element}
      class={isWide ? 'dialog wide' : 'dialog'}
      aria-labelledby={titleId}
      onKeyDown={onKeyDown}
      onClose={onClosed}
    >
      <Form canSubmit={canSubmit} onSubmit={() => props.onSubmit?.()} buttons={buttons}>
        <h2 id={titleId}>{title}</h2>
        <div class="dialog-body stack">{props.children}</div>
      </Form>
    </dialog>
  )
}
