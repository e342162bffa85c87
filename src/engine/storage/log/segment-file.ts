/**
 * One file of the commit log, as recovery finds it. This class says what the bytes show, and
 * log-recovery.ts decides what that means for the log. log-group.ts has the format.
 *
 * Files are reused without being cleared, so one file can show several sequences. Say it held
 * segment 4, which was retired, and a power cut tore the first write of segment 9. The file then
 * has no `head`, and its `claimedSequence` is 9. Its `sequenceSeen` and `secondMarkerSequence` may
 * still be 4.
 */
import { otherFormat, SunwiseError } from '../../../base/errors.ts'
import type { Disk, DiskFile } from '../../../env.ts'
import type { Arena } from '../memory/arena.ts'
import { recordHeaderBytes } from '../record.ts'
import { segmentFileName } from './commit-log.ts'
import {
  ControlKind,
  controlKind,
  decodeSegmentHead,
  isControl,
  payloadReader,
  type SegmentHead,
} from './log-control.ts'
import {
  claimedSequence,
  endsInMarker,
  groupBytes,
  groupHeaderBytes,
  groupMagic,
  groupNumber,
  groupSequence,
  groupSynced,
  isGroup,
  isRepairableFirstGroup,
  type LogPosition,
  type LogSeal,
  logFormatVersion,
  magicAt,
  retiredMagic,
  retiredSequence,
  retiredSynced,
  retirementMarkerBytes,
  secondMarkerOffset,
} from './log-group.ts'

export type SegmentFileOptions = {
  readonly disk: Disk
  readonly directory: string
  readonly arena: Arena
  readonly seal: LogSeal
}

export class SegmentFile {
  readonly #options: SegmentFileOptions
  readonly #onSynced: (position: LogPosition) => void
  /** The number of the arena segment, which is also the name of the file. */
  readonly segment: number
  readonly path: string
  readonly file: DiskFile
  /** The file's content is in these views of the arena, from byte `start` on. */
  readonly u8: Uint8Array
  readonly i32: Int32Array
  readonly start: number
  bytes = 0
  /** Sequence of the first group if it is valid, otherwise -1. Salvage may set it. */
  sequence = -1
  head: SegmentHead | undefined
  /** Length of the log in this file. Recovery sets it. */
  logBytes = 0
  /** Highest sequence found anywhere in the file. */
  sequenceSeen = 0
  /** Sequence of the file's retirement marker, or -1. */
  markerSequence = -1
  /** Sequence of the file's second retirement marker, or -1. */
  secondMarkerSequence = -1
  /**
   * Sequence in the file's first header, whether or not the checksum is right. -1 if there is no
   * header. Infinite if the header contains the rest of a marker: a newer segment began here.
   */
  claimedSequence = -1
  /** Whether the file starts with a torn marker or a torn group. */
  isTorn = false

  /**
   * Opens the file, which the caller must close. `onSynced` gets the synced position of each valid
   * header and marker that `load` or `scan` finds.
   *
   * @throws LOG_CORRUPT, DISK_FAILED
   */
  constructor(options: SegmentFileOptions, segment: number, onSynced: (position: LogPosition) => void) {
    const { disk, directory, arena } = options
    const path = `${directory}/${segmentFileName(segment)}`
    if (segment >= arena.segments) {
      const message = `Cannot recover the commit log: "${path}" is not a valid segment name (numbers go up to ${arena.segments - 1}); move it away`
      throw new SunwiseError('LOG_CORRUPT', message, { extra: { path } })
    }
    const slab = arena.slabOfSegment(segment)
    this.#options = options
    this.#onSynced = onSynced
    this.segment = segment
    this.path = path
    this.start = arena.startOfSegment(segment)
    this.u8 = arena.u8[slab]!
    this.i32 = arena.i32[slab]!
    this.file = disk.openNow(path)
  }

