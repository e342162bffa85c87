import type { Health } from '../../cluster/status.ts'
import { plural } from '../format.ts'
import { linkTo } from '../state/router.ts'
import { useShared } from '../state/shared.ts'
import { feed } from '../state/status.ts'

const healthTexts: Readonly<Record<Health, string>> = {
  ok: 'Healthy',
  busy: 'Busy',
  warning: 'Warning',
  critical: 'Critical',
}

/** The health of the cluster, on every page. */
export function HealthLink() {
  const { status, error } = useShared(feed)
  if (status === undefined) return null
  const all = status.nodes.length
  const up = status.nodes.filter(({ liveness }) => liveness === 'up').length
  return (
    <a class={`health ${error ? 'neutral' : status.health}`} href={linkTo('overview')} title={status.summary}>
      <strong>{error ? 'No connection' : healthTexts[status.health]}</strong>
      <small>{error ? `to ${status.node}` : `${up < all ? `${up} of ` : ''}${plural(all, 'node')} up`}</small>
    </a>
  )
}
