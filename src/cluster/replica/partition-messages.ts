/**
 * Declares and encodes the messages with which repair asks another node about whole partitions:
 * summarize, compare and attest. One message is one request, response or failure. The transport
 * adds checksum, cluster and sender.
 *
 *   the declared fields (base/codec.ts)   payload   u32 length of the payload, little-endian
 *
 * The payload is the `result` of a comparison, and otherwise empty. It may be large, so it
 * bypasses the codec, and the decoder does not copy it.
 */
import * as v from 'valibot'
import { ByteReader, noBytes } from '../../base/bytes.ts'
import { Codec, messageBytesMax } from '../../base/codec.ts'
import { type ErrorCode, ErrorTable } from '../../base/errors.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { bytes, flag, type Infer, integer, list, oneOf, text, u32, uint } from '../../base/shape.ts'
import { Limits } from '../../config.ts'

/** The first byte. The other messages of the data channel are packets, whose first byte is below 128. */
const version = 133
/** Maximum number of tree nodes or leaves in one request. Its response is many times larger. */
export const comparedNodesMax = 1024
/** Maximum number of partitions in one attest request. */
export const attestedPartitionsMax = 64

const encoded = bytes(0, messageBytesMax)
const partition = integer(0, Limits.partitions - 1)
const isAscending = (numbers: number[]): boolean => numbers.every((each, at) => at === 0 || each > numbers[at - 1]!)
const partitions = (most: number) => v.pipe(list(partition, most), v.nonEmpty(), v.check(isAscending))
/** Codes travel as text, because error numbers may change between releases. */
const code = text(1, 255) as v.GenericSchema<ErrorCode>
const isKnown = (code: ErrorCode): boolean => Object.hasOwn(ErrorTable, code)

const failureShape = v.object({
  /** A code that this release does not know is decoded as INTERNAL. */
  code,
  outcome: oneOf(['none', 'partial', 'unknown']),
})

const summaryRequestShape = v.object({
  partition,
  /**
   * The writes that the caller knows to be **stable**: on all replicas
   * (model/versions/stability.ts). The replica merges it first.
   */
  stable: encoded,
  /**
   * Whether the caller has lost data of the partition. It is then served even while a transfer
   * fills the replica, because that transfer may be waiting for the caller's resync.
   */
  isResyncing: flag,
  /** Set by a scan (bulk/confirm.ts), which needs `seen`. With `dots`, no hash tree is built for it. */
  scan: v.optional(oneOf(['dots', 'root'])),
})

const summaryShape = v.object({
  partition,
  // See `PartitionSummary`.
  generation: u32,
  root: bytes(0, 8),
  stable: encoded,
  dotSet: encoded,
  seen: v.optional(v.object({ highest: encoded, isComplete: flag })),
  /** The replica lost data, so it may lack keys that it acknowledged. */
  isResyncing: flag,
})

const compareShape = v.object({
  ...summaryRequestShape.entries,
  /** What to return: the hashes of the children of tree nodes, or the keys of leaves. */
  of: oneOf(['children', 'leafKeys']),
  /** The tree nodes or leaves, a u16 each. */
  numbers: bytes(0, 2 * comparedNodesMax),
})

/**
 * A random number that changes when the node starts, and when the partition loses data or is
 * dropped. After a change, data that the node reported earlier may be gone.
 */
const bootId = u32

const response = { requestId: u32, epoch: u32 }
const request = {
  ...response,
  /** With `epoch`: the sender's view of the partitions (cluster/topology/replica-sets.ts). */
  minEpoch: u32,
  timeoutMs: u32,
  /** Undefined in requests for clients. */
  purpose: v.optional(oneOf(['handoff', 'repair'])),
}

