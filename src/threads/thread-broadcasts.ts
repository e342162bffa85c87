/**
 * Carries broadcasts (server/broadcasts.ts) between threads and between members. The sender writes
 * to each thread of its node that listens. In a cluster, the node thread relays the message to all
 * other members, whose node threads pass it to their listening threads. Responses take the same way
 * back. Both travel in envelopes (envelope-format.ts).
 *
 * The id 0 asks for no response. Broadcasts share their queues with data, so they are dropped and
 * counted long before a queue is full. Between threads, an envelope that its sender waits for has
 * more space: senders limit those themselves, and other users' data must not displace them.
 */
import { randomInt } from 'node:crypto'
import { type ByteReader, copyOf, pad4 } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'
import { ThreadLimits } from '../config.ts'
import { FrameKind } from '../engine/frames/frame.ts'
import type { Callback } from '../model/requests.ts'
import type { BroadcastKind, BroadcastListener, Broadcasts, Parts } from '../server/broadcasts.ts'
import {
  type BroadcastEnvelope,
  EnvelopeType,
  emptyEnvelopeBytes,
  envelopeBytes,
  envelopeReader,
  peerMessageOf,
  readEnvelope,
  topicOf,
  writeEnvelope,
} from './envelope-format.ts'
import { type ThreadLinks, threadOfShard } from './thread-links.ts'

/** Maximum number of a thread's broadcasts that wait for responses. Further ones get OVERLOADED. */
export const broadcastsWaitingMax = 16_384
/** Time for which a broadcast waits for responses, per hop. Later responses are left out. */
export const broadcastHopMs = 500

/** The other members, as the node thread reaches them. */
export type BroadcastPeers = {
  members(): readonly { readonly address: string; readonly isAlive: boolean }[]
  queueBytesOf(address: string): number
  send(address: string, envelope: Uint8Array): boolean
}

export type ThreadBroadcastsOptions = {
  readonly thread: number
  readonly shards: number
  readonly isMember: boolean
  /** Set on the node thread of a cluster member. */
  readonly peers?: BroadcastPeers | undefined
  /** From `createBroadcastMemory`. */
  readonly memory: SharedArrayBuffer
  readonly links: Pick<ThreadLinks, 'beginTo' | 'commitTo' | 'beginResponse' | 'commitResponse' | 'queueBytesOf'>
}

/** Collects the responses to one message. */
type Gathering = {
  readonly id: number
  readonly parts: Uint8Array[]
  /** Total size of the responses. Infinite if one of them was too large. */
  bytes: number
  /** Responses that have not arrived yet. */
  missing: number
  timer: NodeJS.Timeout | undefined
  readonly done: (parts: Parts | undefined) => void
}

const nodeThread = 0
const awaitedQueueBytesMax = ThreadLimits.ringOutboxBytesMax / 2
const idMax = 2 ** 32 - 1
/**
 * The shared memory has the number of dropped envelopes, then for each thread a bit for each kind
 * that it listens to.
 */
const droppedWord = 0
const listensWord = 1

export function createBroadcastMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(4 * (listensWord + threadOfShard(ThreadLimits.shardsMax) + 1))
}

/** Returns how many envelopes the threads of a node have dropped. */
export function droppedBroadcastsOf(memory: SharedArrayBuffer): number {
  return Atomics.load(new Uint32Array(memory), droppedWord)
}

export class ThreadBroadcasts implements Broadcasts {
  readonly #options: ThreadBroadcastsOptions
  readonly #shared: Uint32Array
  readonly #gatherings = new Map<number, Gathering>()
  /** Random, so that a restarted thread or node does not take old responses for its own. */
  #lastId = randomInt(idMax)
  readonly #listeners: (BroadcastListener | undefined)[] = []

