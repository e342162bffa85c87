import { useEffect, useMemo } from 'preact/hooks'
import type { RingJson } from '../../../cluster/documents.ts'
import type { ClusterStatus } from '../../../cluster/status.ts'
import { getJson } from '../../api.ts'
import { type Load, useLoad } from '../../state/requests.ts'
import { type Partition, partitionsOf } from './partitions.ts'

/** Returns the partitions. The ring is large, so it is loaded again only when the epoch changes. */
export function useRing({ atMs, epoch, nodes, tasks, impacts }: ClusterStatus): Load<Partition[]> {
  const ring = useLoad((signal) => getJson<RingJson>('/v1/ring', { signal, timeoutMs: 10_000 }), [])
  useEffect(() => {
    if (!ring.isLoading && (ring.value?.epoch ?? -1) < epoch) ring.reload()
  }, [atMs])
  const ringNodes = nodes.map(({ nodeId, name, site, liveness, condition }) => ({
    nodeId,
    name,
    site,
    liveness,
    condition,
    isBehind: tasks.some(
      (task) => (task.node === name || task.site === site) && (task.kind === 'hints' || task.kind === 'resync'),
    ),
  }))
  const failing = impacts.flatMap(({ effect, partitions }) => (effect === 'fail' ? partitions : []))
  const value = useMemo(
    () => ring.value && partitionsOf(ring.value, ringNodes, new Set(failing)),
    [ring.value, JSON.stringify(ringNodes), failing.join()],
  )
  return { ...ring, value }
}
