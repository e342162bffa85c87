/**
 * Writes and restores the metadata in a shard's log: actors, counters, the dot sets of replicated
 * partitions, dropped partitions, and the times of logged-times.ts. The head of each segment
 * repeats all of it, so that older segments can be retired. Recovery restores it from there.
 */
import { type ByteReader, ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { DotSet } from '../../model/versions/dot-set.ts'
import type { LogActors } from './log/log-actors.ts'
import {
  ControlKind,
  controlKind,
  counterEntriesMax,
  type DotSetsKind,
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
  type SegmentHead,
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
  // Actors of earlier process runs create no more dots. After very many unclean stops, the oldest
  // are left out.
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
  const { options } = store
  const kind = controlKind(u8, at)
  const payload = payloadReader(u8, i32, at)
  switch (kind) {
    case ControlKind.segmentHead:
      return checkLogOwner(decodeSegmentHead(payload), options)
    case ControlKind.actors:
      return replayActors(store, payload)
    case ControlKind.counters:
      return replayCounters(store, payload)
    case ControlKind.trackedDotSets:
    case ControlKind.replacedDotSets:
      return replayDotSets(store, payload, kind)
    case ControlKind.dropped:
      return replayDropped(store, payload)
    case ControlKind.times:
      return replayTimes(store, payload)
    default:
      return undefined
  }
}

/** Returns an error unless a segment was written by this shard, with the same number of shards. */
export function checkLogOwner(
  head: Pick<SegmentHead, 'shard' | 'shards'> | undefined,
  { directory, shard, shards }: LoggedStore['options'],
): SunwiseError | undefined {
  if (head?.shard === shard && head.shards === shards) return undefined
  const found = head === undefined ? 'an unreadable head' : `the log of shard ${head.shard} of ${head.shards}`
  const message = `Cannot recover the commit log in "${directory}": it holds ${found}, not that of shard ${shard} of ${shards}; put the directories back in their places, or restore a backup`
  return new SunwiseError('LOG_CORRUPT', message)
}

function replayActors(store: LoggedStore, payload: ByteReader): SunwiseError | undefined {
  const table = decodeActors(payload)
  return table !== undefined && store.actors.replay(table.first, table.ids) ? undefined : damaged(store, 'actors')
}

function replayCounters(store: LoggedStore, payload: ByteReader): SunwiseError | undefined {
  const entries = decodeCounters(payload)
  if (entries === undefined) return damaged(store, 'counters')
  for (const { partition, actor, counter } of entries) store.partitions.dotSets.recordCounter(partition, actor, counter)
  return undefined
}

/** A dot set also ends an earlier drop of its partition, because the node was assigned it again. */
function replayDotSets(store: LoggedStore, payload: ByteReader, kind: DotSetsKind): SunwiseError | undefined {
  const { dotSets, dropped } = store.partitions
  const indexOf = (low: number, high: number): number => store.actors.indexOf(low, high)
  const tracked = decodeTrackedDotSets(payload)
  if (tracked === undefined) return damaged(store, 'tracked dot sets')
  for (const { partition, dotSet: bytes } of tracked) {
    const dotSet = DotSet.decode(bytes, 0, bytes.length, indexOf)
    if (typeof dotSet === 'string') return damaged(store, 'tracked dot sets')
    if (kind === ControlKind.replacedDotSets) dotSets.replaceDotSet(partition, dotSet)
    else dotSets.take(partition, dotSet)
    dropped.takeBack(partition)
  }
  return undefined
}

function replayDropped(store: LoggedStore, payload: ByteReader): SunwiseError | undefined {
  const { dotSets, dropped } = store.partitions
  const partitions = decodeDropped(payload)
  if (partitions === undefined) return damaged(store, 'dropped partitions')
  for (const partition of partitions) {
    if (dotSets.dotSetOf(partition) !== undefined) dotSets.untrack(partition)
    dropped.replay(partition)
  }
  return undefined
}

function replayTimes(store: LoggedStore, payload: ByteReader): SunwiseError | undefined {
  const times = decodeTimes(payload)
  if (times === undefined) return damaged(store, 'times')
  store.times.replay(times)
  return undefined
}

function damaged({ options }: LoggedStore, what: string): SunwiseError {
  const message = `Cannot recover the commit log in "${options.directory}": its ${what} record is inconsistent; restore a backup`
  return new SunwiseError('LOG_CORRUPT', message)
}
