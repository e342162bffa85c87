/**
 * Redistributes the records of old logs to new ones, when the number of shards or the segment size
 * changes. Every old log is read once, and its records are written in order to the logs of their
 * new shards. All records of a key are in one old log, so their order is kept.
 *
 * Each new log is written one segment at a time, from its own buffer. The actor tables of the old
 * logs are merged into one.
 *
 * The new logs take effect only when the caller commits the new generation in its catalog. Then the
 * caller removes the old files. A crash before the commit leaves the old generation unchanged.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import type { Disk, DiskFile, Done } from '../../../env.ts'
import { DotSet } from '../../../model/versions/dot-set.ts'
import { type ActorId, type ActorTable, renameActors } from '../../../model/versions/version-set.ts'
import {
  bucketIdAt,
  decodeRecord,
  encodeRecord,
  flagsAt,
  keyBytesAt,
  keyStartAt,
  RecordFlag,
  setSimpleActor,
  simpleActor,
  simpleCounter,
  sizeAt,
  sizeOfRecord,
  slotAt,
} from '../record.ts'
import { segmentFileName } from './commit-log.ts'
import {
  ControlKind,
  type CounterEntry,
  controlKind,
  counterEntriesMax,
  decodeActors,
  decodeCounters,
  decodeDropped,
  decodeTimes,
  decodeTrackedDotSets,
  encodeActors,
  encodeCounters,
  encodeDropped,
  encodeSegmentHead,
  encodeTimes,
  encodeTrackedDotSets,
  isControl,
  payloadReader,
  sizeOfLargestRecord,
  type TrackedDotSet,
  trackedDotSetsBytesMax,
} from './log-control.ts'
import { groupHeaderBytes, type LogPosition, type LogSeal, sealGroup } from './log-group.ts'
import { type LogDamage, type RecoveryOptions, readLog } from './log-recovery.ts'
import { joinTimes, noTimes } from './logged-times.ts'
import { fittingDotSets, type HighestCounters, raiseCounter } from './partition-dot-sets.ts'

/** Records are collected into groups of about this size. */
const groupBytesWanted = 64 * 1024

export type LogResharderOptions = {
  readonly disk: Disk
  /** Used for both the old and the new logs. */
  readonly seal: LogSeal
  readonly oldDirectories: readonly string[]
  readonly oldSegmentBytes: number
  /** Up to where the catalog says that the old logs were synced, one per directory. */
  readonly oldEnds?: readonly LogPosition[] | undefined
  /** One existing, empty directory per new shard. */
  readonly newDirectories: readonly string[]
  readonly newSegmentBytes: number
  /** Whether to continue after damage in the old logs. `skipped` receives what was lost. */
  readonly salvage: boolean
  /**
   * The actor that this node writes under. Its counters are always kept. Counters of earlier actors
   * are kept if they fit into the segment heads.
   */
  readonly actor?: ActorId | undefined
  readonly skipped: (damage: LogDamage) => void
  readonly shardOfSlot: (slot: number) => number
  readonly partitionOfSlot: (slot: number) => number
}

export type Resharded = {
  readonly records: number
  /** Sum of the end positions (commit-log.ts) of the old logs, minus that of the new logs. */
  readonly positionShift: number
}

type ReshardDone = (error: SunwiseError | undefined, resharded: Resharded | undefined) => void

/** Redistributes all old logs. Calls `done` when every new file and its directory entry are on stable storage. */
export function reshardLogs(options: LogResharderOptions, done: ReshardDone): void {
  const resharder = new LogResharder(options)
  let index = 0
  const next = (): void => {
    const directory = options.oldDirectories[index++]
    if (directory === undefined) return resharder.finish(done)
    resharder.addLog(directory, options.oldEnds?.[index - 1], (error) =>
      error === undefined ? next() : done(error, undefined),
    )
  }
  next()
}

class LogResharder {
  readonly #options: LogResharderOptions
  readonly #writers: SegmentWriter[]
  readonly #actors: ActorId[] = []
  readonly #actorOfId = new Map<string, number>()
  readonly #counters: HighestCounters = new Map()
  /** Dot sets of partitions with replicas on other nodes. */
  readonly #tracked = new Map<number, DotSet>()
  /** Partitions that this node dropped and has not been assigned again. */
  readonly #dropped = new Set<number>()
  /** The latest logged times (logged-times.ts) of all old shards. */
  #times = noTimes
  #records = 0
  #oldPosition = 0

