import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { toast } from '../state/toasts.ts'

/** `onDone` confirms a change with `text`, and calls the other two. */
export type DialogProps = { onDone(text: string): void; onChanged(): void; onClose(): void }

export type OpenDialog = (props: DialogProps) => ComponentChildren

/** Returns the open dialog of a page, if it has one, and the function that opens one. */
export function useDialog(onChanged: () => void): [ComponentChildren, (dialog: OpenDialog) => void] {
  const [opened, setOpened] = useState<{ dialog: OpenDialog }>()
  // A request may end after its dialog was closed, and must not close a later one.
  const onClose = (): void => setOpened((now) => (now === opened ? undefined : now))
  const onDone = (text: string): void => {
    toast(text)
    onClose()
    onChanged()
  }
  return [opened?.dialog({ onDone, onChanged, onClose }), (dialog) => setOpened({ dialog })]
}