  /** Reads the file into the arena, and examines its start. @throws DISK_FAILED, or the error of `otherFormat` */
  load(): void {
    const { arena, seal } = this.#options
    const { file, u8, i32, start } = this
    const wanted = Math.min(file.sizeNow(), arena.segmentBytes)
    const read = wanted === 0 ? 0 : file.readNow(u8, start, start + wanted, 0)
    const bytes = read - (read & 3)
    this.bytes = bytes
    if (bytes < groupHeaderBytes) return
    // If the first group is damaged, this marker may show that an earlier segment of the file was
    // retired. Otherwise these bytes are data.
    const hasSecondMarker = bytes >= secondMarkerOffset + retirementMarkerBytes
    this.secondMarkerSequence = hasSecondMarker ? retiredSequence(u8, i32, start + secondMarkerOffset, seal) : -1
    const markerSequence = retiredSequence(u8, i32, start, seal)
    if (markerSequence >= 0) {
      this.#onSynced(retiredSynced(i32, start))
      this.sequenceSeen = markerSequence
      this.markerSequence = markerSequence
      return
    }
    if (magicAt(i32, start) === retiredMagic) {
      // A torn marker. The group header that it overwrote has the same sequence in the same
      // place.
      this.scan(0)
      this.markerSequence = groupSequence(i32, start)
      this.isTorn = true
      return
    }
    if (magicAt(i32, start) === groupMagic) {
      this.claimedSequence = endsInMarker(i32, start) ? Number.POSITIVE_INFINITY : claimedSequence(i32, start)
    }
    this.#readHead()
    this.isTorn = this.claimedSequence >= 0 && this.head === undefined
  }

  /** Decodes the head in the first group. Without a valid head, scans the file for other groups. */
  #readHead(): void {
    const { u8, i32, start } = this
    const { seal, arena } = this.#options
    const end = start + this.bytes
    if (isGroup(u8, i32, start, end, seal) && groupNumber(i32, start) === 0) {
      const at = start + groupHeaderBytes
      if (at + recordHeaderBytes <= end && isControl(u8, at) && controlKind(u8, at) === ControlKind.segmentHead) {
        const head = decodeSegmentHead(payloadReader(u8, i32, at))
        if (head !== undefined && head.formatVersion !== logFormatVersion) {
          throw otherFormat(`the log file "${this.path}"`, head.formatVersion, logFormatVersion)
        }
        if (head !== undefined && head.segmentBytes === arena.segmentBytes) {
          this.head = head
          this.sequence = groupSequence(i32, start)
          return
        }
      }
    }
    this.scan(0)
  }

  /**
   * Reports the synced positions of all valid groups from byte `from` on, and raises
   * `sequenceSeen`. In a file whose `sequence` is unknown, the groups of any segment count.
   */
  scan(from: number): void {
    const { i32, start } = this
    for (let at = from; ; ) {
      at = this.nextGroup(at)
      if (at < 0) return
      this.sequenceSeen = Math.max(this.sequenceSeen, groupSequence(i32, start + at))
      this.#onSynced(groupSynced(i32, start + at))
      at += groupBytes(i32, start + at)
    }
  }

  /** Returns the offset of the first valid group at or after `from`, or -1. Groups count as in `scan`. */
  nextGroup(from: number): number {
    const { u8, i32, start, bytes, sequence } = this
    const { seal } = this.#options
    const end = start + bytes
    for (let at = start + from; at + groupHeaderBytes <= end; at += 4) {
      if (magicAt(i32, at) !== groupMagic || !isGroup(u8, i32, at, end, seal)) continue
      if (sequence < 0 || groupSequence(i32, at) === sequence) return at - start
    }
    return -1
  }

  /**
   * Returns how many bytes a torn tail loses: the groups of this segment after `from`. A torn group
   * counts with the length in its header.
   */
  usedBytesFrom(from: number): number {
    const { i32, start } = this
    const isOwn = (at: number): boolean => magicAt(i32, at) === groupMagic && groupSequence(i32, at) === this.sequence
    let end = from
    if (from + groupHeaderBytes <= this.bytes && isOwn(start + from)) {
      end = Math.min(this.bytes, from + Math.max(groupHeaderBytes, groupBytes(i32, start + from)))
    }
    for (let at = this.nextGroup(from); at >= 0; ) {
      end = Math.max(end, at + groupBytes(i32, start + at))
      at = this.nextGroup(at + groupBytes(i32, start + at))
    }
    return end - from
  }

  /**
   * Whether the first group is intact except for its sequence or number. If so, that field is
   * damaged, and no newer segment began here.
   */
  startsWithGroupOf(sequence: number): boolean {
    const { u8, i32, start, bytes } = this
    return isRepairableFirstGroup(u8, i32, start, start + bytes, this.#options.seal, sequence)
  }
}
