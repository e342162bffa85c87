/**
 * A response that waits for publication (shard-responses.ts). It never leaves its shard's memory.
 *
 *     0 u64 the ordinal up to which staged records must be published   8 u32 thread
 *    12 u32 1 if the request has staged a record   16 response frame
 */

import { copyAligned, putTwoWords, twoWordsAt } from '../../base/bytes.ts'
import type { ResponseFrame } from '../frames/response-frame.ts'

const headBytes = 16

export const waitingBytesOf = (response: ResponseFrame): number => headBytes + response.bytes
export const waitingOrdinal = (i32: Int32Array, at: number): number => twoWordsAt(i32, at >>> 2)
export const waitingThread = (i32: Int32Array, at: number): number => i32[(at >>> 2) + 2]!
export const waitingHasStaged = (i32: Int32Array, at: number): boolean => i32[(at >>> 2) + 3] === 1
export const waitingFrameStart = (at: number): number => at + headBytes

export function setWaitingOrdinal(i32: Int32Array, at: number, ordinal: number): void {
  putTwoWords(i32, at >>> 2, ordinal)
}

/** Writes everything but the ordinal. */
export function writeWaiting(
  i32: Int32Array,
  at: number,
  thread: number,
  hasStaged: boolean,
  response: ResponseFrame,
): void {
  i32[(at >>> 2) + 2] = thread
  i32[(at >>> 2) + 3] = hasStaged ? 1 : 0
  copyAligned(response.i32, response.start, i32, at + headBytes, response.bytes)
}