  constructor(options: LogResharderOptions) {
    this.#options = options
    this.#writers = options.newDirectories.map(
      (directory, shard) => new SegmentWriter(options, directory, shard, () => this.#head(shard)),
    )
  }

  addLog(directory: string, syncedEnd: LogPosition | undefined, done: Done): void {
    const { disk, seal, salvage, oldSegmentBytes } = this.#options
    /** Maps actor indices of this log to indices of the merged table. */
    const actorMap: number[] = []
    let failure: SunwiseError | undefined
    const visit: RecoveryOptions['visit'] = (_address, u8, i32, at) => {
      if (failure !== undefined) return
      try {
        if (isControl(u8, at)) this.#takeControl(u8, i32, at, actorMap)
        else this.#takeRecord(u8, i32, at, actorMap)
      } catch (error) {
        if (!(error instanceof SunwiseError)) throw error
        failure = error
      }
    }
    readLog({ disk, directory, seal, salvage, syncedEnd, visit }, oldSegmentBytes, (error, log) => {
      for (const damage of log?.damages ?? []) this.#options.skipped(damage)
      if (log !== undefined) this.#oldPosition += log.endSequence * oldSegmentBytes + log.endBytes
      done(error ?? failure)
    })
  }

  finish(done: ReshardDone): void {
    let left = this.#writers.length
    let failed: SunwiseError | undefined
    for (const [shard, writer] of this.#writers.entries()) {
      // Counters outlive their records, so a shard without records may still have counters.
      const hasMetadata =
        this.#countersOf(shard).length > 0 || this.#trackedOf(shard).length > 0 || this.#droppedOf(shard).length > 0
      writer.finish(hasMetadata || this.#times !== noTimes, (error) => {
        failed ??= error
        if (--left > 0) return
        if (failed !== undefined) return done(failed, undefined)
        const newPosition = this.#writers.reduce((sum, { position }) => sum + position, 0)
        done(undefined, { records: this.#records, positionShift: this.#oldPosition - newPosition })
      })
    }
  }

  #takeControl(u8: Uint8Array, i32: Int32Array, at: number, actorMap: number[]): void {
    const payload = payloadReader(u8, i32, at)
    switch (controlKind(u8, at)) {
      case ControlKind.actors: {
        const table = decodeActors(payload)
        for (const [offset, id] of (table?.ids ?? []).entries()) actorMap[table!.first + offset] = this.#actorIndex(id)
        break
      }
      case ControlKind.counters:
        for (const { partition, actor, counter } of decodeCounters(payload) ?? [])
          raiseCounter(this.#counters, partition, this.#mapped(actorMap, actor), counter)
        break
      case ControlKind.trackedDotSets:
        for (const tracked of decodeTrackedDotSets(payload) ?? []) this.#joinDotSet(tracked)
        break
      case ControlKind.replacedDotSets:
        for (const tracked of decodeTrackedDotSets(payload) ?? []) this.#replaceDotSet(tracked)
        break
      case ControlKind.dropped:
        for (const partition of decodeDropped(payload) ?? []) this.#drop(partition)
        break
      case ControlKind.times:
        this.#times = joinTimes(this.#times, decodeTimes(payload) ?? noTimes)
    }
  }

  #joinDotSet(tracked: TrackedDotSet): void {
    const { partition, dotSet } = tracked
    this.#track(partition, dotSet)
    // The partition is no longer dropped, so its later records are valid.
    if (this.#dropped.delete(partition)) this.#writerOf(partition).append(encodeTrackedDotSets([tracked]))
  }

  #replaceDotSet(tracked: TrackedDotSet): void {
    const { partition, dotSet } = tracked
    this.#tracked.delete(partition)
    this.#track(partition, dotSet)
    // Heads written earlier contain the old dot set, which no longer counts.
    this.#writerOf(partition).append(encodeTrackedDotSets([tracked], ControlKind.replacedDotSets))
  }

  #drop(partition: number): void {
    if (this.#dropped.has(partition)) return
    this.#dropped.add(partition)
    this.#tracked.delete(partition)
    this.#writerOf(partition).append(encodeDropped([partition]))
  }

