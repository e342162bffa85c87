/**
 * Divides the duration of a slow request among its causes. Say a put took 300 ms. Its connection
 * held it for 20 ms. In the other 280 ms, the coordinator was found waiting for db2 for 250 ms, and
 * the node's own disk was slow for 100 ms. Then 20 ms went to the queue, 250 ms to db2, and the
 * remaining 30 ms to the disk.
 *
 * A wait for another node comes before the disk, because it is sampled for the requests of this
 * partition, while the disk may have been slow for others. A wait for the node's own shard that the
 * disk does not explain counts as a queue, and so does the time in which a thread was fully busy.
 * What no measurement explains is `other`.
 *
 * A thread that waits for a core notices every response late, so queues, disks and replicas all
 * look slow. The time in which the node lacked CPU is therefore taken from all of them.
 */
import { type SlowRequest, type WaitCause, waitCauses } from '../../../cluster/load.ts'
import { newLeader, type ReplicaWaits } from '../../../cluster/replica-waits.ts'
import { type DiskTimeline, overlapMs } from '../../../os/disk/disk-timeline.ts'
import type { SlowRecord } from '../../../server/load/load-format.ts'
import type { ThreadUsage, UsageState } from './thread-usage.ts'

/** `replica` is the id of the node for which the request waited longest. */
export type WaitTimes = Pick<SlowRequest, 'waitsMs'> & { readonly replica: string | undefined }

/** `self` is the id of this node. `replicas` is undefined outside a cluster. */
export function waitTimesOf(
  record: Pick<SlowRecord, 'bucketId' | 'partition' | 'endedMs' | 'durationMs' | 'queueMs'>,
  self: string,
  disk: DiskTimeline,
  replicas: ReplicaWaits | undefined,
  threads: Pick<ThreadUsage, 'periods'>,
): WaitTimes {
  const { endedMs, durationMs, queueMs } = record
  const storeMs = durationMs - queueMs
  const startedMs = endedMs - storeMs
  const isOther = (node: string): boolean => node !== self && node !== newLeader
  const waits = replicas?.during(record, startedMs, endedMs) ?? new Map<string, number>()
  const [replica] = [...waits].filter(([node]) => isOther(node)).sort((a, b) => b[1] - a[1])[0] ?? []
  // A request may wait for one node after the other, for example for the old leader and the new one.
  const othersMs = replicas
    ?.during(record, startedMs, endedMs, (node) => (isOther(node) ? 'others' : node))
    .get('others')
  const timeIn = (state: UsageState): number => overlapMs(threads.periods(state), endedMs - durationMs, endedMs)
  let leftMs = storeMs
  const take = (ms = 0): number => {
    const takenMs = Math.max(0, Math.min(leftMs, Math.round(ms)))
    leftMs -= takenMs
    return takenMs
  }
  const leader = take(waits.get(newLeader))
  const replicaMs = take(othersMs)
  const pause = take(timeIn('paused'))
  const diskMs = take(overlapMs(disk.periods(startedMs, endedMs), startedMs, endedMs))
  const shardMs = take(Math.max((waits.get(self) ?? 0) - diskMs, timeIn('busy')))
  const waitsMs = { queue: queueMs + shardMs, disk: diskMs, replica: replicaMs, leader, cpu: 0, pause, other: leftMs }
  const starvedShare = timeIn('starved') / Math.max(1, durationMs)
  for (const cause of ['queue', 'disk', 'replica', 'other'] as const) {
    const ms = Math.round(starvedShare * waitsMs[cause])
    waitsMs[cause] -= ms
    waitsMs.cpu += ms
  }
  return { waitsMs, replica }
}

/** Reads the waits in another node's report. The causes of a later release count as `other`. */
export function knownWaitsOf(reported: Readonly<Record<string, number>>): WaitTimes['waitsMs'] {
  const { queue = 0, disk = 0, replica = 0, leader = 0, cpu = 0, pause = 0, ...others } = reported
  return { queue, disk, replica, leader, cpu, pause, other: Object.values(others).reduce((sum, ms) => sum + ms, 0) }
}

/** Returns the cause with the largest part. */
export function causeOf({ waitsMs }: Pick<WaitTimes, 'waitsMs'>): WaitCause {
  return waitCauses.reduce((largest, cause) => (waitsMs[cause] > waitsMs[largest] ? cause : largest))
}
