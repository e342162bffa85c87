/**
 * Messages about keys between the coordinators and replicas of different nodes. One message is one
 * call. The transport packs many into a frame, and adds checksum, cluster and sender.
 * Little-endian, version 11:
 *
 *   0 u8 version   1 u8 type   2 u8 purpose: 0 client, 1 handoff, 2 repair   3 u8 0
 *   4 u32 requestId   8 u32 epoch   12 u32 minEpoch   16 u32 timeoutMs
 *   (purpose, minEpoch and timeoutMs are 0 in responses)
 *
 * 1 merge     merge these version sets, or keep them as hints for another replica
 *   20 u32 bucketId   24 u8 flags: 1 checked, 2 hint   25 u8 durability   26 u16 count
 *   28 count x { key, set, u8 flags: 1 term, (1) u64 term (term.ts) } | (2) target
 * 2 read      return the digest of a key's version set (`readDigest` in version-set.ts)
 *   20 u32 bucketId   24 u8 flags: 1 also return the set, 2 term   25 u8 0   26 u16 0
 *   28 key | (2) u64 term
 * 3 mergeResponse
 *   20 failure | u16 credit | u16 count, count x { failure, and if there is none:
 *        u8 flags: 1 durable, 2 resyncing, 4 causal context, 8 had a value, u64 closedMs, (4) set }
 *      credit: limit of hints in flight to this replica from now on; 0 unless the set was a hint
 * 4 readResponse
 *   20 failure | u32 bootId | u8 flags: 1 the set, 2 durable, 4 term | u32 digestLow
 *      | u32 digestHigh | (1) set | (4) u64 promised
 * 13 confirm  say which of these keys have the same digest here
 *   20 u32 bucketId   24 digests (digest-list.ts)
 * 14 confirmResponse
 *   20 failure | u8 flags: 1 durable | verdicts: for each key u8, 1 if it is the same
 * 11 write    apply this write, and assign it a dot
 *   20 u32 bucketId   24 u32 versionSetBytesMax   28 u8 durability   29 key | mutation
 * 12 writeResponse
 *   20 failure | u8 flags: 1 durable, 2 resyncing, 4 had a value | u64 closedMs | set
 *
 * 5 forward   run this request as the leader of a strong bucket's partition
 *   20 u32 bucketId   24 u16 partition   26 u64 untilMs   34 u64 term
 *   42 u8 count, count x silent node | request (versions/strong/step-codec.ts)
 * 6 forwardResponse
 *   20 failure | u8 replicas | u8 count, count x node that confirmed it | response
 *
 * The functions here pass calls about whole partitions on to partition-messages.ts.
 *
 * `bootId` is a random number for each start of a node. In responses to repairs, it also changes
 * when the partition loses data or is dropped. After a change, data that the node reported earlier
 * may be gone.
 *
 * A failure is { u8 codeBytes (0: no failure), code of the error table, u8 outcome, u8 needed (0:
 * not caused by missing replicas), u8 acks, u8 replicas, u8 count, count x { node, code },
 * (NOT_LEADER) u64 term }. The list names the replicas without capacity. Messages carry codes as
 * text, because error numbers may change between releases.
 *
 * Digests and verdicts are each a u32 length and the bytes.
 * So are key, set, mutation (versions/mutation-codec.ts), target, node, request and response.
 * The decoder accepts only this form and never throws.
 */
import { AsciiStringCache } from '../../base/ascii-string-cache.ts'
import { pooledCopyOf } from '../../base/byte-pool.ts'
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { type ErrorCode, ErrorTable, OutcomeNumber, outcomeOf } from '../../base/errors.ts'
import { type Durability, DurabilityNumber, hintBucketId, Limits } from '../../config.ts'
import type { Digest } from '../../versions/version-set.ts'
import type { ReplicaRefusal } from '../quorum.ts'
import {
  decodePartitionMessage,
  encodePartitionMessage,
  isPartitionRequest,
  isPartitionResponse,
  type PartitionRequest,
  type PartitionResponse,
  type PeerFailure,
  type Purpose,
  partitionFailure,
  partitionRefusal,
} from './partition-messages.ts'
import { mergeEntriesMax } from './replica.ts'

export const peerMessageVersion = 11

