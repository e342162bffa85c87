import type { ComponentChildren } from 'preact'
import type { ClusterStatus } from '../../cluster/status.ts'
import type { ClusterHistory } from '../state/history.ts'
import { useShared } from '../state/shared.ts'
import { feed } from '../state/status.ts'
import { Card } from './page.tsx'
import { Failed, Loading } from './states.tsx'

type Props = { children(status: ClusterStatus, history: ClusterHistory): ComponentChildren }

/** Shows content that needs the status. */
export function WithStatus({ children }: Props) {
  const { status, history, error } = useShared(feed)
  if (status === undefined) return <Card isFlush>{error ? <Failed error={error} /> : <Loading />}</Card>
  return <div class="stack">{children(status, history)}</div>
}
