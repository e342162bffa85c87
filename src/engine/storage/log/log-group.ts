/**
 * The log group: what one commit writes. A segment is a file of consecutive groups, starting at
 * offset 0. It equals its arena segment byte for byte. Numbers are little-endian and
 * aligned to 4 bytes.
 *
 *      0 u32 magic             0x31475753, "SWG1"
 *      4 u32 crc               CRC-32 of the group from offset 8 to its end,
 *                              xor the low word of the log's secret
 *      8 u32 sequence          of the segment; higher than all earlier ones, never reused
 *     12 u32 groupNumber       0, 1, 2 ... within the segment
 *     16 u32 groupBytes        including this header, a multiple of 4
 *     20 u32 syncedSequence    when this header was written, the log was on stable storage up to
 *     24 u32 syncedBytes       byte syncedBytes of segment syncedSequence
 *     28 u32 secret            the high word of the log's secret
 *     32 records
 *
 * The first group of a segment starts with control records (log-control.ts). When the data of a
 * segment is no longer needed, a retirement marker is written over its first group. Once that
 * marker is on stable storage, a second one is written at offset 512:
 *
 *      0 u32 magic             0x31525753, "SWR1"
 *      4 u32 crc               of bytes 8 to 23, xor as above
 *      8 u32 sequence          of the segment
 *     12 u32 magic             repeated
 *     16 u32 syncedSequence    what replaced its records is on stable storage,
 *     20 u32 syncedBytes       before byte syncedBytes of segment syncedSequence
 *
 * The first marker retires the segment even if it is torn, since it is only written when nothing in
 * the segment is needed. The file is then reused, and a power cut may tear the first group of the
 * next segment. Recovery must still see that the old segment was retired:
 * - If the write ended within the second magic or before it, part of the magic remains in the place
 *   of groupNumber, which is 0 in a first group.
 * - If it ended later, the header names the newer segment, or the marker at offset 512 is intact,
 *   since it is in another sector.
 *
 * **The secret** is random for each data directory, and stored in its catalog. Files are reused
 * without being cleared. When recovery looks for groups after the end of the log, it may read old
 * values. Without the secret, a client could store values that contain forged groups.
 *
 * Damage before the greatest synced position in any valid header or marker is corruption. After
 * that position, the log ends at the first bad group, even if valid groups follow, because the
 * kernel writes unsynced pages in any order.
 */
import type { Crc32 } from '../../../env.ts'

/** A position in the log: byte `bytes` of the segment with this sequence. */
export type LogPosition = { readonly sequence: number; readonly bytes: number }

export const isBefore = (a: LogPosition, b: LogPosition): boolean =>
  a.sequence < b.sequence || (a.sequence === b.sequence && a.bytes < b.bytes)

/** Two 32-bit words that clients must not learn. */
export type LogSecret = { readonly low: number; readonly high: number }

/** Seals the groups and markers of one log, and identifies them later. */
export type LogSeal = LogSecret & { readonly crc32: Crc32 }

/** Version of the format of records, groups and control records. Stored in every segment head. */
export const logFormatVersion = 7
export const groupMagic = 0x31475753
export const retiredMagic = 0x31525753
/** Returns the word that tells a group from a retirement marker. */
export const magicAt = (i32: Int32Array, start: number): number => i32[start >>> 2]!
export const groupHeaderBytes = 32
export const retirementMarkerBytes = 24
/** Offset of the second retirement marker. */
export const secondMarkerOffset = 512

/** Writes the header of a group whose records are already in place. `start` is its first byte. */
export function sealGroup(
  u8: Uint8Array,
  i32: Int32Array,
  start: number,
  groupBytes: number,
  sequence: number,
  groupNumber: number,
  syncedSequence: number,
  syncedBytes: number,
  seal: LogSeal,
): void {
  const word = start >>> 2
  i32[word] = groupMagic
  i32[word + 2] = sequence
  i32[word + 3] = groupNumber
  i32[word + 4] = groupBytes
  i32[word + 5] = syncedSequence
  i32[word + 6] = syncedBytes
  i32[word + 7] = seal.high
  i32[word + 1] = seal.crc32(u8, start + 8, start + groupBytes) ^ seal.low
}

/** Whether a complete, undamaged group starts at `start`. `end` limits its length. The bytes may be untrusted. */
export function isGroup(u8: Uint8Array, i32: Int32Array, start: number, end: number, seal: LogSeal): boolean {
  if (start + groupHeaderBytes > end) return false
  const word = start >>> 2
  if (i32[word] !== groupMagic || i32[word + 7] !== (seal.high | 0)) return false
  const groupBytes = i32[word + 4]! >>> 0
  if (groupBytes < groupHeaderBytes || (groupBytes & 3) !== 0 || groupBytes > end - start) return false
  return i32[word + 1] === ((seal.crc32(u8, start + 8, start + groupBytes) ^ seal.low) | 0)
}

