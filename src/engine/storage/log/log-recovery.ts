/**
 * Reads a shard's commit log back: loads the files into the arena byte for byte, checks the groups,
 * and visits the records, oldest first.
 *
 * Say a group at byte 900 of a segment has a wrong checksum, or the file ends there. If a later
 * header or the catalog (synced-ends.ts) says that the log was synced up to byte 2000, the disk has
 * damaged it. If nothing says more than 900, a crash tore it.
 *
 * The result is a prefix of what was written. Where the valid groups end, there are two cases:
 * - No valid header, no marker and no row of the catalog says that this place was on stable
 *   storage. It is a torn tail, and the log ends here. Everything after it is dropped, including
 *   later segments, and marked as retired so that it never comes back.
 * - Otherwise it is damage. Recovery stops with LOG_CORRUPT, names the file and offset, and changes
 *   nothing. With `salvage` it continues after the damage, and reports what was lost.
 */

import { SunwiseError } from '../../../base/errors.ts'
import { StorageLimits } from '../../../config.ts'
import type { Disk, DiskFile, Done } from '../../../env.ts'
import { Arena, createArenaMemory } from '../memory/arena.ts'
import { recordHeaderBytes, sizeAt } from '../record.ts'
import type { LogState, RetiredSegment } from './commit-log.ts'
import {
  cancelGroup,
  groupBytes,
  groupHeaderBytes,
  groupNumber,
  groupSequence,
  groupSynced,
  headerSequences,
  isBefore,
  isGroup,
  type LogPosition,
  retirementMarker,
  retirementMarkerBytes,
} from './log-group.ts'
import { SegmentFile, type SegmentFileOptions } from './segment-file.ts'

/** A damaged range that salvage skipped. */
export type LogDamage = { readonly path: string; readonly from: number; readonly to: number }

export type RecoveredLog = LogState & {
  readonly records: number
  readonly bytes: number
  /** Bytes dropped as a torn tail, including later segments. */
  readonly droppedBytes: number
  /** Empty without `salvage`. */
  readonly damages: readonly LogDamage[]
}

export type RecoveryOptions = SegmentFileOptions & {
  /** Continues after damage, instead of failing. */
  readonly salvage: boolean
  /** The end that the catalog records. The log is on stable storage up to here, whatever its headers say. */
  readonly syncedEnd?: LogPosition | undefined
  /** Only reads: nothing is marked, synced or changed. */
  readonly readOnly: boolean
  /** Called now and then while files are read, to show that recovery makes progress. */
  readonly alive: () => void
  /** Called for every record, including control records, in the order in which they were written. */
  readonly visit: (address: number, u8: Uint8Array, i32: Int32Array, at: number, sequence: number) => void
}

export type Recovered = (error: SunwiseError | undefined, log: RecoveredLog | undefined) => void

/** A torn group or marker is ignored if its sequence exceeds all valid ones by more than this. */
const sequenceLeadMax = 65_536

/** Returns the numbers of the arena segments that have a file in `directory`. */
export function listSegments(disk: Disk, directory: string): number[] {
  return disk
    .listNow(directory)
    .filter((name) => name.length === 9 && name.endsWith('.wal') && /^\d{5}$/.test(name.slice(0, 5)))
    .map((name) => Number(name.slice(0, 5)))
}

/** Returns how many segments an arena needs for all files in `directory`, up to the largest arena. */
export function segmentsOnDisk(disk: Disk, directory: string, segmentBytes: number): number {
  const last = listSegments(disk, directory).at(-1)
  return last === undefined ? 0 : Math.min(last + 1, Math.floor(StorageLimits.arenaBytesMax / segmentBytes))
}

/** Reads a log into an arena of its own, and changes no file. */
export function readLog(
  options: Omit<RecoveryOptions, 'arena' | 'readOnly' | 'alive'>,
  segmentBytes: number,
  done: Recovered,
): void {
  const segments = segmentsOnDisk(options.disk, options.directory, segmentBytes)
  const arena = new Arena(createArenaMemory(segmentBytes, Math.max(1, segments)))
  recoverLog({ ...options, arena, readOnly: true, alive: () => {} }, done)
}

