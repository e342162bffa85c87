import type { ComponentChildren } from 'preact'

/** The meaning of a colour. Each tone is also a class that sets `--tone` and `--tone-soft`. */
export type Tone = 'neutral' | 'ok' | 'busy' | 'warning' | 'critical'

export function Badge({ tone = 'neutral', children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>
}
