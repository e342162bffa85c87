/** What a page or a card shows in place of its content. */
import type { ComponentChildren } from 'preact'
import { formatTime, sentence } from '../format.ts'
import type { Load } from '../state/requests.ts'
import { useShared } from '../state/shared.ts'
import { isLost } from '../state/status.ts'
import { Button } from './button.tsx'
import { Icon, type IconName } from './icon.tsx'
import { Notice } from './notice.tsx'

type EmptyProps = { icon?: IconName; title: string; action?: ComponentChildren; children?: ComponentChildren }

export function Empty({ icon = 'info', title, action, children }: EmptyProps) {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      {children && <p class="muted">{children}</p>}
      {action}
    </div>
  )
}

export function Loading() {
  return (
    <div class="loading" role="status" aria-label="Loading">
      <span />
      <span />
      <span />
    </div>
  )
}

export function Failed({ error, onRetry }: { error: Error; onRetry?: () => void }) {
  const action = onRetry && <Button onClick={onRetry}>Try again</Button>
  return (
    <div role="alert">
      <Empty icon="critical" title="This could not be loaded" action={action}>
        {sentence(error.message)}
      </Empty>
    </div>
  )
}

/** Shows the value of `useLoad` and whether it is out of date, or that it is loading, or why it failed. */
export function Loaded<Value>({ load, children }: { load: Load<Value>; children(value: Value): ComponentChildren }) {
  const { value, error, atMs, reload } = load
  // The frame of the page says so already.
  const isSaid = useShared(isLost)
  if (value === undefined) return error ? <Failed error={error} onRetry={reload} /> : <Loading />
  return (
    <>
      {error && !isSaid && (
        <Notice tone="warning" title={`You see the state of ${formatTime(atMs!)} UTC`}>
          {sentence(error.message)}
        </Notice>
      )}
      {children(value)}
    </>
  )
}
