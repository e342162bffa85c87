import type { ComponentChildren } from 'preact'

type Props = { label: string; hint?: ComponentChildren; children: ComponentChildren }

/** Labels an `input`, a `select` or a `textarea`. */
export function Field({ label, hint, children }: Props) {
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
