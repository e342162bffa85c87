/**
 * Messages between members. Each is followed by updates about members. Full state syncs (`pull`,
 * `state`) use the bulk priority, because the member list may be long. All others use the probe
 * priority. Numbers are little-endian.
 *
 *   0 u8 version (1)  1 u8 type  2 u64 sender  then by type:
 *     ping         u32 sequence  u64 target
 *     pingRequest  u32 sequence  u64 target  address of the target
 *     ack          u32 sequence
 *     nack         u32 sequence
 *     gossip       -
 *     pull         u64 digest of what the sender knows
 *     state        u8 1: a response is wanted; updates for all known members follow
 *   u16 count   count x update
 *
 *   update   u8 state  u64 member  u32 incarnation  u64 reporting member  address
 *   address  u8 length  bytes of UTF-8
 *
 * `ping` names its target, because the address may have passed to another node. The decoder takes
 * any bytes and never throws.
 */

import { assert } from '../../base/assert.ts'
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { readId, writeId } from '../../base/ids.ts'

export const membershipVersion = 1
export const memberStates = ['alive', 'suspect', 'dead', 'left'] as const
export type MemberState = (typeof memberStates)[number]

/** The state of a member, as another one reports it. */
export type MemberUpdate = {
  /** Sixteen lower-case hexadecimal digits. */
  readonly nodeId: string
  readonly state: MemberState
  readonly incarnation: number
  /** The reporting member. Only distinct ones count as confirmations of a suspicion. */
  readonly from: string
  readonly address: string
}

export type MembershipMessage = {
  readonly sender: string
  readonly updates: readonly MemberUpdate[]
} & (
  | { readonly type: 'ping'; readonly sequence: number; readonly target: string }
  | { readonly type: 'pingRequest'; readonly sequence: number; readonly target: string; readonly address: string }
  | { readonly type: 'ack' | 'nack'; readonly sequence: number }
  | { readonly type: 'gossip' }
  | { readonly type: 'pull'; readonly digest: string }
  | { readonly type: 'state'; readonly wantsResponse: boolean }
)

const types = ['ping', 'pingRequest', 'ack', 'nack', 'gossip', 'pull', 'state'] as const
const addressBytesMax = 255
const updatesMax = 0xffff

/** Returns the size of an update in a message. */
export function updateBytes({ address }: MemberUpdate): number {
  return 22 + new TextEncoder().encode(address).length
}

/** Maximum size of a message without its updates, in bytes. */
export const headBytesMax = 2 + 8 + 4 + 8 + 1 + addressBytesMax + 2

export function encodeMessage(message: MembershipMessage): Uint8Array {
  const writer = new ByteWriter(256)
  writer.u8(membershipVersion)
  writer.u8(types.indexOf(message.type))
  writeId(writer, message.sender)
  switch (message.type) {
    case 'ping':
      writer.u32(message.sequence)
      writeId(writer, message.target)
      break
    case 'pingRequest':
      writer.u32(message.sequence)
      writeId(writer, message.target)
      writeAddress(writer, message.address)
      break
    case 'ack':
    case 'nack':
      writer.u32(message.sequence)
      break
    case 'pull':
      writeId(writer, message.digest)
      break
    case 'state':
      writer.u8(message.wantsResponse ? 1 : 0)
      break
    default:
  }
  writer.u16(message.updates.length)
  for (const { state, nodeId, incarnation, from, address } of message.updates) {
    writer.u8(memberStates.indexOf(state))
    writeId(writer, nodeId)
    writer.u32(incarnation)
    writeId(writer, from)
    writeAddress(writer, address)
  }
  return writer.toBytes()
}

/** Returns the message, or undefined for malformed bytes. */
export function decodeMessage(bytes: Uint8Array): MembershipMessage | undefined {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== membershipVersion) return undefined
  const type = types[reader.u8()]
  if (type === undefined) return undefined
  const sender = readId(reader)
  const head = readHead(reader, type)
  if (head === undefined) return undefined
  const count = reader.u16()
  const updates: MemberUpdate[] = []
  for (let index = 0; index < count && !reader.failed; index++) {
    const state = memberStates[reader.u8()]
    if (state === undefined) return undefined
    const nodeId = readId(reader)
    const incarnation = reader.u32()
    const from = readId(reader)
    const address = readAddress(reader)
    if (address === undefined) return undefined
    updates.push({ nodeId, state, incarnation, from, address })
  }
  if (reader.failed || reader.remaining > 0 || count > updatesMax) return undefined
  return { ...head, sender, updates }
}

type Head = MembershipMessage extends infer Message
  ? Message extends MembershipMessage
    ? Omit<Message, 'sender' | 'updates'>
    : never
  : never

function readHead(reader: ByteReader, type: (typeof types)[number]): Head | undefined {
  switch (type) {
    case 'ping':
      return { type, sequence: reader.u32(), target: readId(reader) }
    case 'pingRequest': {
      const sequence = reader.u32()
      const target = readId(reader)
      const address = readAddress(reader)
      return address === undefined ? undefined : { type, sequence, target, address }
    }
    case 'ack':
    case 'nack':
      return { type, sequence: reader.u32() }
    case 'gossip':
      return { type }
    case 'pull':
      return { type, digest: readId(reader) }
    case 'state': {
      const flag = reader.u8()
      return flag > 1 ? undefined : { type, wantsResponse: flag === 1 }
    }
    default:
      return undefined
  }
}

function writeAddress(writer: ByteWriter, address: string): void {
  const bytes = new TextEncoder().encode(address)
  assert(bytes.length <= addressBytesMax, 'An address must fit its length field')
  writer.u8(bytes.length)
  writer.raw(bytes)
}

function readAddress(reader: ByteReader): string | undefined {
  const bytes = reader.raw(reader.u8())
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes)
  } catch {
    return undefined
  }
}