type Head = {
  readonly requestId: number
  /**
   * The sender's view of the partition (cluster/topology/replica-sets.ts). Responses have no
   * minEpoch.
   */
  readonly epoch: number
  readonly minEpoch: number
  readonly timeoutMs: number
  /** Undefined in responses, and in requests for clients. */
  readonly purpose?: Exclude<Purpose, 'client'> | undefined
}

export type WriteMessage = Head & {
  readonly type: 'write'
  readonly bucketId: number
  readonly versionSetBytesMax: number
  readonly durability: Durability
  readonly key: Uint8Array
  readonly mutation: Uint8Array
}
/** See replica.ts: ReplicaWriteResponse. */
export type WriteResponseMessage = Head & {
  readonly type: 'writeResponse'
  readonly failure: PeerFailure | undefined
  readonly isDurable: boolean
  readonly isResyncing: boolean
  readonly hadValue?: boolean | undefined
  readonly closedMs: number
  readonly set: Uint8Array
}
export type MergeEntry = { readonly key: Uint8Array; readonly set: Uint8Array; readonly term?: number | undefined }
export type MergeMessage = Head & {
  readonly type: 'merge'
  readonly bucketId: number
  readonly isChecked: boolean
  readonly durability: Durability
  readonly entries: readonly MergeEntry[]
  /** The replica that these hints are for. */
  readonly hintFor: string | undefined
}
export type ReadMessage = Head & {
  readonly type: 'read'
  readonly bucketId: number
  readonly key: Uint8Array
  readonly wantsSet: boolean
  readonly term?: number | undefined
}
/** See replica.ts: MergeResponse. */
export type MergedEntry = {
  readonly isDurable: boolean
  readonly isResyncing?: boolean | undefined
  readonly hadValue?: boolean | undefined
  readonly closedMs?: number | undefined
  readonly causalContext?: Uint8Array | undefined
}
export type MergeResponseMessage = Head & {
  readonly type: 'mergeResponse'
  /** Set if the node has looked at none of the entries. */
  readonly failure: PeerFailure | undefined
  /**
   * Maximum number of hints that the requester may have in flight to this replica from now on. 0:
   * none for a while, or the write was not a hint.
   */
  readonly credit: number
  /** One result for each entry. */
  readonly results: readonly (MergedEntry | PeerFailure)[]
}
export type ReadResponseMessage = Head & {
  readonly type: 'readResponse'
  readonly failure: PeerFailure | undefined
  readonly bootId: number
  readonly isDurable: boolean
  readonly digest: Digest
  readonly set: Uint8Array | undefined
  readonly promised?: number | undefined
}
/** See replica.ts: ConfirmRequest. */
export type ConfirmMessage = Head & {
  readonly type: 'confirm'
  readonly bucketId: number
  readonly digests: Uint8Array
}
export type ConfirmResponseMessage = Head & {
  readonly type: 'confirmResponse'
  readonly failure: PeerFailure | undefined
  readonly isDurable: boolean
  readonly areSame: Uint8Array
}
/** See replica.ts: LeadRequest. */
export type ForwardMessage = Head & {
  readonly type: 'forward'
  readonly bucketId: number
  readonly partition: number
  readonly untilMs: number
  readonly term: number
  readonly silent: readonly string[]
  readonly request: Uint8Array
}
export type ForwardResponseMessage = Head & {
  readonly type: 'forwardResponse'
  readonly failure: PeerFailure | undefined
  readonly replicas: number
  readonly acks: readonly string[]
  readonly response: Uint8Array
}
export type RequestMessage =
  | WriteMessage
  | MergeMessage
  | ReadMessage
  | ConfirmMessage
  | ForwardMessage
  | PartitionRequest
export type ResponseMessage =
  | WriteResponseMessage
  | MergeResponseMessage
  | ReadResponseMessage
  | ConfirmResponseMessage
  | ForwardResponseMessage
  | PartitionResponse
export type PeerMessage = RequestMessage | ResponseMessage

/** A message without its request id. */
export type Unnumbered<Message extends PeerMessage = PeerMessage> = Message extends PeerMessage
  ? Omit<Message, 'requestId'>
  : never

