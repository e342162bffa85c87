/**
 * Divides the duration of a slow request among its causes. Say a put took 300 ms. Its connection
 * held it for 20 ms. In the other 280 ms, the coordinator was found waiting for db2 for 250 ms, and
 * the node's own disk was slow for 100 ms. Then 20 ms went to the queue, 250 ms to db2, and the
 * remaining 30 ms to the disk.
 *
 * A wait for another node comes before the disk, because it is sampled for the requests of this
 * partition, while the disk may have been slow for others. A wait for the node's own shard that the
 * disk does not explain counts as a queue. What no measurement explains is `other`.
 */
import { type SlowRequest, type WaitCause, waitCauses } from '../../cluster/load.ts'
import { type DiskTimeline, overlapMs } from '../../os/disk/disk-timeline.ts'
import type { ReplicaWaits } from '../../replication/replica-waits.ts'
import type { SlowRecord } from '../../server/load/load-format.ts'

/** `replica` is the id of the node for which the request waited longest. */
export type WaitTimes = Pick<SlowRequest, 'waitsMs'> & { readonly replica: string | undefined }

/** `self` is the id of this node. `replicas` is undefined outside a cluster. */
export function waitTimesOf(
  record: Pick<SlowRecord, 'bucketId' | 'partition' | 'endedMs' | 'durationMs' | 'queueMs'>,
  self: string,
  disk: DiskTimeline,
  replicas: ReplicaWaits | undefined,
): WaitTimes {
  const { endedMs, durationMs, queueMs } = record
  const storeMs = durationMs - queueMs
  const startedMs = endedMs - storeMs
  const waits = replicas?.during(record, startedMs, endedMs) ?? new Map<string, number>()
  const [replica, waitedMs = 0] = [...waits].filter(([node]) => node !== self).sort((a, b) => b[1] - a[1])[0] ?? []
  const replicaMs = Math.round(waitedMs)
  const localMs = storeMs - replicaMs
  const diskMs = Math.min(localMs, overlapMs(disk.periods(startedMs, endedMs), startedMs, endedMs))
  const shardMs = Math.max(0, Math.min(localMs, Math.round(waits.get(self) ?? 0)) - diskMs)
  const waitsMs = { queue: queueMs + shardMs, disk: diskMs, replica: replicaMs, other: localMs - diskMs - shardMs }
  return { waitsMs, replica }
}

/** Reads the waits in another node's report. The causes of a later release count as `other`. */
export function knownWaitsOf(reported: Readonly<Record<string, number>>): WaitTimes['waitsMs'] {
  const { queue = 0, disk = 0, replica = 0, ...others } = reported
  return { queue, disk, replica, other: Object.values(others).reduce((sum, ms) => sum + ms, 0) }
}

/** Returns the cause with the largest part. */
export function causeOf({ waitsMs }: Pick<WaitTimes, 'waitsMs'>): WaitCause {
  return waitCauses.reduce((largest, cause) => (waitsMs[cause] > waitsMs[largest] ? cause : largest))
}
