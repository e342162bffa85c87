/** What a page or a card shows in place of its content. */
import type { ComponentChildren } from 'preact'
import { sentence } from '../format.ts'
import type { Load } from '../state/requests.ts'
import { Button } from './button.tsx'
import { Icon, type IconName } from './icon.tsx'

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

/** Shows the value of `useLoad`, or that it is loading, or why it failed. */
export function Loaded<Value>({ load, children }: { load: Load<Value>; children(value: Value): ComponentChildren }) {
  if (load.value !== undefined) return <>{children(load.value)}</>
  return load.error && !load.isLoading ? <Failed error={load.error} onRetry={load.reload} /> : <Loading />
}