export const PeerMessageType = {
  merge: 1,
  read: 2,
  mergeResponse: 3,
  readResponse: 4,
  forward: 5,
  forwardResponse: 6,
  write: 11,
  writeResponse: 12,
  confirm: 13,
  confirmResponse: 14,
} as const
const purposes = [undefined, 'handoff', 'repair'] as const
const durabilityByNumber: (Durability | undefined)[] = []
for (const durability of Object.keys(DurabilityNumber) as Durability[]) {
  durabilityByNumber[DurabilityNumber[durability]] = durability
}
const nameBytesMax = 256
const nothing = new Uint8Array(0)
const texts = new AsciiStringCache()
const noQuorum = { needed: 0, acks: 0, replicas: 0 }

/**
 * Size of the reused buffer. It fits all but the largest messages. Without reuse, each large
 * message would allocate twice its size, and V8 would collect garbage more often.
 */
const scratchBytesMax = 512 * 1024
/** Every message is written here and copied once. */
const writer = new ByteWriter(scratchBytesMax)

export function isRequest(message: PeerMessage): message is RequestMessage {
  return !('failure' in message || isPartitionResponse(message))
}

/** Returns the response that reports a failure of a request. `epoch` is that of this node. */
export function failedResponse(
  { type, requestId }: Pick<RequestMessage, 'type' | 'requestId'>,
  epoch: number,
  failure: PeerFailure,
): ResponseMessage {
  const head = { requestId, epoch, minEpoch: 0, timeoutMs: 0, failure, isDurable: false }
  switch (type) {
    case 'write':
      return { ...head, type: 'writeResponse', isResyncing: false, closedMs: 0, set: nothing }
    case 'merge':
      return { ...head, type: 'mergeResponse', credit: 0, results: [] }
    case 'read':
      return { ...head, type: 'readResponse', bootId: 0, digest: { low: 0, high: 0 }, set: undefined }
    case 'confirm':
      return { ...head, type: 'confirmResponse', areSame: nothing }
    case 'forward':
      return { ...head, type: 'forwardResponse', replicas: 0, acks: [], response: nothing }
    default:
      return partitionFailure(requestId, epoch, failure)
  }
}

/**
 * Returns the response to a request whose target is down or does not serve yet. So the caller need
 * not wait for its deadline.
 */
export function refusalOf(message: PeerMessage, epoch: number): ResponseMessage | undefined {
  if (isPartitionRequest(message)) return partitionRefusal(message, epoch)
  if (!isRequest(message)) return undefined
  return failedResponse(message, epoch, { code: 'SHARD_UNAVAILABLE', outcome: 'none' })
}

export function encodePeerMessage(message: PeerMessage): Uint8Array {
  if (isPartitionResponse(message)) return encodePartitionMessage(message)
  return encodeNumbered(message, message.requestId, message.purpose)
}

