/**
 * The frames of the kinds `request` and `cancel` (request-link.ts). The latter has no message.
 *
 *    0 u8 FrameKind   4 u32 id   8 u32 messageBytes
 *   12 i32 low bits of the send time in ms, on the sender's monotonic clock
 *   16 the request (request-codec.ts). Its response frame has the response or the error
 */

import { pad4 } from '../base/bytes.ts'
import type { FrameTarget } from '../env.ts'
import { decodeMessage } from './request-codec.ts'

const headBytes = 16

export const linkFrameBytes = (message: Uint8Array): number => pad4(headBytes + message.length)
export const linkSendTime = (i32: Int32Array, start: number): number => i32[(start >> 2) + 3]!

export function decodeLinkMessage(u8: Uint8Array, i32: Int32Array, start: number): unknown {
  return decodeMessage(u8, start + headBytes, start + headBytes + i32[(start >> 2) + 2]!)
}

export function writeLinkFrame(
  { u8, i32, start }: FrameTarget,
  kind: number,
  id: number,
  message: Uint8Array,
  nowMs: number,
): void {
  i32[start >> 2] = kind
  i32[(start >> 2) + 1] = id
  i32[(start >> 2) + 2] = message.length
  i32[(start >> 2) + 3] = nowMs
  u8.set(message, start + headBytes)
}
