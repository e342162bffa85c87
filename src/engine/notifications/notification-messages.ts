/**
 * Encodes the messages between a subscriber (subscriber.ts) and a publisher (publisher.ts). They
 * are the same in a ring buffer and between nodes. Numbers are little-endian. Both types have one
 * layout:
 *
 *     0 u8 version   1 u8 type   2 u32 session   6 u32 sequence   10 u32 number   14 u32 items
 *     item:  u8 ItemKind   u32 id of the topic   u32 bucket   u16 bytes of the key   the key
 *
 *   subscribe      `sequence` counts the subscriber's messages from 0, which starts the session.
 *                  The items add and remove topics. Each message renews the session, and gets a
 *                  notification in response.
 *   notification   `number` counts the publisher's messages from 1. The number 0 means that the
 *                  publisher does not know the session, or has missed one of its messages.
 *                  `sequence` is that of the latest subscribe message that it has applied.
 *
 * In a ring buffer, a message follows `0 u8 FrameKind   4 u32 bytes of the message`.
 */
import { ByteReader, ByteWriter, keyText, pad4, putU32, u32At } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import type { FrameTarget } from '../../env.ts'

const version = 1
const types = ['subscribe', 'notification'] as const
const itemHeadBytes = 11
const frameHeadBytes = 8

/** A message is sent once its items have this size. */
export const messageBytesFull = 32 * 1024

/** The first three are for a subscribe message, the others for a notification. */
export const ItemKind = { key: 1, prefix: 2, remove: 3, changed: 4, reset: 5 } as const

/** Fields that a kind does not need are 0 or empty. */
export type NotificationItem = {
  readonly kind: number
  readonly id: number
  readonly bucketId: number
  readonly key: string
}

export type NotificationMessage = {
  readonly type: (typeof types)[number]
  readonly session: number
  readonly sequence: number
  readonly number: number
  readonly items: readonly NotificationItem[]
}

export const sizeOfItem = ({ key }: NotificationItem): number => itemHeadBytes + key.length

export function encodeNotificationMessage({ type, session, sequence, number, items }: NotificationMessage): Uint8Array {
  const writer = new ByteWriter()
  writer.u8(version)
  writer.u8(types.indexOf(type))
  for (const word of [session, sequence, number, items.length]) writer.u32(word)
  for (const { kind, id, bucketId, key } of items) {
    writer.u8(kind)
    writer.u32(id)
    writer.u32(bucketId)
    writer.u16(key.length)
    writer.rawText(key)
  }
  return writer.written
}

/** Returns undefined for a message that is malformed, or has another version. */
export function decodeNotificationMessage(bytes: Uint8Array): NotificationMessage | undefined {
  const reader = new ByteReader(bytes)
  const type = reader.u8() === version ? types[reader.u8()] : undefined
  const head = { session: reader.u32(), sequence: reader.u32(), number: reader.u32() }
  const items: NotificationItem[] = []
  for (let count = reader.u32(); count > 0 && !reader.failed; count--) {
    const item = {
      kind: reader.u8(),
      id: reader.u32(),
      bucketId: reader.u32(),
      key: keyText(reader.view(reader.u16())),
    }
    if (item.key.length > Limits.keyBytesMax) return undefined
    items.push(item)
  }
  return type === undefined || reader.failed || reader.remaining > 0 ? undefined : { type, ...head, items }
}

/** Returns the size of the frame for a message. */
export const frameBytesOf = (message: Uint8Array): number => pad4(frameHeadBytes + message.length)

export function writeNotificationFrame({ u8, start }: FrameTarget, kind: number, message: Uint8Array): void {
  putU32(u8, start, kind)
  putU32(u8, start + 4, message.length)
  u8.set(message, start + frameHeadBytes)
}

export function messageInFrame(u8: Uint8Array, start: number): NotificationMessage | undefined {
  const from = start + frameHeadBytes
  return decodeNotificationMessage(u8.subarray(from, from + u32At(u8, start + 4)))
}