const messageShape = v.variant('type', [
  // See `Replica.summarize`.
  v.object({ type: v.literal('summarize'), ...request, requests: list(summaryRequestShape, Limits.partitions) }),
  v.object({
    type: v.literal('summarizeResponse'),
    ...response,
    /** `promised` is the highest term that the replica knows in the partition, or 0. */
    summaries: list(v.object({ ...summaryShape.entries, bootId, promised: uint }), Limits.partitions),
  }),
  // See `Replica.compare`.
  v.object({ type: v.literal('compare'), ...request, ...compareShape.entries }),
  v.object({ type: v.literal('compareResponse'), ...response, stable: encoded, bootId }),
  // See `Replica.attest`.
  v.object({ type: v.literal('attest'), ...request, partitions: partitions(attestedPartitionsMax) }),
  v.object({
    type: v.literal('attestResponse'),
    ...response,
    attested: list(encoded, attestedPartitionsMax),
    handedOverEpoch: u32,
  }),
  // The response to any request that failed.
  v.object({ type: v.literal('failure'), ...response, failure: failureShape }),
])

type Declared<Type> = Extract<Infer<typeof messageShape>, { type: Type }>
/** Why a node sends a request: for a client, to hand over a hint, or to repair a replica. */
export type Purpose = 'client' | NonNullable<PartitionRequest['purpose']>
export type SummaryRequest = Infer<typeof summaryRequestShape>
/** Only other nodes set `bootId`. */
export type Summary = Infer<typeof summaryShape> & { readonly bootId?: number }
export type CompareRequest = Infer<typeof compareShape>
export type CompareResponse = {
  /** The hashes or keys (engine/shard/command.ts). Empty if the hashes are not known yet: ask again. */
  readonly result: Uint8Array
  /** What the replica knows to be stable. */
  readonly stable: Uint8Array
  /** Only other nodes set it. */
  readonly bootId?: number
}
export type AttestResponse = {
  /** For each partition the result of `encodeAttested`, or no bytes if the replica cannot say that now. */
  readonly attested: readonly Uint8Array[]
  /** The node has handed over all partitions that had moved away from it by this epoch. Only other nodes set it. */
  readonly handedOverEpoch: number
}
export type PartitionRequest<Type = string> = Declared<Type & ('summarize' | 'compare' | 'attest')>
export type PartitionResponse =
  | (Declared<'compareResponse'> & CompareResponse)
  | Declared<'summarizeResponse' | 'attestResponse' | 'failure'>
export type PartitionMessage = PartitionRequest | PartitionResponse

const codec = new Codec(version, messageShape)

/** Whether the message of the data channel that begins with this byte is one of these. */
export const isPartitionMessage = (firstByte: number | undefined): boolean => firstByte === version

export function isPartitionRequest(message: { readonly type: string }): message is PartitionRequest {
  return ['summarize', 'compare', 'attest'].includes(message.type)
}

/** Returns the response that reports a failure of a request. `epoch` is that of this node. */
export function partitionFailure(
  requestId: number,
  epoch: number,
  { code, outcome }: Infer<typeof failureShape>,
): PartitionResponse {
  return { type: 'failure', requestId, epoch, failure: { code, outcome } }
}

/**
 * Returns the response to a request whose target is down or does not serve yet. Without it, the
 * caller would wait until its deadline.
 */
export function partitionRefusal({ requestId }: PartitionRequest, epoch: number): PartitionResponse {
  return partitionFailure(requestId, epoch, { code: 'SHARD_UNAVAILABLE', outcome: 'none' })
}

export function encodePartitionMessage(message: PartitionMessage): Uint8Array {
  const fields = codec.encode(message)
  const payload = message.type === 'compareResponse' ? message.result : noBytes
  const end = fields.length + payload.length
  const bytes = pooledBytes(end + 4)
  bytes.set(fields)
  bytes.set(payload, fields.length)
  new DataView(bytes.buffer, bytes.byteOffset).setUint32(end, payload.length, true)
  return bytes
}

/** Returns undefined for other bytes, and never throws. The payload is a view of `bytes`. */
export function decodePartitionMessage(bytes: Uint8Array): PartitionMessage | undefined {
  const end = bytes.length - 4
  if (end < 0 || bytes[0] !== version) return undefined
  const start = end - new ByteReader(bytes, end).u32()
  const message = start > 0 ? codec.decode(bytes.subarray(0, start)) : undefined
  if (message?.type === 'compareResponse') return { ...message, result: bytes.subarray(start, end) }
  // No other message has a payload.
  if (start !== end) return undefined
  if (message?.type !== 'failure' || isKnown(message.failure.code)) return message
  return { ...message, failure: { ...message.failure, code: 'INTERNAL' } }
}