/** Recovers the log of one shard. Calls `done` when all surviving data is on stable storage. */
export function recoverLog(options: RecoveryOptions, done: Recovered): void {
  const recovery = new Recovery(options)
  let log: RecoveredLog
  try {
    log = recovery.run()
  } catch (error) {
    recovery.close()
    if (error instanceof SunwiseError) return done(error, undefined)
    throw error
  }
  if (options.readOnly) {
    recovery.close()
    return done(undefined, log)
  }
  recovery.persist((error) => done(error, error === undefined ? log : undefined))
}

/** Whether any part of a segment was on stable storage, if the log was synced up to `synced`. */
export function wasSynced(sequence: number, synced: LogPosition): boolean {
  return isBefore({ sequence, bytes: 0 }, synced)
}

/**
 * Returns the offset from which a segment may not be on stable storage, if the log was synced up to
 * `synced`.
 */
export function firstUnsyncedByte(segment: Pick<SegmentFile, 'sequence' | 'logBytes'>, synced: LogPosition): number {
  if (segment.sequence < synced.sequence) return segment.logBytes
  return segment.sequence === synced.sequence ? synced.bytes : 0
}

/** One recovery. `run` loads the files, orders them and replays them. Only `persist` writes. */
class Recovery {
  readonly #options: RecoveryOptions
  readonly #files: SegmentFile[] = []
  readonly #damages: LogDamage[] = []
  /** Files whose content is dropped. They must be marked before anything new is written. */
  readonly #dropped: SegmentFile[] = []
  readonly #kept: SegmentFile[] = []
  /** The highest position that a header, a marker or the catalog proves to have been synced. */
  #synced: LogPosition = { sequence: 0, bytes: 0 }
  #sequenceMax = 0
  #records = 0
  #bytes = 0
  #droppedBytes = 0

  constructor(options: RecoveryOptions) {
    this.#options = options
    if (options.syncedEnd !== undefined) this.#synced = options.syncedEnd
  }