  constructor(options: ThreadBroadcastsOptions) {
    this.#options = options
    this.#shared = new Uint32Array(options.memory)
    // Clear the shared bits, which a crashed thread with the same number may have left set.
    Atomics.store(this.#shared, listensWord + options.thread, 0)
  }

  listen(kind: BroadcastKind, listener: BroadcastListener | undefined): void {
    this.#listeners[kind] = listener
    if (listener === undefined) Atomics.and(this.#shared, listensWord + this.#options.thread, ~(1 << kind))
    else Atomics.or(this.#shared, listensWord + this.#options.thread, 1 << kind)
  }

  send(kind: BroadcastKind, content: Parts, awaited: 'node' | 'cluster', done: Callback<Parts>): void {
    const message = [Uint8Array.of(kind), ...content]
    if (envelopeBytes(message) > ThreadLimits.broadcastBytesMax)
      return done(tooLarge('REQUEST_TOO_LARGE', 'message'), undefined)
    const gathering = this.#begin((parts) =>
      parts === undefined ? done(tooLarge('RESPONSE_LIMIT', 'response'), undefined) : done(undefined, parts),
    )
    if (gathering === undefined)
      return done(new SunwiseError('OVERLOADED', 'Too many messages are waiting for responses; try again'), undefined)
    if (this.#options.isMember) this.#toMembers(message, awaited === 'cluster' ? gathering : undefined)
    this.#toThreads(message, gathering)
    this.#wait(gathering, awaited === 'cluster' ? 3 : 1)
  }

  /** Handles a frame of another thread. */
  readonly receive = (caller: number, u8: Uint8Array, start: number, bytes: number): void => {
    const { links } = this.#options
    this.#handle(envelopeReader(u8, start, start + bytes), (response) => {
      const frameBytes = pad4(envelopeBytes(response.parts))
      const target = this.#admits(links.queueBytesOf(caller), awaitedQueueBytesMax)
        ? links.beginResponse(caller, frameBytes)
        : undefined
      if (target === undefined) return
      writeEnvelope(target.u8, target.start, FrameKind.broadcast, response)
      links.commitResponse(caller)
    })
  }

  /** Handles a message of another member, with its channel byte. */
  receivePeer(address: string, bytes: Uint8Array): boolean {
    return this.#handle(envelopeReader(bytes, 0, bytes.length), (response) =>
      this.#toMember(address, peerMessageOf(response)),
    )
  }