/**
 * Returns the sequences in all group headers among `words`, whether or not their groups are
 * complete. It finds them by the secret, because a group that lost only its magic still has a valid
 * checksum.
 */
export function headerSequences(words: Int32Array, seal: LogSeal): Set<number> {
  const sequences = new Set<number>()
  const secret = seal.high | 0
  for (let word = words.indexOf(secret, 7); word >= 0; word = words.indexOf(secret, word + 1)) {
    sequences.add(groupSequence(words, (word - 7) * 4))
  }
  return sequences
}

/**
 * Clears the length of the torn group at `start`. It can then never become valid, but still shows
 * which segment began here. The sequence is repeated in the place of syncedSequence, because the
 * next header in this file may be torn in the middle of its own sequence.
 */
export function cancelGroup(i32: Int32Array, start: number): void {
  const sequence = claimedSequence(i32, start)
  const word = start >>> 2
  i32[word + 2] = sequence
  i32[word + 4] = 0
  i32[word + 5] = sequence
}

/** Returns the sequence in a header that may be torn or cancelled. */
export function claimedSequence(i32: Int32Array, start: number): number {
  const repeated = groupBytes(i32, start) === 0 ? groupSyncedSequence(i32, start) : 0
  return Math.max(groupSequence(i32, start), repeated)
}

export function groupSequence(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 2]! >>> 0
}

export function groupNumber(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 3]! >>> 0
}

export function groupBytes(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 4]! >>> 0
}

/** Returns the log's synced position at the time the valid group at `start` was written. */
export function groupSynced(i32: Int32Array, start: number): LogPosition {
  return { sequence: groupSyncedSequence(i32, start), bytes: groupSyncedBytes(i32, start) }
}

export function groupSyncedSequence(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 5]! >>> 0
}

export function groupSyncedBytes(i32: Int32Array, start: number): number {
  return i32[(start >>> 2) + 6]! >>> 0
}

/**
 * Returns the retirement marker of a segment. The records that replaced its data lie before
 * `synced`, on stable storage.
 */
export function retirementMarker(sequence: number, synced: LogPosition, seal: LogSeal): Uint8Array {
  const marker = new Uint8Array(retirementMarkerBytes)
  const words = new Int32Array(marker.buffer)
  words[0] = retiredMagic
  words[2] = sequence
  words[3] = retiredMagic
  words[4] = synced.sequence
  words[5] = synced.bytes
  words[1] = seal.crc32(marker, 8, retirementMarkerBytes) ^ seal.low
  return marker
}

/** Returns the sequence of the retired segment whose file starts at `start`, or -1 without a valid marker. */
export function retiredSequence(u8: Uint8Array, i32: Int32Array, start: number, seal: LogSeal): number {
  const word = start >>> 2
  // The 32-bit checksum alone accepts some bytes that were never written as a marker, such as a
  // magic, eight 0xff bytes, and zeros.
  if (i32[word] !== retiredMagic || i32[word + 3] !== retiredMagic) return -1
  if (i32[word + 1] !== ((seal.crc32(u8, start + 8, start + retirementMarkerBytes) ^ seal.low) | 0)) return -1
  return i32[word + 2]! >>> 0
}

/** Returns the log's synced position at the time the valid marker at `start` was written. */
export function retiredSynced(i32: Int32Array, start: number): LogPosition {
  const word = start >>> 2
  return { sequence: i32[word + 4]! >>> 0, bytes: i32[word + 5]! >>> 0 }
}

/**
 * Whether the first group at `start`, whose checksum is wrong, still contains part of a marker. A
 * torn write leaves the marker's second magic, or its upper bytes, where the group number 0
 * belongs.
 */
export function endsInMarker(i32: Int32Array, start: number): boolean {
  const number = i32[(start >>> 2) + 3]!
  return [0, 8, 16, 24].some((bits) => number === (retiredMagic >>> bits) << bits)
}

/**
 * Whether the first group at `start` would be valid with this sequence, or with the group number 0.
 * It tries both in place, and restores the header.
 */
export function isRepairableFirstGroup(
  u8: Uint8Array,
  i32: Int32Array,
  start: number,
  end: number,
  seal: LogSeal,
  sequence: number,
): boolean {
  const word = start >>> 2
  const claimed = i32[word + 2]!
  const number = i32[word + 3]!
  const isCompleteWith = (assumedSequence: number, assumedNumber: number): boolean => {
    i32[word + 2] = assumedSequence
    i32[word + 3] = assumedNumber
    return isGroup(u8, i32, start, end, seal)
  }
  const isComplete = isCompleteWith(sequence, number) || isCompleteWith(claimed, 0)
  i32[word + 2] = claimed
  i32[word + 3] = number
  return isComplete
}
