/**
 * The commit log of one shard: groups (log-group.ts) in segments that are images of arena segments.
 * The caller encodes records straight into the arena. A commit is one write of the new bytes, and
 * one sync if requested.
 *
 * Lifecycle of a segment:
 *
 *   spare      its file is prepared, its arena segment is free
 *   active     records are appended to it
 *   full       it holds data, but takes no more
 *   retired    its retirement marker is durable; it can become a spare again
 *
 * The next spare is prepared while the active segment fills, so opening it needs no I/O on the
 * serving thread. After a restart, old segments are never appended to.
 *
 * DISK_FULL leaves the log usable. A group that failed to be written is dropped whole. Preparing a
 * segment is retried after `retrySpace`, also after OVERLOADED (no file could be opened). Any other
 * error is final: `failure` is set, nothing more is acknowledged, and the shard thread must be
 * rebuilt from the files. Retrying a failed fsync would be wrong, since the kernel may have dropped
 * the pages.
 *
 * Not here: the meaning of records (store.ts), reading old segments (log-recovery.ts).
 */
import { assert } from '../../../base/assert.ts'
import { SunwiseError } from '../../../base/errors.ts'
import type { Disk, DiskFile, Done } from '../../../env.ts'
import type { Arena } from '../memory/arena.ts'
import {
  groupHeaderBytes,
  type LogPosition,
  type LogSeal,
  retirementMarker,
  retirementMarkerBytes,
  sealGroup,
  secondMarkerOffset,
} from './log-group.ts'

/** What recovery found in the directory. */
export type LogState = {
  /** Live segments, oldest first. Torn groups may follow the `bytes` of each. */
  readonly segments: readonly LogSegment[]
  /** The segments whose files were read into the arena, also those that are not live. */
  readonly loaded: readonly number[]
  /** Sequence and length of the last segment. Both are 0 for a new log. */
  readonly endSequence: number
  readonly endBytes: number
  /** The highest sequence in any group or marker, torn ones included. New segments get higher ones. */
  readonly sequenceMax: number
  /** The newest segment with a retirement marker. */
  readonly retired: RetiredSegment | undefined
}

/** `segment` is the number in the arena, and `bytes` is the length of the log in that segment. */
type LogSegment = { readonly segment: number; readonly sequence: number; readonly bytes: number }

export type CommitLogOptions = LogState & {
  readonly disk: Disk
  /** Existing directory of this shard's segments. */
  readonly directory: string
  readonly arena: Arena
  readonly seal: LogSeal
  /**
   * Whether segment files are filled with zeros before use, so that syncs update no metadata. The
   * files of a small log are filled only in part, and grow with it.
   */
  readonly preallocate: boolean
  /** Whether the memory budget allows one more segment now. */
  readonly mayTakeSegment: () => boolean
  /** Returns the control records that start every segment, as one run of bytes. */
  readonly segmentHead: (previousSequence: number, previousBytes: number, oldestSequence: number) => Uint8Array
}

export type RetiredSegment = { readonly segment: number; readonly sequence: number }

type LiveSegment = Omit<LogSegment, 'bytes'> & {
  /** End of the segment's last group, set when the segment is full. Later bytes may look like groups but are stale. */
  bytes: number
  file: DiskFile | undefined
}

/** Files of a small log grow in steps of this size. */
const zeros = new Uint8Array(16 * 1024)
/** Maximum extra bytes by which a file grows, so that few syncs have to store a new file size. */
const fillBytesMax = 512 * 1024
const freeFilesKept = 2

/** Returns the file name of an arena segment. Not `.log`, which tools ignore, rotate or delete. */
export function segmentFileName(segment: number): string {
  return `${String(segment).padStart(5, '0')}.wal`
}