  /** Returns false if the envelope is unreadable. */
  #handle(reader: ByteReader, sendBack: (response: BroadcastEnvelope) => void): boolean {
    const envelope = readEnvelope(reader)
    if (envelope === undefined) this.#countDrop()
    else this.#onEnvelope(envelope, sendBack)
    return envelope !== undefined
  }

  #onEnvelope(envelope: BroadcastEnvelope, sendBack: (response: BroadcastEnvelope) => void): void {
    const { type, id, parts } = envelope
    if (type === EnvelopeType.response || type === EnvelopeType.responseTooLarge) return this.#take(envelope)
    const respond: Gathering['done'] = (response) =>
      sendBack({ type: response ? EnvelopeType.response : EnvelopeType.responseTooLarge, id, parts: response ?? [] })
    const gathering = id === 0 ? undefined : this.#begin(respond)
    if (type === EnvelopeType.deliver) this.#deliver(parts, gathering)
    else if (type === EnvelopeType.spread) this.#toThreads(parts, gathering)
    else this.#toMembers(parts, gathering)
    if (gathering !== undefined) this.#wait(gathering, type === EnvelopeType.relay ? 2 : 1)
  }

  #deliver(message: Parts, gathering: Gathering | undefined): void {
    const response = this.#listeners[topicOf(message)]?.(message.slice(1))
    if (response !== undefined && gathering !== undefined) add(gathering, response)
  }

  #toThreads(parts: Parts, gathering: Gathering | undefined): void {
    for (let thread = 0; thread < threadOfShard(this.#options.shards); thread++) {
      if (thread !== this.#options.thread && (Atomics.load(this.#shared, listensWord + thread) >>> topicOf(parts)) & 1)
        this.#toThread(thread, EnvelopeType.deliver, parts, gathering)
    }
    this.#deliver(parts, gathering)
  }

  #toThread(thread: number, type: number, parts: Parts, gathering: Gathering | undefined): void {
    const { links } = this.#options
    const queueBytesMax = gathering === undefined ? ThreadLimits.broadcastQueueBytesMax : awaitedQueueBytesMax
    const hasSpace = this.#admits(links.queueBytesOf(thread), queueBytesMax)
    const target = hasSpace ? links.beginTo(thread, pad4(envelopeBytes(parts))) : undefined
    if (target === undefined) return
    writeEnvelope(target.u8, target.start, FrameKind.broadcast, { type, id: gathering?.id ?? 0, parts })
    links.commitTo(thread)
    if (gathering !== undefined) gathering.missing++
  }

  #toMembers(parts: Parts, gathering: Gathering | undefined): void {
    if (this.#options.thread !== nodeThread) return this.#toThread(nodeThread, EnvelopeType.relay, parts, gathering)
    let message: Uint8Array | undefined
    for (const { address, isAlive } of this.#options.peers?.members() ?? []) {
      // Skip a member that seems down only if its response would be awaited. It may have just
      // returned, and have listeners already.
      if (!isAlive && gathering !== undefined) continue
      message ??= peerMessageOf({ type: EnvelopeType.spread, id: gathering?.id ?? 0, parts })
      if (this.#toMember(address, message) && gathering !== undefined) gathering.missing++
    }
  }

  #toMember(address: string, message: Uint8Array): boolean {
    const peers = this.#options.peers!
    return (
      this.#admits(peers.queueBytesOf(address), ThreadLimits.broadcastQueueBytesMax) && peers.send(address, message)
    )
  }

  #admits(queueBytes: number, queueBytesMax: number): boolean {
    const hasSpace = queueBytes <= queueBytesMax
    if (!hasSpace) this.#countDrop()
    return hasSpace
  }

  #countDrop(): void {
    Atomics.add(this.#shared, droppedWord, 1)
  }

  /** Starts to collect the responses to a message. Returns undefined if too many messages wait. */
  #begin(done: Gathering['done']): Gathering | undefined {
    if (this.#gatherings.size >= broadcastsWaitingMax) return undefined
    this.#lastId = (this.#lastId % idMax) + 1
    return { id: this.#lastId, parts: [], bytes: emptyEnvelopeBytes, missing: 0, timer: undefined, done }
  }

  /**
   * Limits the wait for responses. Each hop waits longer than the next, so that one silent thread
   * does not cause the responses of the others to be lost.
   */
  #wait(gathering: Gathering, hops: number): void {
    if (gathering.missing === 0) return this.#finish(gathering)
    this.#gatherings.set(gathering.id, gathering)
    gathering.timer = setTimeout(() => this.#finish(gathering), hops * broadcastHopMs).unref()
  }

  #take({ type, id, parts }: BroadcastEnvelope): void {
    const gathering = this.#gatherings.get(id)
    if (gathering === undefined) return
    if (type === EnvelopeType.responseTooLarge) gathering.bytes = Number.POSITIVE_INFINITY
    const copies = parts.map((part) => copyOf(part))
    add(gathering, copies)
    if (--gathering.missing === 0) this.#finish(gathering)
  }

  #finish({ id, timer, bytes, parts, done }: Gathering): void {
    clearTimeout(timer)
    this.#gatherings.delete(id)
    done(bytes > ThreadLimits.broadcastBytesMax ? undefined : parts)
  }
}

function add(gathering: Gathering, response: Parts): void {
  gathering.bytes += envelopeBytes(response) - emptyEnvelopeBytes
  if (gathering.bytes <= ThreadLimits.broadcastBytesMax) for (const part of response) gathering.parts.push(part)
}

function tooLarge(code: 'REQUEST_TOO_LARGE' | 'RESPONSE_LIMIT', what: string): SunwiseError {
  return new SunwiseError(code, `Cannot pass on a ${what} of more than ${ThreadLimits.broadcastBytesMax} bytes`)
}
