/** The rules by which a replica refuses an edit for its type, its totals or its size (editor.ts). */
import { BucketLimits } from '../../../config.ts'
import type { Edit, FieldEdit } from './edit.ts'
import type { MergingType, PackedSummary } from './state.ts'

/** Totals stay below this, so that the sum of all sites still fits into 64 bits. */
const totalMax = 2n ** 59n
const safeMax = BigInt(Number.MAX_SAFE_INTEGER)
/** What a field counts besides its name and its value. A counter has no other size. */
const fieldBytes = 16

const magnitudeOf = (total: bigint): bigint => (total < 0n ? -total : total)

/** Returns what a field counts towards the size of its key. A `bigint` is the total of a counter. */
export function sizeOfField(key: string, value: Pick<FieldEdit, 'value'> | bigint | undefined): number {
  if (value === undefined) return 0
  // The first character of `key` is the type, and not a part of the name.
  return fieldBytes + key.length - 1 + (typeof value === 'bigint' ? 0 : value.value!.length)
}

/** Returns the sum of `sizeOfField` for the packed fields of a state. */
export const sizeOfPacked = (packed: PackedSummary | undefined): number =>
  packed === undefined ? 0 : fieldBytes * packed.count + packed.textBytes

/**
 * Whether an edit does not fit a key of `keyType`, which is undefined if the key has no value. A
 * put, a delete and a touch fit any key. An edit without a type fits a hash and a set.
 */
export function hasWrongType({ type, clears, fields }: Edit, keyType: MergingType | undefined): boolean {
  if (clears || fields.size === 0 || keyType === undefined) return false
  return type === undefined ? keyType === 'string' : type !== keyType
}

/**
 * Whether adding `amount` to the total `base` exceeds the limit. Concurrent increments may have
 * taken a total beyond `totalMax`. It may then still move towards 0, unless the client
 * `needsSafeTotals`, which are exact as JavaScript numbers.
 */
export function overflows(base: bigint, amount: bigint, needsSafeTotals: boolean): boolean {
  const total = base + amount
  const magnitude = magnitudeOf(total)
  if (needsSafeTotals) return magnitude > safeMax
  const isReturning = magnitude <= magnitudeOf(base) && base * total > 0n
  return magnitude > totalMax && !isReturning
}

/**
 * Whether an edit makes a key too large, if it takes it from `oldBytes` to `bytes`. Merges may have
 * taken a key beyond the limit, so an edit that does not enlarge it is allowed. A put has its
 * own limit, so that a backup can restore such a key. `valueBytesMax` is the bucket's limit.
 */
export function growsTooLarge({ clears }: Edit, oldBytes: number, bytes: number, valueBytesMax: number): boolean {
  const bytesMax = clears ? BucketLimits.mergingPutBytesMax + fieldBytes : BucketLimits.mergingValueBytesMax
  return bytes > oldBytes && bytes > Math.min(bytesMax, valueBytesMax + fieldBytes)
}
