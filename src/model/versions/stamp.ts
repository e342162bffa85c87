/**
 * The stamp of a write: when its node received it, and an id. Stamps order the writes that have no
 * context (version-set.ts). The id also tells that two versions come from the same write.
 *
 * A sole replica orders writes itself. It gives a value that was written without a context a stamp
 * with `noId`, only to tell its time.
 *
 * Formats store a stamp as u64 timeUs, u64 id. A simple record has a shorter form for `noId`.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts'

export type Stamp = {
  /** Microseconds since 1970. Read the stamp of a strong record through ballot.ts instead. */
  readonly timeUs: number
  /** Identifies the write: a random number below 2^53. */
  readonly id: number
}

export const stampBytes = 16

/** In the stamp of a version that is not blind, this id identifies no write. */
export const noId = 0

/** Returns 53 of 64 random bits as an id. */
export function idOfHash({ low, high }: { readonly low: number; readonly high: number }): number {
  return (high >>> 11) * 0x1_0000_0000 + low
}

/** Negative if `a` is earlier than `b`. A missing stamp is earlier than all others. */
export function compareStamps(a: Stamp | undefined, b: Stamp | undefined): number {
  if (a === undefined || b === undefined) return Number(a !== undefined) - Number(b !== undefined)
  return a.timeUs - b.timeUs || a.id - b.id
}

/** Returns the later stamp, or `a` itself if they are equal. */
export function laterStamp(a: Stamp | undefined, b: Stamp | undefined): Stamp | undefined {
  return compareStamps(a, b) >= 0 ? a : b
}

/** Returns the latest stamp that is earlier than the given one, if there is any. */
export function stampBefore({ timeUs, id }: Stamp): Stamp | undefined {
  if (id > 0) return { timeUs, id: id - 1 }
  return timeUs > 0 ? { timeUs: timeUs - 1, id: Number.MAX_SAFE_INTEGER } : undefined
}

export function writeStamp(writer: ByteWriter, { timeUs, id }: Stamp): void {
  writer.u64(timeUs)
  writer.u64(id)
}

export function readStamp(reader: ByteReader): Stamp {
  return { timeUs: reader.u64(), id: reader.u64() }
}
