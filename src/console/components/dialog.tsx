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

type Modal = { ref: RefObject<HTMLDialogElement | null>; onKeyDown(event: KeyboardEvent): void; onClose(): void }

/**
 * Returns the props that keep a `dialog` element open for as long as it is rendered. The browser
 * keeps the focus in it. Escape only calls `dismiss`.
 */
export function useModal(dismiss?: (element: Modal['ref']) => void): Modal {
  const element = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const opener = document.activeElement as HTMLElement | null
    element.current?.showModal()
    return () => queueMicrotask(() => opener?.focus())
  }, [])
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== 'Escape' || event.isComposing) return
    event.preventDefault()
    dismiss?.(element)
  }
  // The browser closes a dialog by itself too, as for the back gesture of a phone.
  const onClose = (): void => {
    element.current!.showModal()
    dismiss?.(element)
  }
  return { ref: element, onKeyDown, onClose }
}

/** A modal form. Escape asks before it discards what was typed. */
export function Dialog({ title, submitLabel, cancelLabel, isDangerous, isWide, canSubmit = true, ...props }: Props) {
  const modal = useModal((element) => discarding(props.onClose, element)())
  const titleId = useId()
  const buttons = (
    <>
      {submitLabel && props.consent}
      <Button onClick={props.onClose}>{cancelLabel ?? (submitLabel ? 'Cancel' : 'Close')}</Button>
      {submitLabel && <SubmitButton kind={isDangerous ? 'danger' : 'primary'}>{submitLabel}</SubmitButton>}
    </>
  )
  return (
    <dialog {...modal} class={isWide ? 'dialog wide' : 'dialog'} aria-labelledby={titleId}>
      <Form canSubmit={canSubmit} onSubmit={() => props.onSubmit?.()} buttons={buttons}>
        <h2 id={titleId}>{title}</h2>
        <div class="dialog-body stack">{props.children}</div>
      </Form>
    </dialog>
  )
}