  run(): RecoveredLog {
    this.#load()
    const chain = this.#chain()
    let end: LogPosition = { sequence: 0, bytes: 0 }
    let ended = false
    for (const [index, loaded] of chain.entries()) {
      if (ended) {
        this.#drop(loaded)
        continue
      }
      const next = chain[index + 1]
      const limit = next?.head?.previousSequence === loaded.sequence ? next.head.previousBytes : loaded.bytes
      const reached = this.#replaySegment(loaded, limit, next === undefined)
      end = { sequence: loaded.sequence, bytes: reached }
      loaded.logBytes = reached
      this.#kept.push(loaded)
      if (next !== undefined && reached < limit) ended = true
    }
    const wasRetired =
      this.#hasMarker(this.#synced.sequence) ||
      this.#files.some((loaded) => loaded.sequenceSeen === this.#synced.sequence && this.#isReused(loaded))
    if (chain.length === 0 && isBefore(end, this.#synced) && !wasRetired) this.#reportLostEnd()
    this.#sequenceMax = this.#findSequenceMax()
    return {
      segments: this.#kept.map(({ segment, sequence, logBytes }) => ({ segment, sequence, bytes: logBytes })),
      loaded: this.#files.map(({ segment }) => segment),
      endSequence: end.sequence,
      endBytes: end.bytes,
      sequenceMax: this.#sequenceMax,
      records: this.#records,
      bytes: this.#bytes,
      droppedBytes: this.#droppedBytes,
      retired: this.#newestRetired(),
      damages: this.#damages,
    }
  }

  close(): void {
    for (const loaded of this.#files) loaded.file.close()
  }

  /** Reads every file into its arena segment. */
  #load(): void {
    const { disk, directory, alive } = this.#options
    for (const segment of listSegments(disk, directory)) {
      const loaded = new SegmentFile(this.#options, segment, (position) => this.#recordSyncedPosition(position))
      this.#files.push(loaded)
      loaded.load()
      alive()
    }
  }

  /** Raises the position up to which the log is known to have been on stable storage. */
  #recordSyncedPosition(synced: LogPosition): void {
    if (isBefore(this.#synced, synced)) this.#synced = synced
  }

  // Order the live segments.

  /**
   * Returns the live segments, oldest first, by following the links in their heads. If a segment is
   * missing and was never synced, the log ended before it. If it was synced, it is damage.
   */
  #chain(): SegmentFile[] {
    const headed = this.#files.filter(({ head }) => head !== undefined).sort((a, b) => a.sequence - b.sequence)
    const newestSequence = headed.at(-1)?.sequence ?? 0
    // Files without a readable head, but with newer groups than all others: the newest segment lost
    // its head.
    const newer = this.#files.filter(
      ({ head, markerSequence, sequenceSeen }) =>
        head === undefined && markerSequence < 0 && sequenceSeen > newestSequence,
    )
    const damaged = newer.find((loaded) => !this.#isReused(loaded) && wasSynced(loaded.sequenceSeen, this.#synced))
    if (damaged !== undefined) return this.#salvageOrFail(damaged.path)
    for (const loaded of newer) this.#drop(loaded)
    return this.#chainOfHeads(headed)
  }

  /**
   * Follows the links from the newest of the segments that have a head. `headed` is in log order.
   */
  #chainOfHeads(headed: SegmentFile[]): SegmentFile[] {
    while (headed.length > 0) {
      const chain: SegmentFile[] = []
      const missing = this.#link(headed.at(-1)!, headed, chain)
      if (missing === 0) {
        for (const loaded of headed.filter((each) => !chain.includes(each))) this.#drop(loaded)
        return chain
      }
      // A header in a later segment may prove that the missing one was synced.
      for (const loaded of chain) loaded.scan(0)
      const headless = this.#files.find(({ head, sequenceSeen }) => head === undefined && sequenceSeen === missing)
      if (wasSynced(missing, this.#synced))
        return this.#salvageOrFail(headless?.path ?? `${this.#options.directory} (segment ${missing})`)
      // The log ended before the missing segment, so the later segments are dropped too.
      if (headless !== undefined) this.#drop(headless)
      while (headed.length > 0 && headed.at(-1)!.sequence > missing) this.#drop(headed.pop()!)
    }
    return []
  }

  /**
   * Handles a synced segment that is missing or has lost its head. @throws LOG_CORRUPT without
   * `salvage`
   */
  #salvageOrFail(path: string): SegmentFile[] {
    if (!this.#options.salvage) throw this.#corrupt(path, 0)
    return this.#salvageChain()
  }

  /**
   * Fills `chain` with the segments that lead to `newest`. Returns the sequence of the first one
   * that is missing, or 0.
   */
  #link(newest: SegmentFile, headed: readonly SegmentFile[], chain: SegmentFile[]): number {
    chain.push(newest)
    for (let first = newest; ; ) {
      const { previousSequence } = first.head!
      if (previousSequence < Math.max(1, newest.head!.oldestSequence)) return 0
      const previous = headed.find(({ sequence }) => sequence === previousSequence)
      if (previous === undefined) {
        return this.#wasRetired(previousSequence, newest) ? 0 : previousSequence
      }
      chain.unshift(previous)
      first = previous
    }
  }

  /**
   * Returns all segments that are neither retired nor older than the oldest live one, in log order.
   * Segments without a head are included.
   */
  #salvageChain(): SegmentFile[] {
    // Salvage decides anew about the files that `#chain` has dropped.
    this.#dropped.length = 0
    this.#droppedBytes = 0
    const newest = this.#files.reduce(
      (a, b) => (b.head !== undefined && b.sequence > a.sequence ? b : a),
      this.#files[0]!,
    )
    const oldestSequence = newest.head?.oldestSequence ?? 0
    const chain: SegmentFile[] = []
    for (const loaded of this.#files) {
      if (loaded.head === undefined) {
        const { sequenceSeen, markerSequence, claimedSequence } = loaded
        if (markerSequence >= 0 || sequenceSeen === 0 || loaded.secondMarkerSequence === sequenceSeen) continue
        // A newer segment began in this file but has no complete group. The other groups belong to
        // a retired segment.
        if (claimedSequence > Math.max(newest.sequence, sequenceSeen) && !loaded.startsWithGroupOf(sequenceSeen))
          continue
        loaded.sequence = sequenceSeen
      }
      if (loaded.sequence >= oldestSequence) chain.push(loaded)
      else this.#drop(loaded)
    }
    chain.sort((a, b) => a.sequence - b.sequence)
    const last = chain.at(-1)
    for (const [index, loaded] of chain.entries()) {
      const previousSequence = loaded.head?.previousSequence ?? 0
      const before = chain[index - 1]
      if (previousSequence < Math.max(1, oldestSequence) || before?.sequence === previousSequence) continue
      if (before?.sequence !== undefined && before.sequence > previousSequence) continue
      if (this.#wasRetired(previousSequence, last!)) continue
      const path = `${this.#options.directory} (segment ${previousSequence})`
      this.#damages.push({ path, from: 0, to: loaded.head!.previousBytes })
    }
    return chain
  }

  #drop(loaded: SegmentFile): void {
    if (this.#dropped.includes(loaded)) return
    this.#dropped.push(loaded)
    this.#droppedBytes += loaded.usedBytesFrom(0)
  }

  // Tell a segment that was retired from one that was lost.

  /** Whether the segment has a retirement marker: neither its data nor anything older is needed. */
  #hasMarker(sequence: number): boolean {
    return this.#files.some(
      (loaded) =>
        loaded.markerSequence === sequence || (loaded.head === undefined && loaded.secondMarkerSequence === sequence),
    )
  }

