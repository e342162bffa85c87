/**
 * Messages about the topology log. Numbers are little-endian.
 *
 *   0 u8 version (2)  1 u8 type  2 u64 cluster, 0 if unknown  10 u64 sender
 *   18 u64 the sender's acceptor id (topology-log.ts)  then by type:
 *     have      u32 epoch  u64 digest         what the sender has; 0 and 0 for nothing
 *     whole     value                         a topology
 *     delta     value                         what has changed since an earlier topology
 *     prepare   u32 epoch  ballot             here and below: the epoch that is being decided
 *     promised  u32 epoch  ballot  u8 1: the ballot and value accepted last follow, 0: none
 *     accept    u32 epoch  ballot  value
 *     accepted  u32 epoch  ballot
 *     refused   u32 epoch  ballot  ballot that was promised
 *
 *   ballot  u64 counter, below 2^48  u64 proposer
 *   value   u32 length  bytes of topology-bytes.ts
 *
 * The decoder takes any bytes and never throws. Each message has exactly one encoding.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { noId, readId, writeId } from '../../base/hex-id.ts'
import { Limits } from '../../config.ts'
import type { Accepted, Ballot, PaxosReply, PaxosRequest } from './paxos.ts'

export const topologyLogVersion = 2

/** The values of Paxos are encoded topologies. */
export type TopologyLogRequest = PaxosRequest<Uint8Array>
export type TopologyLogReply = PaxosReply<Uint8Array>

export type TopologyLogContent =
  | { readonly type: 'have'; readonly epoch: number; readonly digest: string }
  | { readonly type: 'whole' | 'delta'; readonly value: Uint8Array }
  | { readonly type: 'request'; readonly epoch: number; readonly request: TopologyLogRequest }
  | { readonly type: 'reply'; readonly epoch: number; readonly reply: TopologyLogReply }

export type TopologyLogMessage = TopologyLogContent & {
  readonly clusterId: string
  readonly sender: string
  readonly acceptor: string
}

const types = ['have', 'whole', 'delta', 'prepare', 'promised', 'accept', 'accepted', 'refused'] as const
const counterMax = 2 ** 48 - 1

export function encodeTopologyLogMessage(message: TopologyLogMessage): Uint8Array {
  const writer = new ByteWriter('value' in message ? message.value.length + 40 : 256)
  writer.u8(topologyLogVersion)
  writer.u8(types.indexOf(typeOf(message)))
  writeId(writer, message.clusterId)
  writeId(writer, message.sender)
  writeId(writer, message.acceptor)
  switch (message.type) {
    case 'whole':
    case 'delta':
      writer.bytes(message.value)
      break
    case 'have':
      writer.u32(message.epoch)
      writeId(writer, message.digest)
      break
    default:
      writer.u32(message.epoch)
      writeVoting(writer, message.type === 'request' ? message.request : message.reply)
  }
  return writer.toBytes()
}

function typeOf(message: TopologyLogMessage): (typeof types)[number] {
  if (message.type === 'request') return message.request.type
  return message.type === 'reply' ? message.reply.type : message.type
}

function writeVoting(writer: ByteWriter, voting: TopologyLogRequest | TopologyLogReply): void {
  writeBallot(writer, voting.ballot)
  if (voting.type === 'accept') writer.bytes(voting.value)
  if (voting.type === 'refused') writeBallot(writer, voting.promised)
  if (voting.type === 'promised') writeAccepted(writer, voting.accepted)
}

/** Returns the message, or undefined for malformed bytes. */
export function decodeTopologyLogMessage(bytes: Uint8Array): TopologyLogMessage | undefined {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== topologyLogVersion) return undefined
  const type = types[reader.u8()]
  const clusterId = readId(reader)
  const sender = readId(reader)
  const acceptor = readId(reader)
  if (type === undefined || acceptor === noId) return undefined
  const content = readContent(reader, type)
  if (content === undefined || reader.failed || reader.remaining > 0) return undefined
  return { ...content, clusterId, sender, acceptor }
}

function readContent(reader: ByteReader, type: (typeof types)[number]): TopologyLogContent | undefined {
  if (type === 'whole' || type === 'delta') {
    const value = readValue(reader)
    return value === undefined ? undefined : { type, value }
  }
  const epoch = reader.u32()
  if (type === 'have') return { type, epoch, digest: readId(reader) }
  const ballot = readBallot(reader)
  if (ballot === undefined) return undefined
  switch (type) {
    case 'prepare':
      return { type: 'request', epoch, request: { type, ballot } }
    case 'accept': {
      const value = readValue(reader)
      return value === undefined ? undefined : { type: 'request', epoch, request: { type, ballot, value } }
    }
    case 'accepted':
      return { type: 'reply', epoch, reply: { type, ballot } }
    case 'refused': {
      const promised = readBallot(reader)
      return promised === undefined ? undefined : { type: 'reply', epoch, reply: { type, ballot, promised } }
    }
    default: {
      const read = readAccepted(reader)
      return read === undefined ? undefined : { type: 'reply', epoch, reply: { type, ballot, accepted: read.accepted } }
    }
  }
}

/** Writes u8 0, or u8 1 with the ballot and the value. The voter's row uses the same form. */
export function writeAccepted(writer: ByteWriter, accepted: Accepted<Uint8Array> | undefined): void {
  writer.u8(accepted === undefined ? 0 : 1)
  if (accepted === undefined) return
  writeBallot(writer, accepted.ballot)
  writer.bytes(accepted.value)
}

export function readAccepted(reader: ByteReader): { readonly accepted: Accepted<Uint8Array> | undefined } | undefined {
  const flag = reader.u8()
  if (flag !== 1) return flag === 0 ? { accepted: undefined } : undefined
  const ballot = readBallot(reader)
  const value = readValue(reader)
  return ballot === undefined || value === undefined ? undefined : { accepted: { ballot, value } }
}

export function writeBallot(writer: ByteWriter, { counter, proposer }: Ballot): void {
  writer.u64(counter)
  writeId(writer, proposer)
}

export function readBallot(reader: ByteReader): Ballot | undefined {
  const counter = reader.u64()
  const proposer = readId(reader)
  return counter > counterMax || reader.failed ? undefined : { counter, proposer }
}

function readValue(reader: ByteReader): Uint8Array | undefined {
  const bytes = reader.bytes()
  return bytes.length > Limits.topologyBytesMax || reader.failed ? undefined : bytes
}
