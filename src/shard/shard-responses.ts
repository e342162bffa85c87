/**
 * Encodes the responses of a shard (command.ts). A response waits until the records that it
 * reflects are published, because a crash must not undo what a client has seen.
 */
import { copyBytes, pad4 } from '../base/bytes.ts'
import { errorNumberOf, OutcomeNumber, type SunwiseError } from '../base/errors.ts'
import { Limits } from '../config.ts'
import type { FrameTarget } from '../env.ts'
import { slabWordMask, wordsPerSlabBits } from '../storage/memory/arena.ts'
import { encodeSet } from '../storage/portable-record.ts'
import {
  type Allocate,
  RecordFlag,
  recordBytesAt,
  simpleActor,
  simpleCounter,
  simpleExpiry,
  simpleTimeMs,
  withoutValues,
} from '../storage/record.ts'
import type { ShardStore } from '../storage/store.ts'
import type { TableFinder } from '../storage/tables/table-finder.ts'
import {
  type ActorIndex,
  digest,
  liveVersions,
  modifiedAtMsOf,
  type ReturnedSet,
  returnedToWriter,
  type VectorEntry,
  type VersionSet,
} from '../versions/version-set.ts'
import { dotBit, FrameKind, highHalf, setResponseBytes, vectorEntryBytes, writeResponseBytes } from './command.ts'

/** Destination of a shard's responses: ring buffers in a real node, arrays in the simulator. */
export type Responses = {
  /**
   * Starts a response of `bytes` to `thread`. Returns undefined if the thread is gone or its queue
   * is full. The response is then dropped, and the request times out.
   */
  beginResponse(thread: number, bytes: number): FrameTarget | undefined
  commitResponse(thread: number): void
  /** Returns the bytes that wait in the queue to a thread. */
  queueBytesOf(thread: number): number
}

/** The clocks of a shard. */
export type ShardClock = {
  epochMs(): number
  monotonicMs(): number
  /** The time used to remove expired values permanently, if it differs from `epochMs`. */
  removalMs?(): number
  /** See cluster/time/store-clock.ts for the next two methods. */
  leadMsAt?(epochMs: number): number
  recordHorizon?(horizonMs: number): void
}

const pendingMax = Limits.shardResponsesPendingMax
/** Placeholder ordinals for pending writes and reads that staged no record. */
export const noOrdinal = -1
export const readOrdinal = -2
/** Stands for the address of a record in a table, which is `store.found`. No record has it. */
export const inTable = 1
/**
 * What a response says about the key's record: a summary for the client, nothing, the whole set, or
 * the set without its values. With `bytes`, the caller has already encoded the response.
 */
export const ResponseForm = { summary: 0, nothing: 1, set: 2, causalContext: 3, bytes: 4 } as const
/**
 * Added to a form if the key had a live value before the command. Only deletes, and merges that
 * respond with the causal context, find that out.
 */
export const hadValueFlag = 0x80
const emptyBytes = new Uint8Array(0)
const storeFullNumber = errorNumberOf.get('STORE_FULL')!

export class ShardResponses {
  readonly #store: ShardStore
  readonly #clock: ShardClock
  readonly #responses: Responses

  // Responses that wait for publication, as a ring buffer in the order of their commands.
  readonly #through = new Float64Array(pendingMax)
  readonly #ordinal = new Float64Array(pendingMax)
  readonly #thread = new Uint16Array(pendingMax)
  readonly #request = new Uint32Array(pendingMax)
  readonly #address = new Uint32Array(pendingMax)
  /**
   * The actor under which each write made its version. It is stored because the node may switch to
   * a new actor before the response is sent. -1: the write made no version.
   */
  readonly #actor = new Int32Array(pendingMax)
  readonly #error = new Uint16Array(pendingMax)
  readonly #durable = new Uint8Array(pendingMax)
  /** A ResponseForm. */
  readonly #form = new Uint8Array(pendingMax)
  /** The responses of the form `bytes`, by their position. */
  readonly #bytes = new Map<number, Uint8Array>()
  /** Total size of the responses in `#bytes`. */
  #waitingBytes = 0
  #head = 0
  #tail = 0

  constructor(store: ShardStore, clock: ShardClock, responses: Responses) {
    this.#store = store
    this.#clock = clock
    this.#responses = responses
  }

  /** Whether no response waits. */
  get isEmpty(): boolean {
    return this.#head === this.#tail
  }

