import type { ComponentChildren, InputHTMLAttributes } from 'preact'
import { useContext, useId, useLayoutEffect, useRef } from 'preact/hooks'
import { sentence } from '../format.ts'
import { FormContext } from './form.tsx'

type Labelled = {
  label: string
  hint?: string | undefined
  /** What is wrong with the input. It is shown at once, and the form is not submitted. */
  problem?: string | false | undefined
}

/** Labels an `input`, a `select` or a `textarea`, and shows its error. */
export function Field({ label, hint, problem, children }: Labelled & { children: ComponentChildren }) {
  const element = useRef<HTMLDivElement>(null)
  const noteId = useId()
  const { fieldError } = useContext(FormContext)
  const error = problem || (fieldError?.label === label && fieldError.message)
  useLayoutEffect(() => {
    const control = element.current!.querySelector<HTMLInputElement>('input, select, textarea')!
    control.setCustomValidity(problem || '')
    control.setAttribute('aria-describedby', noteId)
    control.ariaInvalid = error ? 'true' : null
    if (error) element.current!.scrollIntoView({ block: 'nearest' })
  }, [problem, error])
  return (
    <div ref={element} class="field" data-label={label}>
      {/* biome-ignore lint/a11y/noLabelWithoutControl: the control is the child */}
      <label>
        <span>{label}</span>
        {children}
      </label>
      {(error || hint) && (
        <small id={noteId} class={error ? 'field-error' : 'muted'} role={error ? 'alert' : undefined}>
          {error ? sentence(error) : hint}
        </small>
      )}
    </div>
  )
}

/** The attributes of an input whose text the browser must not correct, such as a key. */
export const verbatim = { autocapitalize: 'off', spellcheck: false } as const

type TextProps = Labelled & InputHTMLAttributes & { onText?(text: string): void }

export function TextField({ label, hint, problem, onText, ...attributes }: TextProps) {
  return (
    <Field label={label} hint={hint} problem={problem}>
      <input {...attributes} onInput={({ currentTarget }) => onText?.(currentTarget.value)} />
    </Field>
  )
}
