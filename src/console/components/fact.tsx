import type { ComponentChildren } from 'preact'

/** A name and its value, in a `dl` with the class `value-facts`. */
export function Fact({ name, isMono, children }: { name: string; isMono?: boolean; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd class={isMono ? 'mono' : undefined}>{children}</dd>
    </div>
  )
}