/** Like `encodePeerMessage`, for a message that has no request id yet. */
export function encodeNumbered(
  message: Unnumbered<Exclude<PeerMessage, PartitionResponse>>,
  requestId: number,
  purpose: Exclude<Purpose, 'client'> | undefined,
): Uint8Array {
  if (message.type === 'compare' || message.type === 'attest' || message.type === 'list')
    return encodePartitionMessage({ ...message, requestId, purpose })
  writer.clear(scratchBytesMax)
  writer.u8(peerMessageVersion)
  writer.u8(PeerMessageType[message.type])
  writer.u8(purpose === undefined ? 0 : purposes.indexOf(purpose))
  writer.u8(0)
  writer.u32(requestId)
  writer.u32(message.epoch)
  writer.u32(message.minEpoch)
  writer.u32(message.timeoutMs)
  switch (message.type) {
    case 'write':
      writer.u32(message.bucketId)
      writer.u32(message.versionSetBytesMax)
      writer.u8(DurabilityNumber[message.durability])
      writer.bytes(message.key)
      writer.bytes(message.mutation)
      break
    case 'writeResponse':
      writeFailure(writer, message.failure)
      writer.u8((message.isDurable ? 1 : 0) | (message.isResyncing ? 2 : 0) | (message.hadValue ? 4 : 0))
      writer.u64(message.closedMs)
      writer.bytes(message.set)
      break
    case 'merge':
      writer.u32(message.bucketId)
      writer.u8((message.isChecked ? 1 : 0) | (message.hintFor === undefined ? 0 : 2))
      writer.u8(DurabilityNumber[message.durability])
      writer.u16(message.entries.length)
      for (const entry of message.entries) writeMergeEntry(writer, entry)
      if (message.hintFor !== undefined) writer.text(message.hintFor)
      break
    case 'read':
      writer.u32(message.bucketId)
      writer.u8((message.wantsSet ? 1 : 0) | (message.term === undefined ? 0 : 2))
      writer.u8(0)
      writer.u16(0)
      writer.bytes(message.key)
      if (message.term !== undefined) writer.u64(message.term)
      break
    case 'mergeResponse':
      writeFailure(writer, message.failure)
      writer.u16(message.credit)
      writer.u16(message.results.length)
      for (const result of message.results) writeMergeResult(writer, result)
      break
    case 'readResponse':
      writeFailure(writer, message.failure)
      writer.u32(message.bootId)
      writer.u8(
        (message.set === undefined ? 0 : 1) | (message.isDurable ? 2 : 0) | (message.promised === undefined ? 0 : 4),
      )
      writer.u32(message.digest.low)
      writer.u32(message.digest.high)
      if (message.set !== undefined) writer.bytes(message.set)
      if (message.promised !== undefined) writer.u64(message.promised)
      break
    case 'confirm':
      writer.u32(message.bucketId)
      writer.bytes(message.digests)
      break
    case 'confirmResponse':
      writeFailure(writer, message.failure)
      writer.u8(message.isDurable ? 1 : 0)
      writer.bytes(message.areSame)
      break
    case 'forward':
      writer.u32(message.bucketId)
      writer.u16(message.partition)
      writer.u64(message.untilMs)
      writer.u64(message.term)
      writeNodes(writer, message.silent)
      writer.bytes(message.request)
      break
    case 'forwardResponse':
      writeFailure(writer, message.failure)
      writer.u8(message.replicas)
      writeNodes(writer, message.acks)
      writer.bytes(message.response)
      break
  }
  const bytes = pooledCopyOf(writer.written)
  writer.clear(scratchBytesMax)
  return bytes
}

/**
 * Decodes a message of `encodePeerMessage`, or returns undefined for any other bytes. The result
 * refers to parts of `bytes`, which must not change.
 */
export function decodePeerMessage(bytes: Uint8Array): PeerMessage | undefined {
  if (bytes[0] !== peerMessageVersion) return decodePartitionMessage(bytes)
  const reader = new ByteReader(bytes, 1)
  const type = reader.u8()
  const purposeNumber = reader.u8()
  const reserved = reader.u8()
  const head: Head = { requestId: reader.u32(), epoch: reader.u32(), minEpoch: reader.u32(), timeoutMs: reader.u32() }
  if (reader.failed || reserved !== 0 || purposeNumber >= purposes.length) return undefined
  const message = readBody(reader, type, head)
  if (message === undefined || reader.failed || reader.remaining !== 0) return undefined
  const purpose = purposes[purposeNumber]
  return purpose === undefined ? message : { ...message, purpose }
}

/**
 * Messages of common requests are built field by field, because `...head` costs as much as the rest
 * of the decoding.
 */
