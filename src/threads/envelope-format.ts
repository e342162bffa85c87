/**
 * Encodes the **envelope** of a broadcast or of its response (thread-broadcasts.ts).
 * An envelope is the same in a ring buffer and on the network:
 *
 *   0 u8 FrameKind.broadcast or Channel.broadcast   1 u8 type   2 u32 id   6 u32 number of parts
 *   10 { u32 bytes, part }
 *
 * The first part of a message is its kind, as one byte.
 */
import { ByteReader, copyBytes, putU32 } from '../base/bytes.ts'
import { pooledBytes } from '../base/memory/byte-pool.ts'
import { Channel } from '../cluster/replica/peer-network.ts'
import { ThreadLimits } from '../config.ts'
import type { Parts } from '../server/broadcasts.ts'

/** `deliver` is for one thread, `spread` for all threads of a member, `relay` for all other members. */
export const EnvelopeType = { deliver: 1, spread: 2, relay: 3, response: 4, responseTooLarge: 5 } as const
export type BroadcastEnvelope = { readonly type: number; readonly id: number; readonly parts: Parts }

export const emptyEnvelopeBytes = 10

export const topicOf = (message: Parts): number => message[0]?.[0] ?? -1

/** Returns the size of an envelope with these parts. */
export function envelopeBytes(parts: Parts): number {
  let bytes = emptyEnvelopeBytes
  for (const part of parts) bytes += 4 + part.length
  return bytes
}

export function peerMessageOf(envelope: BroadcastEnvelope): Uint8Array {
  const message = pooledBytes(envelopeBytes(envelope.parts))
  writeEnvelope(message, 0, Channel.broadcast, envelope)
  return message
}

export function writeEnvelope(
  u8: Uint8Array,
  start: number,
  firstByte: number,
  { type, id, parts }: BroadcastEnvelope,
): void {
  u8[start] = firstByte
  u8[start + 1] = type
  putU32(u8, start + 2, id)
  putU32(u8, start + 6, parts.length)
  let at = start + emptyEnvelopeBytes
  for (const part of parts) {
    putU32(u8, at, part.length)
    copyBytes(part, 0, u8, at + 4, part.length)
    at += 4 + part.length
  }
}

/** Returns undefined for a malformed envelope. Its parts are views of the input. */
export function readEnvelope(reader: ByteReader): BroadcastEnvelope | undefined {
  if (reader.remaining > ThreadLimits.broadcastBytesMax) return undefined
  const type = reader.u8()
  const id = reader.u32()
  const parts: Uint8Array[] = []
  for (let count = reader.u32(); count > 0 && !reader.failed; count--) parts.push(reader.view())
  return reader.failed || type < EnvelopeType.deliver || type > EnvelopeType.responseTooLarge
    ? undefined
    : { type, id, parts }
}

/** Returns the input of `readEnvelope`. */
export const envelopeReader = (u8: Uint8Array, start: number, end: number): ByteReader =>
  new ByteReader(u8, start + 1, end)