export class CommitLog {
  readonly #options: CommitLogOptions
  readonly #live: LiveSegment[]
  /** Free segments, taken from the front. Segments used before come first, so that unused memory stays untouched. */
  readonly #free: number[] = []
  /** The segments whose memory has ever been used. */
  readonly #touched: Set<number>
  readonly #freedWhilePinned: number[] = []
  /**
   * The last segment that was retired. Until a later segment is synced, only its markers prove that
   * it was retired, so its file must not be overwritten.
   */
  #retired: RetiredSegment | undefined
  #spare: { readonly segment: number; readonly file: DiskFile; readonly bytes: number } | undefined
  /** Whether the file of the next segment is being created. */
  isPreparing = false
  /** Why no further segment is available: DISK_FULL or OVERLOADED. Undefined if waiting helps. */
  spaceError: SunwiseError | undefined
  /** True from a DISK_FULL until a new file can be created. Meanwhile files of retired segments are reused. */
  isLowOnSpace = false
  /** Free segments whose files already occupy disk space, in the order of their retirement. */
  readonly #allocated = new Set<number>()
  #failure: SunwiseError | undefined
  retiring = false
  isRemoving = false
  /** While pinned, no segment is retired. `#deferredRetirement` is the retirement that waits. */
  isPinned = false
  #deferredRetirement: (() => void) | undefined

  #active: LiveSegment | undefined
  #sequenceMax: number
  #previousSequence: number
  #previousBytes: number
  /** First byte of the open group. Its header is reserved with its first record. */
  #groupStart = 0
  #groupEnd = 0
  #groupNumber = 0
  /** End of the control records in the first group of the active segment. */
  #headEnd = 0
  /** Size of the log that recovery found. */
  readonly #recoveredBytes: number
  /** Size up to which the active segment's file was filled, if the disk had space. */
  #filledBytes = 0
  /** Segments written since their last sync, in order. May include the active one. */
  readonly #unsynced: LiveSegment[] = []
  #syncedSequence: number
  #syncedBytes: number
  syncing = false

  /** Totals since the start. */
  groups = 0
  syncs = 0
  bytesWritten = 0
  /** Number of DISK_FULL errors. */
  spaceErrors = 0

  constructor(options: CommitLogOptions) {
    this.#options = options
    this.#live = options.segments.map(({ segment, sequence, bytes }) => ({ segment, sequence, bytes, file: undefined }))
    const used = new Set(options.segments.map(({ segment }) => segment))
    this.#touched = new Set(options.loaded)
    const all = Array.from({ length: options.arena.segments }, (_, segment) => segment)
    for (const segment of new Set([...options.loaded, ...all])) if (!used.has(segment)) this.#free.push(segment)
    this.#recoveredBytes = options.segments.reduce((sum, { bytes }) => sum + bytes, 0)
    this.#retired = options.retired
    this.#sequenceMax = options.sequenceMax
    this.#previousSequence = options.endSequence
    this.#previousBytes = options.endBytes
    // Recovery synced everything that it read.
    this.#syncedSequence = options.endSequence
    this.#syncedBytes = options.endBytes
  }

  /** The first final error. Every later commit fails with it. */
  get failure(): SunwiseError | undefined {
    return this.#failure
  }

  /** Segments that hold data, the active one included. */
  get segmentsUsed(): number {
    return this.#live.length
  }

  get segmentsTouched(): number {
    return this.#touched.size
  }

  get hasSpare(): boolean {
    return this.#spare !== undefined
  }

  /** The oldest segment, or undefined if that is the active one or there is none. */
  get oldest(): LogSegment | undefined {
    const first = this.#live[0]
    return first === this.#active ? undefined : first
  }

  /** Full segments, oldest first, without the one being retired: it may be reused at any moment. */
  get full(): readonly LogSegment[] {
    return this.#live.slice(this.retiring ? 1 : 0, this.#active === undefined ? undefined : -1)
  }

  /**
   * Whether the oldest segment may be retired. The head of each segment repeats the dot sets and
   * actors, so a newer head must be on stable storage first.
   */
  get hasSuccessor(): boolean {
    const oldest = this.#live[0]
    return oldest !== undefined && this.#syncedSequence > oldest.sequence
  }

