/**
 * Ids and times. Their number types are branded, so that the compiler catches a thread id passed as
 * a bucket id. The id of a node or a cluster is sixteen hexadecimal digits. Messages and files
 * store it as a little-endian u64.
 */
import { assert } from './assert.ts'

declare const brand: unique symbol
type Branded<Base, Name extends string> = Base & { readonly [brand]: Name }

/** A u32 that identifies a bucket in stored keys. It is never reused. */
export type BucketId = Branded<number, 'BucketId'>
/** Index of a thread that is connected by the ring buffers of a node. */
export type ThreadId = Branded<number, 'ThreadId'>
/** Milliseconds since 1970 on the wall clock. */
export type EpochMs = Branded<number, 'EpochMs'>
/** Milliseconds on the monotonic clock, from an arbitrary start. */
export type MonotonicMs = Branded<number, 'MonotonicMs'>

export function bucketIdOf(value: number): BucketId {
  assert(Number.isInteger(value) && value >= 0 && value <= 0xffffffff, 'A bucket id must be a u32')
  return value as BucketId
}

/** Represents a missing id. No node or cluster has it. */
export const noId = '0000000000000000'

export function idOf(low: number, high: number): string {
  return high.toString(16).padStart(8, '0') + low.toString(16).padStart(8, '0')
}
