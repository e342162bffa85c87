import { Shared, useShared } from '../state/shared.ts'
import type { Tone } from './badge.tsx'
import { Icon } from './icon.tsx'
import { toneIcons } from './notice.tsx'

type Toast = { readonly id: number; readonly text: string; readonly tone: Tone }

const toasts = new Shared<readonly Toast[]>([])
let lastId = 0

/** Confirms a change for a few seconds. */
export function toast(text: string, tone: Tone = 'ok'): void {
  const id = ++lastId
  toasts.set([...toasts.value.slice(-2), { id, text, tone }])
  setTimeout(() => toasts.set(toasts.value.filter((other) => other.id !== id)), tone === 'ok' ? 4000 : 10_000)
}

export function Toasts() {
  return (
    <div class="toasts" aria-live="polite">
      {useShared(toasts).map(({ id, text, tone }) => (
        <div key={id} class={`toast ${tone}`}>
          <Icon name={toneIcons[tone]} />
          {text}
        </div>
      ))}
    </div>
  )
}