function readBody(reader: ByteReader, type: number, head: Head): Exclude<PeerMessage, PartitionResponse> | undefined {
  const { requestId, epoch, minEpoch, timeoutMs } = head
  switch (type) {
    case PeerMessageType.write: {
      const bucketId = reader.u32()
      const versionSetBytesMax = reader.u32()
      const durability = durabilityOf(reader.u8())
      const key = reader.view()
      const mutation = reader.view()
      if (durability === undefined || !isKey(key) || !isBucket(bucketId)) return undefined
      const type = 'write'
      return { requestId, epoch, minEpoch, timeoutMs, type, bucketId, versionSetBytesMax, durability, key, mutation }
    }
    case PeerMessageType.writeResponse: {
      const failure = readFailure(reader)
      const flags = reader.u8()
      if (failure === null || flags > 7) return undefined
      const message: WriteResponseMessage = {
        requestId,
        epoch,
        minEpoch,
        timeoutMs,
        type: 'writeResponse',
        failure,
        isDurable: (flags & 1) !== 0,
        isResyncing: (flags & 2) !== 0,
        closedMs: reader.u64(),
        set: reader.view(),
      }
      return flags & 4 ? { ...message, hadValue: true } : message
    }
    case PeerMessageType.merge: {
      const bucketId = reader.u32()
      const flags = reader.u8()
      const durability = durabilityOf(reader.u8())
      const entries = readMergeList(reader, readMergeEntry)
      if (flags > 3 || durability === undefined || !entries?.length) return undefined
      const hintFor = (flags & 2) !== 0 ? reader.text(texts, Limits.hintTargetBytesMax) : undefined
      // The target is part of the key of the hint's record, whose length is limited.
      if (!isBucket(bucketId) || ((flags & 2) !== 0 && !hintFor)) return undefined
      const isChecked = (flags & 1) !== 0
      return { requestId, epoch, minEpoch, timeoutMs, type: 'merge', bucketId, isChecked, durability, entries, hintFor }
    }
    case PeerMessageType.read: {
      const bucketId = reader.u32()
      const flags = reader.u8()
      if (flags > 3 || reader.u8() !== 0 || reader.u16() !== 0) return undefined
      const key = reader.view()
      if (!isKey(key) || !isBucket(bucketId)) return undefined
      const wantsSet = (flags & 1) !== 0
      const request = { requestId, epoch, minEpoch, timeoutMs, type: 'read', bucketId, key, wantsSet } as const
      return (flags & 2) === 0 ? request : Object.assign(request, { term: reader.u64() })
    }
    case PeerMessageType.mergeResponse: {
      const failure = readFailure(reader)
      const credit = reader.u16()
      const results = readMergeList(reader, readMergeResult)
      if (failure === null || results === undefined) return undefined
      return { requestId, epoch, minEpoch, timeoutMs, type: 'mergeResponse', failure, credit, results }
    }
    case PeerMessageType.readResponse: {
      const failure = readFailure(reader)
      const bootId = reader.u32()
      const flags = reader.u8()
      if (failure === null || flags > 7) return undefined
      const digest = { low: reader.u32(), high: reader.u32() }
      const set = (flags & 1) !== 0 ? reader.view() : undefined
      const isDurable = (flags & 2) !== 0
      const response = {
        requestId,
        epoch,
        minEpoch,
        timeoutMs,
        type: 'readResponse',
        failure,
        bootId,
        isDurable,
        digest,
        set,
      } as const
      return (flags & 4) === 0 ? response : Object.assign(response, { promised: reader.u64() })
    }
    case PeerMessageType.confirm: {
      const bucketId = reader.u32()
      if (!isBucket(bucketId)) return undefined
      return { requestId, epoch, minEpoch, timeoutMs, type: 'confirm', bucketId, digests: reader.view() }
    }
    case PeerMessageType.confirmResponse: {
      const failure = readFailure(reader)
      const flags = reader.u8()
      if (failure === null || flags > 1) return undefined
      const type = 'confirmResponse'
      return { requestId, epoch, minEpoch, timeoutMs, type, failure, isDurable: flags === 1, areSame: reader.view() }
    }
    case PeerMessageType.forward:
      return readForward(reader, head)
    case PeerMessageType.forwardResponse: {
      const failure = readFailure(reader)
      const replicas = reader.u8()
      const acks = readNodes(reader)
      if (failure === null) return undefined
      return {
        requestId,
        epoch,
        minEpoch,
        timeoutMs,
        type: 'forwardResponse',
        failure,
        replicas,
        acks,
        response: reader.view(),
      }
    }
    default:
      return undefined
  }
}

function writeNodes(writer: ByteWriter, nodes: readonly string[]): void {
  writer.u8(nodes.length)
  for (const node of nodes) writer.text(node)
}

function readNodes(reader: ByteReader): readonly string[] {
  const nodes: string[] = []
  for (let left = reader.u8(); left > 0 && !reader.failed; left--) nodes.push(reader.text(texts, nameBytesMax) ?? '')
  return nodes
}

function readForward(reader: ByteReader, { requestId, epoch, minEpoch, timeoutMs }: Head): ForwardMessage | undefined {
  const bucketId = reader.u32()
  const partition = reader.u16()
  const untilMs = reader.u64()
  const term = reader.u64()
  const silent = readNodes(reader)
  const request = reader.view()
  if (partition >= Limits.partitions || !isBucket(bucketId)) return undefined
  return { requestId, epoch, minEpoch, timeoutMs, type: 'forward', bucketId, partition, untilMs, term, silent, request }
}

function writeMergeEntry(writer: ByteWriter, { key, set, term }: MergeEntry): void {
  writer.bytes(key)
  writer.bytes(set)
  writer.u8(term === undefined ? 0 : 1)
  if (term !== undefined) writer.u64(term)
}