  /**
   * Whether a newer segment began in this file, but has neither a head nor a complete group. The
   * remaining groups then belong to a retired segment, because only those are overwritten.
   */
  #isReused(loaded: SegmentFile): boolean {
    const { head, sequenceSeen, claimedSequence } = loaded
    if (head !== undefined || claimedSequence <= sequenceSeen || loaded.startsWithGroupOf(sequenceSeen)) return false
    // A new segment has the highest sequence of all. If another file has one as high, this header
    // is damaged.
    return this.#files.every((other) => Math.max(other.sequence, other.sequenceSeen) < claimedSequence)
  }

  /**
   * Whether a missing segment was retired. Either its marker still exists, or a newer segment began
   * in its file. Only durably retired segments are ever overwritten.
   */
  #wasRetired(sequence: number, newest: SegmentFile): boolean {
    const headed = this.#files.filter(({ head }) => head !== undefined)
    // Segments are retired in order. If an older one is still live, this one was lost.
    const oldestSequence = newest.head?.oldestSequence ?? 0
    if (headed.some((loaded) => loaded.sequence >= oldestSequence && loaded.sequence < sequence)) return false
    if (this.#hasMarker(sequence)) return true
    const headless = this.#files.filter(({ head }) => head === undefined)
    // If a marker is newer than the newest segment, an earlier recovery wrote it over a segment
    // that it dropped.
    const isReused = (loaded: SegmentFile): boolean =>
      loaded.markerSequence > newest.sequence ||
      (loaded.claimedSequence > newest.sequence && !loaded.startsWithGroupOf(sequence))
    const own = headless.find(({ sequenceSeen }) => sequenceSeen === sequence)
    if (own !== undefined) return isReused(own)
    // The newer segment may also be intact, but dropped because its predecessor was lost. Then its
    // head says that `sequence` is retired.
    return headless.some(isReused) || headed.some(({ head }) => head!.oldestSequence > sequence)
  }

  // Replay the records.

  /** Visits the records of a segment up to `limit`. Returns where the log ends in it. */
  #replaySegment(loaded: SegmentFile, limit: number, isNewest: boolean): number {
    const reached = this.#replayGroups(loaded, 0, limit)
    if (reached >= limit && !isNewest) return limit
    // A later header may prove that the position at which the replay stopped was synced.
    if (!isNewest || reached < loaded.bytes) loaded.scan(reached)
    for (const other of this.#files) if (other.sequence > loaded.sequence) other.scan(0)
    if (isNewest && this.#synced.sequence > loaded.sequence && loaded.usedBytesFrom(reached) === 0) {
      this.#reportLostEnd()
      return reached
    }
    return this.#endAt(loaded, { sequence: loaded.sequence, bytes: reached }, limit)
  }

  /** Handles a log whose last synced segment is in no file. @throws LOG_CORRUPT without `salvage` */
  #reportLostEnd(): void {
    const path = `${this.#options.directory} (segment ${this.#synced.sequence})`
    if (!this.#options.salvage) throw this.#corrupt(path, 0)
    this.#damages.push({ path, from: 0, to: this.#synced.bytes })
  }

  /**
   * Decides whether the first bad position is the end of the log or damage. Returns where the log
   * ends in this segment.
   */
  #endAt(loaded: SegmentFile, position: LogPosition, limit: number): number {
    if (!isBefore(position, this.#synced)) {
      this.#droppedBytes += loaded.usedBytesFrom(position.bytes)
      return position.bytes
    }
    if (!this.#options.salvage) throw this.#corrupt(loaded.path, position.bytes)
    const next = loaded.nextGroup(position.bytes + 4)
    // A file that was cut ends before its log did.
    const end = Math.max(limit, loaded.sequence === this.#synced.sequence ? this.#synced.bytes : 0)
    this.#damages.push({ path: loaded.path, from: position.bytes, to: next < 0 ? end : next })
    if (next < 0 || next >= limit) return limit
    const reached = this.#replayGroups(loaded, next, limit)
    return reached >= limit ? limit : this.#endAt(loaded, { sequence: loaded.sequence, bytes: reached }, limit)
  }

  /** Visits consecutive valid groups from byte `from` on. Returns the offset after the last one. */
  #replayGroups(loaded: SegmentFile, from: number, limit: number): number {
    const { seal } = this.#options
    const { u8, i32, start } = loaded
    const end = start + Math.min(limit, loaded.bytes)
    let at = start + from
    let expected = -1
    while (at < end && isGroup(u8, i32, at, end, seal) && groupSequence(i32, at) === loaded.sequence) {
      if (expected >= 0 && groupNumber(i32, at) !== expected) break
      if (!this.#visitGroup(loaded, at)) throw this.#corrupt(loaded.path, at - start)
      this.#recordSyncedPosition(groupSynced(i32, at))
      expected = groupNumber(i32, at) + 1
      at += groupBytes(i32, at)
    }
    return at - start
  }

  /**
   * Returns false if the records do not fill the group although its checksum is right. The cause is
   * a bug in the writer, or a forged file.
   */
  #visitGroup(loaded: SegmentFile, at: number): boolean {
    const { u8, i32, start } = loaded
    const end = at + groupBytes(i32, at)
    for (let record = at + groupHeaderBytes; record < end; ) {
      const bytes = sizeAt(i32, record)
      if (bytes < recordHeaderBytes || (bytes & 3) !== 0 || bytes > end - record) return false
      const address = this.#options.arena.address(loaded.segment, record - start)
      this.#options.visit(address, u8, i32, record, loaded.sequence)
      this.#records++
      record += bytes
    }
    this.#bytes += end - at
    return true
  }

  #corrupt(path: string, offset: number): SunwiseError {
    return new SunwiseError(
      'LOG_CORRUPT',
      `Cannot recover the commit log: "${path}" is damaged at byte ${offset}, ` +
        `before its synced end (segment ${this.#synced.sequence}, byte ${this.#synced.bytes}); restore a backup, ` +
        'or keep what is readable with "sunwise start --salvage". In a cluster, ' +
        'start a node with an empty directory, --join and --replaces',
      { extra: { path, offset } },
    )
  }

  // Prepare the log for new writes.

  #newestRetired(): RetiredSegment | undefined {
    const newest = this.#files
      .filter(({ markerSequence }) => markerSequence >= 0)
      .sort((a, b) => b.markerSequence - a.markerSequence)[0]
    return newest === undefined ? undefined : { segment: newest.segment, sequence: newest.markerSequence }
  }

  /**
   * Returns the highest sequence that was used, even if only a torn group or marker remains of it.
   * No new segment may get that sequence: when the old file is reused, a write may happen to
   * complete the torn group.
   */
  #findSequenceMax(): number {
    const { seal } = this.#options
    const proved = Math.max(0, ...this.#files.flatMap(({ sequence, sequenceSeen }) => [sequence, sequenceSeen]))
    let highest = proved
    for (const loaded of this.#files) {
      if (this.#kept.includes(loaded)) continue
      const words = loaded.i32.subarray(loaded.start >>> 2, (loaded.start + loaded.bytes) >>> 2)
      for (const sequence of [loaded.markerSequence, loaded.claimedSequence, ...headerSequences(words, seal)]) {
        if (sequence <= proved + sequenceLeadMax) highest = Math.max(highest, sequence)
      }
    }
    return highest
  }

  /** Makes the result of recovery durable, so that a later power cut cannot change it, and closes the files. */
  persist(done: Done): void {
    const finish = (error: SunwiseError | undefined): void => {
      this.close()
      done(error)
    }
    const written: DiskFile[] = []
    try {
      for (const loaded of this.#files) if (this.#persistFile(loaded)) written.push(loaded.file)
    } catch (error) {
      return finish(error as SunwiseError)
    }
    let left = written.length
    let failed: SunwiseError | undefined
    if (left === 0) return finish(undefined)
    for (const file of written) {
      file.sync((error) => {
        failed ??= error
        if (--left === 0) finish(failed)
      })
    }
  }

  /**
   * Retires a dropped file, completes a torn marker, cancels a torn first group, or writes the
   * unsynced part of a file again. Returns whether the file needs a sync.
   *
   * A sync alone is not enough. After a failed sync, the page cache may hold data that is not on
   * disk, and a later sync would succeed without writing it.
   */
  #persistFile(loaded: SegmentFile): boolean {
    const { seal } = this.#options
    const { u8, i32, start } = loaded
    let from = 0
    let to = retirementMarkerBytes
    const marker = (sequence: number): void =>
      u8.set(retirementMarker(sequence, { sequence: 0, bytes: 0 }, seal), start)
    if (this.#dropped.includes(loaded)) {
      marker(Math.max(loaded.sequence, loaded.sequenceSeen))
    } else if (this.#kept.includes(loaded)) {
      to = loaded.logBytes
      from = firstUnsyncedByte(loaded, this.#synced)
    } else if (loaded.isTorn && loaded.markerSequence >= 0) {
      // A sequence beyond the highest is damage. The groups after the marker have the right one.
      marker(loaded.markerSequence <= this.#sequenceMax ? loaded.markerSequence : loaded.sequenceSeen)
    } else if (loaded.isTorn) {
      cancelGroup(i32, start)
    } else {
      // Only the second marker proves that the first was synced. The file must not be reused before
      // that.
      const hasUnsyncedMarker = loaded.markerSequence >= 0 && loaded.secondMarkerSequence !== loaded.markerSequence
      if (!hasUnsyncedMarker) return false
    }
    if (from < to) loaded.file.writeNow(u8, start + from, start + to, from)
    return true
  }
}
