/**
 * Writes and restores the metadata in a shard's log: actors, counters, the dot sets of replicated
 * partitions, dropped partitions, and the times of logged-times.ts. The head of each segment
 * repeats all of it, so that older segments can be retired. Recovery restores it from there.
 */
import { ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { DotSet } from '../../model/versions/dot-set.ts'
import type { LogActors } from './log/log-actors.ts'
import {
  ControlKind,
  controlKind,
  counterEntriesMax,
  decodeActors,
  decodeCounters,
  decodeDropped,
  decodeSegmentHead,
  decodeTimes,
  decodeTrackedDotSets,
  encodeActors,
  encodeCounters,
  encodeDropped,
  encodeSegmentHead,
  encodeTimes,
  encodeTrackedDotSets,
  payloadReader,
  trackedDotSetsBytesMax,
} from './log/log-control.ts'
import { type LoggedTimes, noTimes } from './log/logged-times.ts'
import type { Arena } from './memory/arena.ts'
import type { ShardPartitions } from './partitions/shard-partitions.ts'

/** The part of the store that the log records. */
export type LoggedStore = {
  readonly options: { readonly directory: string; readonly shard: number; readonly shards: number }
  readonly arena: Arena
  readonly actors: LogActors
  readonly times: LoggedTimes
  readonly partitions: ShardPartitions
}

/** Returns the head of a new segment: control records with everything that the log must keep. */
export function segmentHead(
  store: LoggedStore,
  previousSequence: number,
  previousBytes: number,
  oldestSequence: number,
): Uint8Array {
  const { actors, times } = store
  const { shard, shards } = store.options
  const { segmentBytes } = store.arena
  const { dotSets, dropped } = store.partitions
  actors.definePermanently()
  // Actors of earlier runs create no more dots. After very many unclean stops, the oldest are left
  // out.
  const actorsKept = Math.floor(counterEntriesMax(segmentBytes) / Limits.partitions)
  const oldestActor = actors.count - Math.max(1, actorsKept)
  const tracked = dotSets.tracked(actors, trackedDotSetsBytesMax(segmentBytes))
  const gone = dropped.all
  const { partitions } = Limits
  const parts = [
    encodeSegmentHead({ segmentBytes, previousSequence, previousBytes, oldestSequence, shard, shards, partitions }),
    encodeActors(0, actors.ids()),
    encodeCounters(dotSets.counters(oldestActor)),
    ...(tracked.length === 0 ? [] : [encodeTrackedDotSets(tracked)]),
    ...(gone.length === 0 ? [] : [encodeDropped(gone)]),
    ...(times.current === noTimes ? [] : [encodeTimes(times.current)]),
  ]
  const head = new ByteWriter()
  for (const part of parts) head.raw(part)
  return head.written
}

/** Restores what a control record says. Returns an error if the log contradicts itself. */
export function replayControl(
  store: LoggedStore,
  u8: Uint8Array,
  i32: Int32Array,
  at: number,
): SunwiseError | undefined {
  const { actors, times } = store
  const { directory } = store.options
  const { dotSets, dropped } = store.partitions
  const kind = controlKind(u8, at)
  const payload = payloadReader(u8, i32, at)
  if (kind === ControlKind.actors) {
    const table = decodeActors(payload)
    if (table === undefined || !actors.replay(table.first, table.ids)) return damaged(directory, 'actors')
  } else if (kind === ControlKind.counters) {
    const entries = decodeCounters(payload)
    if (entries === undefined) return damaged(directory, 'counters')
    for (const entry of entries) dotSets.recordCounter(entry.partition, entry.actor, entry.counter)
  } else if (kind === ControlKind.trackedDotSets || kind === ControlKind.replacedDotSets) {
    const indexOf = (low: number, high: number): number => actors.indexOf(low, high)
    const tracked = decodeTrackedDotSets(payload)
    if (tracked === undefined) return damaged(directory, 'tracked dot sets')
    for (const { partition, dotSet: bytes } of tracked) {
      const dotSet = DotSet.decode(bytes, 0, bytes.length, indexOf)
      if (typeof dotSet === 'string') return damaged(directory, 'tracked dot sets')
      if (kind === ControlKind.replacedDotSets) dotSets.replaceDotSet(partition, dotSet)
      else dotSets.take(partition, dotSet)
      dropped.takeBack(partition)
    }
  } else if (kind === ControlKind.dropped) {
    const partitions = decodeDropped(payload)
    if (partitions === undefined) return damaged(directory, 'dropped partitions')
    for (const partition of partitions) {
      if (dotSets.dotSetOf(partition) !== undefined) dotSets.untrack(partition)
      dropped.replay(partition)
    }
  } else if (kind === ControlKind.times) {
    const logged = decodeTimes(payload)
    if (logged === undefined) return damaged(directory, 'times')
    times.replay(logged)
  } else if (kind === ControlKind.segmentHead) {
    const { shard, shards } = store.options
    const head = decodeSegmentHead(payload)
    if (head?.shard === shard && head.shards === shards) return undefined
    const found = head === undefined ? 'an unreadable head' : `the log of shard ${head.shard} of ${head.shards}`
    const message = `Cannot recover the commit log in "${directory}": it holds ${found}, not that of shard ${shard} of ${shards}; put the directories back in their places, or restore a backup`
    return new SunwiseError('LOG_CORRUPT', message)
  }
  return undefined
}

function damaged(directory: string, what: string): SunwiseError {
  const message = `Cannot recover the commit log in "${directory}": its ${what} record is inconsistent; restore a backup`
  return new SunwiseError('LOG_CORRUPT', message)
}
