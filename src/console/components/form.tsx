/** Every form of the console. It submits once, shows an error where the user looks, and keeps its draft. */
import { type ComponentChildren, type ComponentProps, createContext } from 'preact'
import { useContext, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { useDraft } from '../state/drafts.ts'
import { submitting, useAction } from '../state/requests.ts'
import { Button } from './button.tsx'
import { ErrorNotice } from './notice.tsx'

/** An error that belongs beside the field with this label. */
export class FieldError extends Error {
  readonly label: string

  constructor(label: string, message: string) {
    super(message)
    this.label = label
  }
}

type FormState = { readonly isBusy: boolean; readonly canSubmit: boolean; readonly fieldError?: FieldError | undefined }

export const FormContext = createContext<FormState>({ isBusy: false, canSubmit: true })

type Props = {
  class?: string
  /** False while there is nothing to submit. A wrong input is the `problem` of its field instead. */
  canSubmit?: boolean
  /** What is typed may vanish without a question, as a password may. */
  isDisposable?: boolean
  /** Gets the `value` of the button that was used. The form shows what it throws. */
  onSubmit?(button: string | undefined): unknown
  /** They follow the error, so that it is in view when they are. */
  buttons: ComponentChildren
  children: ComponentChildren
}

export function Form({ canSubmit = true, isDisposable, onSubmit, buttons, children, ...props }: Props) {
  const form = useRef<HTMLFormElement>(null)
  const markSaved = useDraft(form, !isDisposable)
  const submit = useAction(async (button: string | undefined) => {
    const invalid = form.current!.querySelector<HTMLInputElement>(':is(input, select, textarea):invalid')
    if (invalid)
      throw new FieldError(invalid.closest<HTMLElement>('.field')?.dataset.label ?? '', invalid.validationMessage)
    await onSubmit?.(button)
    markSaved()
  })
  const { error, isBusy } = submit
  /** The last error of a field that the user has typed after. */
  const [amended, setAmended] = useState<Error>()
  const fields = [...(form.current?.querySelectorAll<HTMLElement>('.field') ?? [])]
  const field = error instanceof FieldError ? fields.find(({ dataset }) => dataset.label === error.label) : undefined
  const fieldError = field && error !== amended ? (error as FieldError) : undefined
  useLayoutEffect(() => {
    field?.querySelector<HTMLElement>('input, select, textarea')?.focus({ preventScroll: true })
    field?.scrollIntoView({ block: 'nearest' })
  }, [error])
  return (
    <form
      {...props}
      ref={form}
      noValidate
      onSubmit={submitting(({ submitter }) => canSubmit && submit.run((submitter as HTMLButtonElement | null)?.value))}
      onKeyDown={({ key, ctrlKey, metaKey }) =>
        key === 'Enter' && (ctrlKey || metaKey) && form.current!.requestSubmit()
      }
      onInput={() => setAmended(error)}
    >
      <FormContext.Provider value={{ isBusy, canSubmit, fieldError }}>
        {children}
        <ErrorNotice error={field ? undefined : error} />
        <footer>{buttons}</footer>
      </FormContext.Provider>
    </form>
  )
}

export function SubmitButton({ kind = 'primary', ...props }: ComponentProps<typeof Button>) {
  const { isBusy, canSubmit } = useContext(FormContext)
  return <Button {...props} type="submit" kind={kind} isBusy={isBusy} disabled={!canSubmit} />
}
