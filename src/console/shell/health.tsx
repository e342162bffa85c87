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
  // A node that waits is no member, but it may be the only node that is known.
  const nodes = status.nodes.filter(({ state }) => state !== 'waiting' || status.epoch === 0)
  const all = nodes.length
  const up = nodes.filter(({ liveness }) => liveness === 'up').length
  return (
    <a class={`health ${error ? 'neutral' : status.health}`} href={linkTo('overview')} title={status.summary}>
      <strong>{error ? 'No connection' : healthTexts[status.health]}</strong>
      <small>{error ? `to ${status.node}` : `${up < all ? `${up} of ` : ''}${plural(all, 'node')} up`}</small>
    </a>
  )
}