  /** Whether the buffer for waiting responses is almost full. */
  get isNearlyFull(): boolean {
    return this.#tail - this.#head >= pendingMax - 1024
  }

  /** Returns the size of the encoded responses that wait for publication, and of the queue to a thread. */
  unsentBytesOf(thread: number): number {
    return this.#waitingBytes + this.#responses.queueBytesOf(thread)
  }

  /**
   * Responds once everything staged so far is published, because a crash must not undo what the
   * response shows.
   */
  whenPublished(
    thread: number,
    requestId: number,
    ordinal: number,
    address: number,
    errorNumber: number,
    durable: boolean,
    form: number = ResponseForm.summary,
    actor: ActorIndex = this.#store.actor,
  ): void {
    if (address === inTable || (ordinal === noOrdinal && this.#head === this.#tail && this.#store.isPublished)) {
      return this.#respond(thread, requestId, address, errorNumber, durable, form, actor)
    }
    const at = this.#tail++ % pendingMax
    this.#through[at] = this.#store.nextOrdinal
    this.#ordinal[at] = ordinal
    this.#thread[at] = thread
    this.#request[at] = requestId
    this.#address[at] = address
    this.#actor[at] = actor
    this.#error[at] = errorNumber
    this.#durable[at] = durable ? 1 : 0
    this.#form[at] = form
  }

  /** Like `whenPublished`, for a response of `bytes` to a command that syncs all that it writes. */
  bytesWhenPublished(thread: number, requestId: number, ordinal: number, bytes: Uint8Array): void {
    if (this.isEmpty && this.#store.isPublished) return this.bytes(thread, requestId, bytes, true)
    this.#bytes.set(this.#tail % pendingMax, bytes)
    this.#waitingBytes += bytes.length
    this.whenPublished(thread, requestId, ordinal, 0, 0, true, ResponseForm.bytes)
  }

  published(through: number): void {
    while (this.#head < this.#tail) {
      const at = this.#head % pendingMax
      if (this.#through[at]! > through) return
      this.#head++
      if (this.#ordinal[at] === readOrdinal) {
        this.record(this.#thread[at]!, this.#request[at]!, this.#address[at]!)
        continue
      }
      const form = this.#form[at]!
      const actor = this.#actor[at]!
      if (form === ResponseForm.bytes) {
        this.bytes(this.#thread[at]!, this.#request[at]!, this.#takeBytes(at)!, true)
        continue
      }
      const durable = this.#durable[at] === 1
      this.#respond(this.#thread[at]!, this.#request[at]!, this.#address[at]!, this.#error[at]!, durable, form, actor)
    }
  }

  failed(from: number, error: SunwiseError): void {
    let first = this.#tail
    while (first > this.#head && this.#through[(first - 1) % pendingMax]! > from) first--
    const number = errorNumberOf.get(error.code)!
    for (let pending = first; pending < this.#tail; pending++) {
      const at = pending % pendingMax
      this.#takeBytes(at)
      if (this.#ordinal[at] === readOrdinal) {
        this.failedRead(this.#thread[at]!, this.#request[at]!, number)
        continue
      }
      const outcome = this.#ordinal[at]! >= from ? OutcomeNumber[error.outcome] : OutcomeNumber.none
      this.toWrite(this.#thread[at]!, this.#request[at]!, number, outcome, 0, false)
    }
    this.#tail = first
  }

  #takeBytes(at: number): Uint8Array | undefined {
    const bytes = this.#bytes.get(at)
    this.#bytes.delete(at)
    this.#waitingBytes -= bytes?.length ?? 0
    return bytes
  }

  /**
   * The shard assigns no dot to a write with a stamp before this time, in milliseconds since 1970.
   * A tombstone that would defeat such a write may be gone (versions/stability.ts).
   */
  get closedMs(): number {
    return Math.max(this.#store.times.current.horizonMs, Math.floor(this.#clock.epochMs()) - Limits.stampAgeMsMax)
  }

  /** Responds to a write, or to a merge, hint or track command. */
  #respond(
    thread: number,
    requestId: number,
    address: number,
    errorNumber: number,
    durable: boolean,
    flaggedForm: number,
    actor: ActorIndex,
  ): void {
    const { actors, times } = this.#store
    const form = flaggedForm & ~hadValueFlag
    const hadValue = form !== flaggedForm
    if (form === ResponseForm.summary) {
      return this.toWrite(thread, requestId, errorNumber, OutcomeNumber.none, address, durable, actor, hadValue)
    }
    if (form === ResponseForm.set) {
      return this.bytes(thread, requestId, encodeSet(this.setAt(address), actors), durable, this.closedMs, hadValue)
    }
    const set = form === ResponseForm.causalContext ? encodeSet(this.setAt(address, withoutValues), actors) : emptyBytes
    // Report the horizon instead of `closedMs`, which also depends on this node's clock. Otherwise
    // one fast clock would push all stamps into the future.
    this.bytes(thread, requestId, set, durable, times.current.horizonMs, hadValue)
  }

  /** Responds with `bytes`. */
  bytes(thread: number, requestId: number, bytes: Uint8Array, durable: boolean, closedMs = 0, hadValue = false): void {
    const target = this.#responses.beginResponse(thread, setResponseBytes + pad4(bytes.length))
    if (target === undefined) return
    const word = target.start >>> 2
    target.i32[word] = FrameKind.setResponse
    target.i32[word + 1] = requestId
    target.i32[word + 2] = (durable ? 1 : 0) | (hadValue ? 1 << 8 : 0)
    target.i32[word + 3] = bytes.length
    target.i32[word + 4] = closedMs
    target.i32[word + 5] = highHalf(closedMs)
    copyBytes(bytes, 0, target.u8, target.start + setResponseBytes, bytes.length)
    this.#responses.commitResponse(thread)
  }

  /**
   * Responds to a write. `address` is the key's current record, or 0. `actor` is the actor of the
   * write, and is only needed without an error.
   */
  toWrite(
    thread: number,
    requestId: number,
    errorNumber: number,
    outcome: number,
    address: number,
    durable: boolean,
    actor: ActorIndex = 0,
    hadValue = false,
  ): void {
    if (address > inTable && !hadValue && this.#isPlainLive(address)) {
      this.#respondPlain(thread, requestId, errorNumber, outcome, address, durable)
      return
    }
    const set = this.setAt(address)
    const live = address === 0 ? [] : liveVersions(set, this.#clock.epochMs())
    // With an error, the client uses only the current ETag, not the context.
    const written = set.versions.findLast((version) => version.actor === actor)
    const returned: ReturnedSet = errorNumber === 0 ? returnedToWriter(set, written) : set
    const count = returned.vector.length + (returned.dot === undefined ? 0 : 1)
    const target = this.#responses.beginResponse(thread, writeResponseBytes + count * vectorEntryBytes)
    if (target === undefined) return
    const word = target.start >>> 2
    const { i32 } = target
    const present = address === 0 ? { low: 0, high: 0 } : digest(returned, this.#store.actors)
    const expiresAtMs = live.length === 1 ? live[0]!.expiresAtMs : 0
    const modifiedAtMs = modifiedAtMsOf(written) ?? 0
    i32[word] = FrameKind.writeResponse | (outcome << 8) | (errorNumber << 16)
    i32[word + 1] = requestId
    i32[word + 2] = live.length | (durable ? 1 << 16 : 0) | (address === 0 ? 0 : 1 << 24) | (hadValue ? 2 << 24 : 0)
    i32[word + 3] = count
    i32[word + 4] = present.low
    i32[word + 5] = present.high
    i32[word + 6] = expiresAtMs
    i32[word + 7] = highHalf(expiresAtMs)
    i32[word + 8] = this.#memoryMiBFor(errorNumber)
    i32[word + 9] = modifiedAtMs
    i32[word + 10] = highHalf(modifiedAtMs)
    for (const [index, entry] of returned.vector.entries()) this.#putEntry(i32, word + 11 + index * 4, entry, 0)
    if (returned.dot !== undefined) this.#putEntry(i32, word + 7 + count * 4, returned.dot, dotBit)
    this.#responses.commitResponse(thread)
  }

  /** Like `ShardStore.setAt`, but accepts `inTable` too. */
  setAt(address: number, allocate?: Allocate): VersionSet {
    return address === inTable ? this.#store.setOf(this.#store.found, allocate) : this.#store.setAt(address, allocate)
  }

  #memoryMiBFor(errorNumber: number): number {
    return errorNumber === storeFullNumber ? this.#store.budget.memoryMiBWanted : 0
  }

  #putEntry(i32: Int32Array, at: number, { actor, counter }: VectorEntry, flag: number): void {
    i32[at] = this.#store.actors.lowOf(actor)
    i32[at + 1] = this.#store.actors.highOf(actor)
    i32[at + 2] = counter
    i32[at + 3] = highHalf(counter) | flag
  }

  #isPlainLive(address: number): boolean {
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const u8 = this.#store.arena.u8[slab]!
    if ((u8[at + 12]! & (RecordFlag.simple | RecordFlag.tombstone)) !== RecordFlag.simple) return false
    const expiresAtMs = simpleExpiry(u8, this.#store.arena.i32[slab]!, at)
    return expiresAtMs === 0 || expiresAtMs > this.#clock.epochMs()
  }

  /**
   * Responds for a single live version without allocating. The digest 0, 0 makes the receiver
   * compute it from the dot.
   */
  #respondPlain(
    thread: number,
    requestId: number,
    errorNumber: number,
    outcome: number,
    address: number,
    durable: boolean,
  ): void {
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const u8 = this.#store.arena.u8[slab]!
    const source = this.#store.arena.i32[slab]!
    const actor = simpleActor(u8, at)
    const counter = simpleCounter(u8, source, at)
    const expiresAtMs = simpleExpiry(u8, source, at)
    const modifiedAtMs = simpleTimeMs(u8, source, at)
    const target = this.#responses.beginResponse(thread, writeResponseBytes + vectorEntryBytes)
    if (target === undefined) return
    const word = target.start >>> 2
    const { i32 } = target
    i32[word] = FrameKind.writeResponse | (outcome << 8) | (errorNumber << 16)
    i32[word + 1] = requestId
    i32[word + 2] = 1 | (durable ? 1 << 16 : 0) | (1 << 24)
    i32[word + 3] = 1
    i32[word + 4] = 0
    i32[word + 5] = 0
    i32[word + 6] = expiresAtMs
    i32[word + 7] = highHalf(expiresAtMs)
    i32[word + 8] = this.#memoryMiBFor(errorNumber)
    i32[word + 9] = modifiedAtMs
    i32[word + 10] = highHalf(modifiedAtMs)
    i32[word + 11] = this.#store.actors.lowOf(actor)
    i32[word + 12] = this.#store.actors.highOf(actor)
    i32[word + 13] = counter
    i32[word + 14] = highHalf(counter)
    this.#responses.commitResponse(thread)
  }

  record(thread: number, requestId: number, address: number): void {
    const bytes = address === 0 ? 0 : this.#store.bytesAt(address)
    const target = this.#beginRecords(thread, requestId, bytes)
    if (target === undefined) return
    if (address !== 0) this.#copyRecord(address, bytes, target.i32, (target.start >>> 2) + 4)
    this.#responses.commitResponse(thread)
  }

  /** Responds with the record that a search of the tables has found. */
  tableRecord(thread: number, requestId: number, { i32, at }: TableFinder): void {
    const bytes = recordBytesAt(i32, at)
    const target = this.#beginRecords(thread, requestId, bytes)
    if (target === undefined) return
    target.i32.set(i32.subarray(at >>> 2, (at + bytes) >>> 2), (target.start >>> 2) + 4)
    this.#responses.commitResponse(thread)
  }

  /** Starts a response with one record of `bytes`, or with none. */
  #beginRecords(thread: number, requestId: number, bytes: number): FrameTarget | undefined {
    const target = this.#responses.beginResponse(thread, 16 + bytes)
    if (target === undefined) return undefined
    const to = target.start >>> 2
    target.i32[to] = FrameKind.recordsResponse
    target.i32[to + 1] = requestId
    target.i32[to + 2] = bytes
    target.i32[to + 3] = 0
    return target
  }

  failedRead(thread: number, requestId: number, errorNumber: number): void {
    const target = this.#responses.beginResponse(thread, 16)
    if (target === undefined) return
    const to = target.start >>> 2
    target.i32[to] = FrameKind.recordsResponse | (errorNumber << 16)
    target.i32[to + 1] = requestId
    target.i32[to + 2] = 0
    target.i32[to + 3] = 0
    this.#responses.commitResponse(thread)
  }

  #copyRecord(address: number, bytes: number, i32: Int32Array, word: number): void {
    const from = address & slabWordMask
    i32.set(this.#store.arena.i32[address >>> wordsPerSlabBits]!.subarray(from, from + (bytes >>> 2)), word)
  }
}
