/**
 * Branded number types, so that the compiler catches a slot passed as a bucket id. Each brand has
 * one constructor, which checks the range.
 */
import { assert } from './assert.ts'

declare const brand: unique symbol
type Branded<Base, Name extends string> = Base & { readonly [brand]: Name }

/** CRC16 of a key (or of its hash tag) modulo 16384. */
export type Slot = Branded<number, 'Slot'>
/** A u32 that identifies a bucket in stored keys. It is never reused. */
export type BucketId = Branded<number, 'BucketId'>
/** Index of a thread that is connected by the ring buffers of a node. */
export type ThreadId = Branded<number, 'ThreadId'>
/** Milliseconds since 1970 on the wall clock. */
export type EpochMs = Branded<number, 'EpochMs'>
/** Milliseconds on the monotonic clock, from an arbitrary start. */
export type MonotonicMs = Branded<number, 'MonotonicMs'>

export function slotOf(value: number): Slot {
  assert(Number.isInteger(value) && value >= 0 && value < 16384, 'A slot must be an integer from 0 to 16383')
  return value as Slot
}

export function bucketIdOf(value: number): BucketId {
  assert(Number.isInteger(value) && value >= 0 && value <= 0xffffffff, 'A bucket id must be a u32')
  return value as BucketId
}

export function threadIdOf(value: number): ThreadId {
  assert(Number.isInteger(value) && value >= 0 && value < 512, 'A thread must be an integer from 0 to 511')
  return value as ThreadId
}
