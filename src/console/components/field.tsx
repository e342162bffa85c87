import type { ComponentChildren, InputHTMLAttributes } from 'preact'

type Labelled = { label: string; hint?: string | undefined }

/** Labels an `input` or a `select`. */
export function Field({ label, hint, children }: Labelled & { children: ComponentChildren }) {
  return (
    <div class="field">
      {/* biome-ignore lint/a11y/noLabelWithoutControl: the control is the child */}
      <label>
        <span>{label}</span>
        {children}
      </label>
      {hint && <small class="muted">{hint}</small>}
    </div>
  )
}

/** The attributes of an input whose text the browser must not correct, such as a key. */
export const verbatim = { autocapitalize: 'off', spellcheck: false } as const

type TextProps = Labelled & InputHTMLAttributes & { onText?(text: string): void }

export function TextField({ label, hint, onText, ...attributes }: TextProps) {
  return (
    <Field label={label} hint={hint}>
      <input {...attributes} onInput={({ currentTarget }) => onText?.(currentTarget.value)} />
    </Field>
  )
}