  /** Everything before this position was written to its file. */
  get writtenEnd(): LogPosition {
    if (this.#active === undefined) return { sequence: this.#previousSequence, bytes: this.#previousBytes }
    return { sequence: this.#active.sequence, bytes: this.#groupStart }
  }

  /** Everything before this position is on stable storage. */
  get syncedEnd(): LogPosition {
    return { sequence: this.#syncedSequence, bytes: this.#syncedBytes }
  }

  /** `syncedEnd` as a `position`. */
  get syncedPosition(): number {
    return this.#syncedSequence * this.#options.arena.segmentBytes + this.#syncedBytes
  }

  /** Whether the log is on stable storage up to a `position`. */
  isSynced(position: number): boolean {
    return this.syncedPosition >= position
  }

  /** Whether the record at an address of the arena was written before a position. */
  isBefore(address: number, { sequence, bytes }: LogPosition): boolean {
    const { arena } = this.#options
    const segment = arena.segmentOfAddress(address)
    for (let index = this.#live.length - 1; index >= 0; index--) {
      const live = this.#live[index]!
      if (live.sequence < sequence) break
      if (live.segment !== segment) continue
      return live.sequence === sequence && 4 * (address - arena.address(segment, 0)) < bytes
    }
    return true
  }

  /** Whether any written data is not on stable storage yet. */
  get hasUnsynced(): boolean {
    return this.syncing || this.#unsynced.length > 0
  }

  /** Number of segments with unsynced data. */
  get unsyncedSegments(): number {
    return this.#unsynced.length
  }

  /** Bytes of records in the open group. */
  get openBytes(): number {
    return this.#groupEnd === this.#groupStart ? 0 : this.#groupEnd - this.#groupStart - groupHeaderBytes
  }

  /** Position of the next record in the log, in bytes, as if every earlier segment were full. */
  get position(): number {
    const { segmentBytes } = this.#options.arena
    if (this.#active === undefined) return (this.#sequenceMax + 1) * segmentBytes
    return this.#active.sequence * segmentBytes + this.#groupEnd
  }

  /** Size of the largest record that still fits into the active segment. */
  get freeBytes(): number {
    if (this.#active === undefined) return 0
    const header = this.#groupEnd === this.#groupStart ? groupHeaderBytes : 0
    return this.#options.arena.segmentBytes - this.#groupEnd - header
  }

  /**
   * Reserves `bytes` at the end of the open group and returns their address. Returns 0 if the
   * active segment is full and the next one is not ready. `spaceError` then says whether waiting
   * helps. Changing segments writes the open group first, and throws what `write` throws.
   */
  append(bytes: number): number {
    assert((bytes & 3) === 0 && bytes + 4096 <= this.#options.arena.segmentBytes, 'A record must fit into a segment')
    if (this.#failure !== undefined) return 0
    if (this.#active === undefined || bytes > this.freeBytes) {
      if (!this.openSegment()) return 0
      if (bytes > this.freeBytes) return 0
    }
    if (this.#groupEnd === this.#groupStart) this.#groupEnd += groupHeaderBytes
    const address = this.#options.arena.address(this.#active!.segment, this.#groupEnd)
    this.#groupEnd += bytes
    return address
  }

  /**
   * Writes the open group to its file, if it has records. Throws DISK_FULL after dropping the
   * group, or DISK_FAILED, which is final. The outcome of DISK_FULL is `unknown` if recovery might
   * read the dropped group as complete.
   */
  write(): void {
    if (this.#failure !== undefined) throw this.#failure
    if (this.#groupEnd === this.#groupStart) return
    const active = this.#active!
    const { arena, seal } = this.#options
    const slab = arena.slabOfSegment(active.segment)
    const segmentStart = arena.startOfSegment(active.segment)
    const start = segmentStart + this.#groupStart
    const end = segmentStart + this.#groupEnd
    sealGroup(
      arena.u8[slab]!,
      arena.i32[slab]!,
      start,
      end - start,
      active.sequence,
      this.#groupNumber,
      this.#syncedSequence,
      this.#syncedBytes,
      seal,
    )
    try {
      if (this.#options.preallocate && this.#filledBytes < arena.segmentBytes) this.#fillAhead(active.file!)
      active.file!.writeNow(arena.u8[slab]!, start, end, this.#groupStart)
    } catch (error) {
      const failed = this.#onWriteError(error)
      const mayStand =
        failed.code === 'DISK_FULL' && this.#mayStand(active.file!, arena.u8[slab]!.subarray(segmentStart, end))
      // Drops the records. The head of a segment stays in its first group.
      this.#groupEnd = this.#groupNumber === 0 ? this.#headEnd : this.#groupStart
      if (mayStand) throw new SunwiseError('DISK_FULL', failed.message, { outcome: 'unknown', cause: failed.cause })
      throw failed
    }
    if (this.#unsynced.at(-1) !== active) this.#unsynced.push(active)
    this.groups++
    this.bytesWritten += end - start
    this.#groupNumber++
    this.#groupStart = this.#groupEnd
  }

  /**
   * Bytes to preallocate past the last record. They let clients replace and delete every key of a
   * small log on a full disk. Larger logs have a whole spare segment, and the reserve of
   * disk-reserve.ts.
   */
  get #aheadBytes(): number {
    if (!this.#options.preallocate) return 0
    return Math.min(zeros.length + 2 * (this.#recoveredBytes + this.bytesWritten), this.#options.arena.segmentBytes)
  }

  /** Appends zeros to the active file, as far as the disk has space. */
  #fillAhead(file: DiskFile): void {
    const wantedBytes = this.#groupEnd + this.#aheadBytes
    if (this.#filledBytes >= wantedBytes) return
    const end = Math.min(wantedBytes + Math.min(wantedBytes, fillBytesMax), this.#options.arena.segmentBytes)
    this.#filledBytes = end
    try {
      for (let at = file.sizeNow(); at < end; at += zeros.length) {
        file.writeNow(zeros, 0, Math.min(zeros.length, end - at), at)
      }
    } catch (error) {
      // The group may still fit into the zeros that are there.
      if (!(error instanceof SunwiseError && error.code === 'DISK_FULL')) throw error
    }
  }

  /**
   * Whether recovery might accept the open group although only part of it was written. Old bytes of
   * the file can equal the missing ones: a prepared file holds zeros, and values may end with
   * zeros. The file may also grow by zeros later. `image` is the segment up to the group's end.
   */
  #mayStand(file: DiskFile, image: Uint8Array): boolean {
    try {
      const missing = image.subarray(file.sizeNow())
      return missing.length === 0 || (this.#options.preallocate && missing.every((byte) => byte === 0))
    } catch {
      return true
    }
  }

  /** Syncs everything written so far. Only one sync may run at a time: wait for `done`. */
  sync(done: Done): void {
    assert(!this.syncing, 'Only one sync may run at a time')
    if (this.#failure !== undefined) return done(this.#failure)
    if (this.#unsynced.length === 0) return done(undefined)
    this.syncing = true
    const files = this.#unsynced.splice(0)
    const last = files.at(-1)!
    const bytes = last === this.#active ? this.#groupStart : this.#previousBytes
    let left = files.length
    let failed: SunwiseError | undefined
    for (const segment of files) {
      segment.file!.sync((error) => {
        if (error !== undefined) failed = this.#fail(error)
        if (--left > 0) return
        this.syncing = false
        this.syncs++
        if (failed === undefined) {
          this.#syncedSequence = last.sequence
          this.#syncedBytes = bytes
        }
        done(failed)
      })
    }
  }

  /** Opens a segment if none is active. Its head is written with the next group. */
  begin(): void {
    if (this.#active === undefined) this.openSegment()
  }

  /** Prepares the next segment if one is needed and possible. Call once per iteration. */
  prepare(): void {
    const bytes = this.#aheadBytes
    if (bytes === this.#options.arena.segmentBytes && this.#spare !== undefined && this.#spare.bytes < bytes) {
      // The log is no longer small. Prepare the spare again, with its full size.
      this.#spare.file.close()
      this.#free.unshift(this.#spare.segment)
      this.#spare = undefined
    }
    if (this.isPreparing || this.#spare !== undefined || this.#failure !== undefined) return
    // The first segment ignores the memory budget: nothing can be retired before there is one.
    if (this.#free.length === 0 || (this.#active !== undefined && !this.#options.mayTakeSegment())) return
    if (this.spaceError !== undefined) return
    const segment = this.#takeFree()
    this.isPreparing = true
    this.#options.disk.create(`${this.#options.directory}/${segmentFileName(segment)}`, bytes, (error, file) => {
      this.isPreparing = false
      if (file !== undefined) {
        this.#spare = { segment, file, bytes }
        if (!this.#allocated.delete(segment)) this.isLowOnSpace = false
        return
      }
      this.#free.unshift(segment)
      if (error!.code === 'DISK_FULL') {
        this.spaceError = error
        this.spaceErrors++
        this.isLowOnSpace = true
      } else if (error!.code === 'OVERLOADED') this.spaceError = error
      else this.#fail(error!)
    })
  }

  /** Takes a free segment. Avoids the one whose retirement markers are still needed, if there is another. */
  #takeFree(): number {
    const retired = this.#retired
    const isNeeded = retired !== undefined && this.#syncedSequence <= retired.sequence
    // On a full disk, only segments whose files exist can be used.
    const isThere = (segment: number): boolean => !this.isLowOnSpace || this.#allocated.has(segment)
    const position = this.#free.findIndex((segment) => isThere(segment) && !(isNeeded && segment === retired.segment))
    return this.#free.splice(Math.max(0, position), 1)[0]!
  }

  /** Clears `spaceError`, so that `prepare` tries again. */
  retrySpace(): void {
    this.spaceError = undefined
  }

  /**
   * Retires the oldest segment. Its live data must already be durable elsewhere. Writes the first
   * retirement marker, syncs it, then the second. Then increments the segment's generation and
   * frees it. Segments are retired one at a time, in order, so that no old data outlives newer
   * data. DISK_FULL and OVERLOADED leave everything unchanged.
   */
  retireOldest(done: Done): void {
    const oldest = this.oldest
    assert(
      oldest !== undefined && !this.retiring,
      'Retirement requires a full segment and no other retirement in progress',
    )
    if (this.#failure !== undefined) return done(this.#failure)
    this.retiring = true
    if (this.isPinned) {
      this.#deferredRetirement = () => {
        this.retiring = false
        this.retireOldest(done)
      }
      return
    }
    const live = this.#live[0]!
    const end = (error: SunwiseError | undefined): void => {
      this.retiring = false
      done(error)
    }
    const marker = retirementMarker(live.sequence, this.syncedEnd, this.#options.seal)
    this.#writeMarker(live, marker, 0, (failed) => {
      if (failed !== undefined) return end(failed)
      this.#writeMarker(live, marker, secondMarkerOffset, (error) => {
        if (error !== undefined) return end(error)
        live.file!.close()
        this.#live.shift()
        this.#options.arena.invalidateSegment(live.segment)
        // A pin that began meanwhile copies this file: do not reuse it before `release`.
        if (this.isPinned) this.#freedWhilePinned.push(live.segment)
        else this.#free.unshift(live.segment)
        this.#allocated.add(live.segment)
        this.#retired = live
        end(undefined)
      })
    })
  }

  /**
   * Removes the file of one free segment, except those that were retired last. Recovery needs their
   * markers, and the next segments reuse them. A removed file that reappears after a crash is
   * harmless.
   */
  removeFreeFile(): void {
    if (!this.isLowOnSpace) this.#removeFreeFile(freeFilesKept)
  }

  /**
   * Like `removeFreeFile`, but keeps only the last file, also on a full disk, and removes those of
   * earlier process runs too. `segments` are all that have a file. Call it again while it returns true.
   */
  removeFreeFiles(segments: readonly number[]): boolean {
    const known = [...this.#allocated]
    const isOld = (each: number): boolean =>
      !this.#allocated.has(each) && each !== this.#retired?.segment && this.#free.includes(each)
    const old = segments.filter(isOld)
    this.#allocated.clear()
    for (const segment of [...old, ...known]) this.#allocated.add(segment)
    this.#removeFreeFile(1)
    return this.isRemoving || this.#allocated.size > 1
  }

  #removeFreeFile(kept: number): void {
    if (this.isRemoving || this.isPinned || this.#allocated.size <= kept) return
    const segment = this.#allocated.values().next().value!
    const position = this.#free.indexOf(segment)
    // The segment is not in the free list while its file is being prepared as the spare.
    if (position < 0) return
    this.#free.splice(position, 1)
    this.#allocated.delete(segment)
    this.isRemoving = true
    // After an error the file may stay, and is reused later.
    this.#options.disk.remove(`${this.#options.directory}/${segmentFileName(segment)}`, () => {
      this.isRemoving = false
      // Insert the segment after the free segments that have files, and before the never used ones.
      this.#free.splice(this.#free.findLastIndex((each) => this.#allocated.has(each)) + 1, 0, segment)
    })
  }

  /** Writes a retirement marker and syncs it. */
  #writeMarker(live: LiveSegment, marker: Uint8Array, offset: number, done: Done): void {
    try {
      live.file ??= this.#options.disk.openNow(`${this.#options.directory}/${segmentFileName(live.segment)}`)
      live.file.writeNow(marker, 0, retirementMarkerBytes, offset)
    } catch (error) {
      return done(this.#onWriteError(error))
    }
    live.file.sync((error) => done(error === undefined ? undefined : this.#fail(error)))
  }

  /**
   * Stops retiring segments until `release`. A retirement in progress finishes, but its segment is
   * not reused until then.
   */
  pin(): void {
    this.isPinned = true
  }

  release(): void {
    this.isPinned = false
    this.#free.unshift(...this.#freedWhilePinned.splice(0))
    const retire = this.#deferredRetirement
    this.#deferredRetirement = undefined
    retire?.()
  }

  /** Whether a retirement is waiting for the end of a pin. */
  get isRetirementDeferred(): boolean {
    return this.#deferredRetirement !== undefined
  }

  /** Bytes written to the live segments. */
  get liveBytes(): number {
    return this.written.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** Live segments, oldest first, with the number of bytes written to each. */
  get written(): readonly { readonly segment: number; readonly bytes: number }[] {
    return this.#live.map((live) => ({
      segment: live.segment,
      bytes: live === this.#active ? this.#groupStart : live.bytes,
    }))
  }

  /** Closes all files. No operation may be pending. */
  close(): void {
    for (const segment of this.#live) segment.file?.close()
    this.#spare?.file.close()
    this.#spare = undefined
    this.#failure ??= new SunwiseError('CLOSED', 'Cannot write to the commit log: it is closed')
  }

  /** Closes the active segment and opens the spare. Returns false if there is no spare. */
  openSegment(): boolean {
    if (this.#spare === undefined) return false
    const { arena } = this.#options
    if (this.#active !== undefined) {
      this.write()
      if (this.#syncedSequence === 0 && this.#live.length === 1) this.#syncFirstSegment()
      this.#previousSequence = this.#active.sequence
      this.#previousBytes = this.#groupStart
      this.#active.bytes = this.#groupStart
    }
    const { segment, file, bytes } = this.#spare
    this.#spare = undefined
    const sequence = ++this.#sequenceMax
    this.#active = { segment, sequence, bytes: 0, file }
    this.#live.push(this.#active)
    this.#touched.add(segment)
    this.#groupNumber = 0
    this.#groupStart = 0
    this.#filledBytes = bytes
    const head = this.#options.segmentHead(this.#previousSequence, this.#previousBytes, this.#live[0]!.sequence)
    assert(head.length + groupHeaderBytes + 4096 < arena.segmentBytes, 'A segment head must leave space for records')
    arena.u8[arena.slabOfSegment(segment)]!.set(head, arena.startOfSegment(segment) + groupHeaderBytes)
    this.#headEnd = groupHeaderBytes + head.length
    this.#groupEnd = this.#headEnd
    return true
  }

  /**
   * Syncs the first segment of a new log, in the rare case that it fills before the first sync.
   * Recovery cannot always tell a lost first segment from a retired one.
   */
  #syncFirstSegment(): void {
    try {
      this.#active!.file!.syncNow()
    } catch (error) {
      throw this.#fail(error)
    }
  }

  #onWriteError(error: unknown): SunwiseError {
    if (error instanceof SunwiseError && error.code === 'DISK_FULL') {
      this.spaceError = new SunwiseError('DISK_FULL', error.message, { outcome: 'none', cause: error })
      this.spaceErrors++
      return this.spaceError
    }
    // Only opening a file fails with OVERLOADED, so nothing was written.
    if (error instanceof SunwiseError && error.code === 'OVERLOADED') return error
    return this.#fail(error)
  }

  #fail(error: unknown): SunwiseError {
    this.#failure ??=
      error instanceof SunwiseError
        ? error
        : new SunwiseError('DISK_FAILED', `Cannot write the commit log in "${this.#options.directory}"`, {
            cause: error,
          })
    return this.#failure
  }
}