function readMergeEntry(reader: ByteReader): MergeEntry | undefined {
  const key = reader.view()
  const set = reader.view()
  const flags = reader.u8()
  return flags > 1 || !isKey(key) ? undefined : { key, set, term: flags === 1 ? reader.u64() : undefined }
}

function writeMergeResult(writer: ByteWriter, result: MergedEntry | PeerFailure): void {
  if ('code' in result) return writeFailure(writer, result)
  const { isDurable, isResyncing, causalContext, hadValue, closedMs = 0 } = result
  writeFailure(writer, undefined)
  writer.u8((isDurable ? 1 : 0) | (isResyncing ? 2 : 0) | (causalContext === undefined ? 0 : 4) | (hadValue ? 8 : 0))
  writer.u64(closedMs)
  if (causalContext !== undefined) writer.bytes(causalContext)
}

function readMergeResult(reader: ByteReader): MergedEntry | PeerFailure | undefined {
  const failure = readFailure(reader)
  if (failure !== undefined) return failure ?? undefined
  const flags = reader.u8()
  if (flags > 15) return undefined
  return {
    isDurable: (flags & 1) !== 0,
    isResyncing: (flags & 2) !== 0,
    hadValue: (flags & 8) !== 0,
    closedMs: reader.u64(),
    causalContext: (flags & 4) !== 0 ? reader.view() : undefined,
  }
}

/** Reads the entries of a merge, or their results. */
function readMergeList<Item>(reader: ByteReader, read: (reader: ByteReader) => Item | undefined): Item[] | undefined {
  const count = reader.u16()
  if (count > mergeEntriesMax) return undefined
  const items: Item[] = []
  while (items.length < count) {
    const item = read(reader)
    if (item === undefined) return undefined
    items.push(item)
  }
  return items
}

function writeFailure(writer: ByteWriter, failure: PeerFailure | undefined): void {
  const code = failure?.code ?? ''
  writer.u8(code.length)
  writer.rawText(code)
  if (failure === undefined) return
  const { needed, acks, replicas } = failure.quorum ?? noQuorum
  writer.u8(OutcomeNumber[failure.outcome])
  writer.u8(needed)
  writer.u8(acks)
  writer.u8(replicas)
  const refusals = failure.quorum?.refusals ?? []
  writer.u8(refusals.length)
  for (const refusal of refusals) {
    writer.text(refusal.node)
    writer.text(refusal.code)
  }
  if (code === 'NOT_LEADER') writer.u64(failure.term ?? 0)
}

/**
 * Returns null if the bytes are malformed. An error code that this release does not know becomes
 * INTERNAL.
 */
function readFailure(reader: ByteReader): PeerFailure | undefined | null {
  const codeBytes = reader.u8()
  if (codeBytes === 0) return undefined
  const code = reader.text(texts, nameBytesMax, codeBytes)
  const outcome = reader.u8()
  const quorum = { needed: reader.u8(), acks: reader.u8(), replicas: reader.u8() }
  if (code === undefined || outcome > OutcomeNumber.unknown) return null
  const failure = { code: isErrorCode(code) ? code : 'INTERNAL', outcome: outcomeOf(outcome) }
  const refusals: ReplicaRefusal[] = []
  for (let left = reader.u8(); left > 0; left--) {
    const [node, refused] = [reader.text(texts, nameBytesMax), reader.text(texts, nameBytesMax)]
    if (node === undefined || refused === undefined || !isErrorCode(refused)) return null
    refusals.push({ node, code: refused })
  }
  if (code === 'NOT_LEADER') return { ...failure, term: reader.u64() }
  if (quorum.needed === 0) return failure
  return { ...failure, quorum: refusals.length === 0 ? quorum : { ...quorum, refusals } }
}

function isErrorCode(code: string): code is ErrorCode {
  return Object.hasOwn(ErrorTable, code)
}

function durabilityOf(number: number): Durability | undefined {
  return durabilityByNumber[number]
}

function isKey(key: Uint8Array): boolean {
  return key.length > 0 && key.length <= Limits.keyBytesMax
}

/** Reserved buckets are private to each node. */
function isBucket(bucketId: number): boolean {
  return bucketId < hintBucketId
}