  #takeRecord(u8: Uint8Array, i32: Int32Array, at: number, actorMap: number[]): void {
    const slot = slotAt(u8, at)
    const partition = this.#options.partitionOfSlot(slot)
    const writer = this.#writers[this.#options.shardOfSlot(slot)]!
    this.#records++
    if (flagsAt(u8, at) & RecordFlag.simple) {
      const actor = this.#mapped(actorMap, simpleActor(u8, at))
      raiseCounter(this.#counters, partition, actor, simpleCounter(u8, i32, at))
      const bytes = sizeAt(i32, at)
      const to = writer.allocate(bytes)
      writer.u8.set(u8.subarray(at, at + bytes), to)
      setSimpleActor(writer.u8, to, actor)
      return
    }
    const mapped = renameActors(decodeRecord(u8, i32, at), (actor) => this.#mapped(actorMap, actor))
    for (const entry of mapped.vector) raiseCounter(this.#counters, partition, entry.actor, entry.counter)
    const keyBytes = keyBytesAt(u8, at)
    const to = writer.allocate(sizeOfRecord(mapped, keyBytes))
    encodeRecord(writer.u8, writer.i32, to, slot, bucketIdAt(i32, at), u8, keyStartAt(at), keyBytes, mapped)
  }

  #mapped(actorMap: readonly number[], actor: number): number {
    const index = actorMap[actor]
    if (index === undefined) {
      const message = `A record names actor ${actor}, which its log does not define; restore a backup`
      throw new SunwiseError('LOG_CORRUPT', message)
    }
    return index
  }

  #actorIndex(id: ActorId): number {
    const text = `${id.high}:${id.low}`
    const present = this.#actorOfId.get(text)
    if (present !== undefined) return present
    const index = this.#actors.push(id) - 1
    this.#actorOfId.set(text, index)
    // Segments opened earlier do not define this actor.
    for (const writer of this.#writers) writer.append(encodeActors(index, [id]))
    return index
  }

  #track(partition: number, bytes: Uint8Array): void {
    const dotSet = DotSet.decode(bytes, 0, bytes.length, (low, high) => this.#actorIndex({ low, high }))
    if (typeof dotSet === 'string') {
      const message = `The dot set of partition ${partition} in the log is damaged (${dotSet}); restore a backup`
      throw new SunwiseError('LOG_CORRUPT', message)
    }
    const present = this.#tracked.get(partition)
    if (present === undefined) this.#tracked.set(partition, dotSet)
    else present.join(dotSet)
  }

  /** Returns actors, counters and dot sets for the start of a segment. They are repeated at the end of the log. */
  #head(shard: number): Uint8Array[] {
    const tracked = this.#trackedOf(shard)
    const dropped = this.#droppedOf(shard)
    return [
      encodeActors(0, this.#actors),
      encodeCounters(this.#countersOf(shard)),
      ...(tracked.length === 0 ? [] : [encodeTrackedDotSets(tracked)]),
      ...(dropped.length === 0 ? [] : [encodeDropped(dropped)]),
      ...(this.#times === noTimes ? [] : [encodeTimes(this.#times)]),
    ]
  }

  #droppedOf(shard: number): readonly number[] {
    return [...this.#dropped].filter((partition) => this.#shardOfPartition(partition) === shard)
  }

  #trackedOf(shard: number): readonly TrackedDotSet[] {
    const actors: ActorTable = {
      lowOf: (index) => this.#actors[index]!.low,
      highOf: (index) => this.#actors[index]!.high,
    }
    const own = [...this.#tracked].filter(([partition]) => this.#shardOfPartition(partition) === shard)
    own.sort(([a], [b]) => a - b)
    return fittingDotSets(own, actors, trackedDotSetsBytesMax(this.#options.newSegmentBytes))
  }

  #writerOf(partition: number): SegmentWriter {
    return this.#writers[this.#shardOfPartition(partition)]!
  }

  #shardOfPartition(partition: number): number {
    return this.#options.shardOfSlot(partition * (Limits.slots / Limits.partitions))
  }

  #countersOf(shard: number): readonly CounterEntry[] {
    const entries: CounterEntry[] = []
    for (const [partition, counters] of this.#counters) {
      if (this.#shardOfPartition(partition) !== shard) continue
      for (const [actor, counter] of counters) entries.push({ partition, actor, counter })
    }
    const most = counterEntriesMax(this.#options.newSegmentBytes)
    if (entries.length <= most) return entries
    // Earlier actors issue no new dots. If there are too many entries, the oldest actors are left
    // out.
    const { actor: own } = this.#options
    const ownIndex = own === undefined ? -1 : (this.#actorOfId.get(`${own.high}:${own.low}`) ?? -1)
    const rank = ({ actor }: CounterEntry): number => (actor === ownIndex ? Number.POSITIVE_INFINITY : actor)
    const ranked = entries.toSorted((a, b) => (rank(a) === rank(b) ? 0 : rank(b) - rank(a)))
    return ranked.filter((entry, index) => index < most || entry.actor === ownIndex)
  }
}

/** Writes one new log, a whole segment at a time. */
class SegmentWriter {
  readonly u8: Uint8Array
  readonly i32: Int32Array
  readonly #options: LogResharderOptions
  readonly #directory: string
  readonly #shard: number
  readonly #head: () => Uint8Array[]
  readonly #files: DiskFile[] = []
  #segment = -1
  #groupNumber = 0
  #groupStart = 0
  #end = 0
  #previousBytes = 0

  constructor(options: LogResharderOptions, directory: string, shard: number, head: () => Uint8Array[]) {
    this.#options = options
    this.#directory = directory
    this.#shard = shard
    this.#head = head
    const buffer = new ArrayBuffer(options.newSegmentBytes)
    this.u8 = new Uint8Array(buffer)
    this.i32 = new Int32Array(buffer)
  }

  /** End of the log, as if every earlier segment were full. */
  get position(): number {
    return (this.#segment + 1) * this.u8.length + this.#end
  }

  /**
   * Returns the offset at which to encode a record of `bytes`.
   * @throws DISK_FULL, DISK_FAILED, BAD_CONFIG if the record is too large for a segment
   */
  allocate(bytes: number): number {
    if (bytes > sizeOfLargestRecord(this.u8.length)) {
      throw new SunwiseError(
        'BAD_CONFIG',
        `Cannot redistribute the log into segments of ${this.u8.length} bytes: one key needs ${bytes} bytes; ` +
          'start with the previous --value-max and --memory',
      )
    }
    if (this.#segment < 0) this.#open()
    if (this.#end - this.#groupStart >= groupBytesWanted) this.#seal()
    if (this.#end + bytes + groupHeaderBytes > this.u8.length) {
      this.#write()
      this.#open()
    }
    if (this.#end === this.#groupStart) this.#end += groupHeaderBytes
    const at = this.#end
    this.#end += bytes
    return at
  }

  append(record: Uint8Array): void {
    if (this.#segment < 0) return
    this.u8.set(record, this.allocate(record.length))
  }

  /** Ends the log. If `isNeeded`, it gets a segment even without records. */
  finish(isNeeded: boolean, done: Done): void {
    const { disk } = this.#options
    try {
      if (this.#segment < 0 && isNeeded) this.#open()
      if (this.#segment >= 0) {
        for (const record of this.#head()) this.append(record)
        this.#write()
      }
    } catch (error) {
      if (error instanceof SunwiseError) return done(error)
      throw error
    }
    let left = this.#files.length + 1
    let failed: SunwiseError | undefined
    const finished = (error: SunwiseError | undefined): void => {
      failed ??= error
      if (--left === 0) done(failed)
    }
    for (const file of this.#files) {
      file.sync((error) => {
        file.close()
        finished(error)
      })
    }
    disk.syncDirectory(this.#directory, finished)
  }

  #open(): void {
    this.#segment++
    this.#groupNumber = 0
    this.#groupStart = 0
    this.#end = groupHeaderBytes
    this.u8.fill(0)
    const head = encodeSegmentHead({
      segmentBytes: this.u8.length,
      previousSequence: this.#segment,
      previousBytes: this.#previousBytes,
      oldestSequence: 1,
      shard: this.#shard,
      shards: this.#options.newDirectories.length,
      partitions: Limits.partitions,
    })
    for (const record of [head, ...this.#head()]) {
      this.u8.set(record, this.#end)
      this.#end += record.length
    }
  }

  #seal(): void {
    if (this.#end === this.#groupStart) return
    const bytes = this.#end - this.#groupStart
    const { seal } = this.#options
    const sequence = this.#segment + 1
    // The log is used only after all of it is synced. So each header may declare everything before
    // it as synced.
    const start = this.#groupStart
    sealGroup(this.u8, this.i32, start, bytes, sequence, this.#groupNumber++, sequence, start, seal)
    this.#groupStart = this.#end
  }

  #write(): void {
    this.#seal()
    const path = `${this.#directory}/${segmentFileName(this.#segment)}`
    const file = this.#options.disk.createNow(path)
    this.#files.push(file)
    file.writeNow(this.u8, 0, this.#end, 0)
    this.#previousBytes = this.#end
  }
}
