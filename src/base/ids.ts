/**
 * Branded number types, so that the compiler catches a thread id passed as a bucket id.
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
