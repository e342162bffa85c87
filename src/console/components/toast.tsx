import { useShared } from '../state/shared.ts'
import { toasts } from '../state/toasts.ts'
import { Icon } from './icon.tsx'
import { toneIcons } from './notice.tsx'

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
