import type { Tone } from './badge.tsx'

/** A bar for a share from 0 to 1. The figure belongs in a text beside it. */
export function Meter({ share, tone = 'busy' }: { share: number; tone?: Tone }) {
  return (
    <span class={`meter ${tone}`} aria-hidden="true">
      <span style={{ width: `${Math.min(1, share) * 100}%` }} />
    </span>
  )
}
