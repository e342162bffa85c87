/**
 * Messages of the rollback check (rollback-check.ts). Little-endian, version 2:
 *
 *   u8 version   u8 type   then by type:
 *     1 ask        u32 question   u32 actorLow   u32 actorHigh
 *     2 tell       u32 question   { u16 partition   u64 counter }
 *                  the highest counter of that actor in each partition, without counters of 0
 *     3 announce   u32 run   u32 generation, 0 if none is stored yet
 *                  u8 1: the sender has checked what the receiver had seen of it
 *     4 seen       u32 run of the announcement   u32 run   u32 generation   u64 position
 *                  what the sender has seen of the receiver; all 0 for nothing
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import type { ActorId } from '../../storage/log/log-control.ts'
import { type RunProgress, readRunProgress, writeRunProgress } from './run-history.ts'

export type Counters = readonly (readonly [partition: number, counter: number])[]

export type Announcement = { readonly run: number; readonly generation: number; readonly isChecked: boolean }

export type RollbackMessage =
  | { readonly type: 'ask'; readonly question: number; readonly actor: ActorId }
  | { readonly type: 'tell'; readonly question: number; readonly counters: Counters }
  | ({ readonly type: 'announce' } & Announcement)
  | { readonly type: 'seen'; readonly run: number; readonly progress: RunProgress }

const version = 2
const types = ['ask', 'tell', 'announce', 'seen'] as const

export function encodeRollbackMessage(message: RollbackMessage): Uint8Array {
  const writer = new ByteWriter(32)
  writer.u8(version)
  writer.u8(1 + types.indexOf(message.type))
  writer.u32('question' in message ? message.question : message.run)
  switch (message.type) {
    case 'ask':
      writer.u32(message.actor.low)
      writer.u32(message.actor.high)
      break
    case 'tell':
      for (const [partition, counter] of message.counters) {
        writer.u16(partition)
        writer.u64(counter)
      }
      break
    case 'announce':
      writer.u32(message.generation)
      writer.u8(message.isChecked ? 1 : 0)
      break
    case 'seen':
      writeRunProgress(writer, message.progress)
  }
  return writer.toBytes()
}

/** Returns the message, or undefined for malformed bytes. */
export function decodeRollbackMessage(bytes: Uint8Array): RollbackMessage | undefined {
  const reader = new ByteReader(bytes)
  const type = reader.u8() === version ? types[reader.u8() - 1] : undefined
  const message = type && readMessage(reader, type)
  return reader.failed || reader.remaining > 0 ? undefined : message
}

function readMessage(reader: ByteReader, type: RollbackMessage['type']): RollbackMessage {
  const first = reader.u32()
  if (type === 'ask') return { type, question: first, actor: { low: reader.u32(), high: reader.u32() } }
  if (type === 'announce') return { type, run: first, generation: reader.u32(), isChecked: reader.u8() === 1 }
  if (type === 'seen') return { type, run: first, progress: readRunProgress(reader) }
  const counters: [number, number][] = []
  while (!reader.failed && reader.remaining > 0) counters.push([reader.u16(), reader.u64()])
  return { type, question: first, counters }
}
