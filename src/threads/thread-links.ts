/**
 * The ring buffers between this thread and all others that it exchanges frames with, and their
 * bells. Implements `Shards` and, for a shard worker, `Responses`. Both write frames directly into
 * a ring buffer.
 *
 * Thread numbers:
 *
 *   0                  the front end of an embedded store, or the node thread of a cluster member
 *   s + 1              the worker of shard s
 *   applicationThread  an application whose store is a cluster member
 *
 * A shard worker also has a ring buffer to itself. Its own requests thus queue and fail like
 * those of other threads.
 *
 * A **caller** is a thread number and a run number. The run changes when the thread restarts. The
 * new thread could otherwise mistake the response to an old request for the response to its own.
 *
 * The clock of an application's thread stands still while the application blocks it, or the
 * process is paused. Its requests may wait in a ring buffer or in a shard meanwhile, and their
 * receiver may resume first. So their deadlines stay on the sender's clock, which the receiver reads
 * from the header of the ring buffer (`lagMsOf`).
 *
 * In each iteration the thread calls `drain`, flushes its shard and calls `publish`. It may sleep
 * only if `prepareSleep` returns true.
 */

import type { MessagePort } from 'node:worker_threads'
import type { ThreadId } from '../base/ids.ts'
import { ThreadLimits } from '../config.ts'
import { FrameKind, frameKindAt } from '../engine/frames/frame.ts'
import { FrameTrait, hasTrait } from '../engine/frames/frame-traits.ts'
import { RequestFrame } from '../engine/frames/request-frame.ts'
import type { Responses } from '../engine/shard/shard-responses.ts'
import type { FrameTarget, Shards } from '../env.ts'
import { MutationKinds } from '../model/versions/mutation.ts'
import { mutationCodeAt } from '../model/versions/mutation-codec.ts'
import { firstMutationAt, isSingleRequest } from '../model/versions/strong/request-codec.ts'
import { performance } from '../os/real-time.ts'
import type { ApplicationClock } from './application-clock.ts'
import type { Doorbell } from './doorbell.ts'
import { HeaderWord, headerOf, type RingRegion } from './ring/ring-buffer.ts'
import { RingConsumer, type RingHandler, stopDrain } from './ring/ring-consumer.ts'
import { RingProducer } from './ring/ring-producer.ts'

/**
 * Number of frames after which they are published before the end of the iteration. The other thread
 * can then start early. With 64 writes in progress this more than doubles the throughput.
 */
const framesPerPublish = 16
/** Frames taken from one ring buffer before `mayContinue` is called again. */
const framesPerDrain = 64
/** Bursts of `framesPerDrain` frames taken from one ring buffer before the next ring buffer is served. */
const drainsPerIteration = 8

/** Frames up to this size are quick, unless they are commands or may run a command sequence. */
const quickBytesMax = 4096
const frame = new RequestFrame()

function isQuickRequest(u8: Uint8Array, i32: Int32Array, start: number): boolean {
  const { bodyStart, bodyBytes } = frame.moveTo(u8, i32, start)
  return (
    isSingleRequest(u8, bodyStart, bodyBytes) &&
    mutationCodeAt(u8, firstMutationAt(bodyStart)) !== MutationKinds.commandSequence.code
  )
}

/** The ring buffers between this thread and a peer, one for each direction. */
export type Link = {
  readonly peer: number
  readonly outgoing: RingRegion
  readonly incoming: RingRegion
  /** Undefined for a thread's link to itself. */
  readonly port: MessagePort | undefined
}

/** Thread number of an application whose store is a cluster member. It has ring buffers to the node thread only. */
export const applicationThread: number = ThreadLimits.shardsMax + 1

/** Returns the thread number of a shard's worker. */
export function threadOfShard(shard: number): number {
  return shard + 1
}

type CommandHandler = (caller: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number) => void
type ResponseHandler = (u8: Uint8Array, i32: Int32Array, start: number, thread: number) => void
type BroadcastHandler = (caller: number, u8: Uint8Array, start: number, bytes: number) => void

/** A caller has the thread number in its lowest bits and the run number above them. */
const threadBits = 8
const threadMask = (1 << threadBits) - 1
const runMask = 0xff

type Peer = {
  readonly thread: number
  readonly caller: number
  readonly producer: RingProducer
  readonly outgoingHeader: Int32Array
  readonly incomingHeader: Int32Array
  readonly consumer: RingConsumer
  readonly handle: RingHandler
  /** Whether `publish` has to publish to this peer. */
  isDirty: boolean
  /** Frames committed since they were last published. */
  unpublished: number
}

export class ThreadLinks implements Shards, Responses {
  readonly count: number
  readonly #bell: Doorbell
  readonly #isShardUp: (shard: number) => boolean
  readonly #applicationClock: ApplicationClock | undefined
  readonly #peers: (Peer | undefined)[] = []
  readonly #list: Peer[] = []
  /** How many times each thread was connected. */
  readonly #runs: number[] = []
  /** The ring buffer with which the next drain begins. */
  #first = 0
  /** When the running drain has to end. */
  #endMs = 0
  #onCommand: CommandHandler = () => {}
  #onResponse: ResponseHandler = () => {}
  #onSend: () => void = () => {}
  onBroadcast: BroadcastHandler = () => {}
  /** Responses dropped because the caller was gone or its outbox was full. Their requests time out. */
  droppedResponses = 0

  constructor(
    shards: number,
    bell: Doorbell,
    isShardUp: (shard: number) => boolean,
    applicationClock?: ApplicationClock,
  ) {
    this.#applicationClock = applicationClock
    this.count = shards
    this.#bell = bell
    this.#isShardUp = isShardUp
  }

  /**
   * Sets the handlers: `onCommand` for a shard, `onResponse` for a router. `onSend` is called
   * when frames wait to be published.
   */
  handle(onCommand: CommandHandler, onResponse: ResponseHandler, onSend: () => void): void {
    this.#onCommand = onCommand
    this.#onResponse = onResponse
    this.#onSend = onSend
  }

  connect(link: Link): void {
    this.disconnect(link.peer)
    const thread = link.peer
    const run = this.#runs[thread] ?? 0
    this.#runs[thread] = run + 1
    const caller = thread | ((run & runMask) << threadBits)
    const peer: Peer = {
      thread,
      caller,
      outgoingHeader: headerOf(link.outgoing),
      incomingHeader: headerOf(link.incoming),
      producer: new RingProducer(link.outgoing, {
        outboxBytesMax: ThreadLimits.ringOutboxBytesMax,
        messageBytesMax: ThreadLimits.ringMessageBytesMax,
      }),
      consumer: new RingConsumer(link.incoming, { messageBytesMax: ThreadLimits.ringMessageBytesMax }),
      handle: (u8, i32, start, bytes) => {
        const kind = frameKindAt(u8, start)
        if (hasTrait(kind, FrameTrait.response)) this.#onResponse(u8, i32, start, thread)
        else if (kind === FrameKind.broadcast) this.onBroadcast(caller, u8, start, bytes)
        else this.#onCommand(caller, u8, i32, start, bytes)
        // Reading the clock would be a noticeable part of a plain write.
        const isQuick =
          bytes <= quickBytesMax &&
          (kind === FrameKind.apply ? isQuickRequest(u8, i32, start) : hasTrait(kind, FrameTrait.quick))
        return !isQuick && performance.now() >= this.#endMs ? stopDrain : undefined
      },
      isDirty: false,
      unpublished: 0,
    }
    this.#peers[thread] = peer
    this.#list.push(peer)
    this.shareClock()
    if (link.port !== undefined) this.#bell.connect(thread as ThreadId, link.port)
  }

  disconnect(thread: number): void {
    const peer = this.#peers[thread]
    if (peer === undefined) return
    this.#peers[thread] = undefined
    this.#list.splice(this.#list.indexOf(peer), 1)
    this.#bell.disconnect(thread as ThreadId)
  }

  isUp(shard: number): boolean {
    return this.#peers[threadOfShard(shard)] !== undefined && this.#isShardUp(shard)
  }

  begin(to: number, bytes: number): FrameTarget | undefined {
    return this.beginTo(threadOfShard(to), bytes)
  }

  commit(to: number): void {
    this.commitTo(threadOfShard(to))
  }

  /**
   * Returns where to write a response. Returns undefined if the caller is gone or its outbox is
   * full. The response is then dropped.
   */
  beginResponse(caller: number, bytes: number): FrameTarget | undefined {
    const thread = caller & threadMask
    const target = this.#peers[thread]?.caller === caller ? this.beginTo(thread, bytes) : undefined
    if (target === undefined) this.droppedResponses++
    return target
  }

  commitResponse(caller: number): void {
    this.commitTo(caller & threadMask)
  }

  /** Returns the bytes that wait for space in the ring buffer to a thread or a caller. */
  queueBytesOf(caller: number): number {
    return this.#peers[caller & threadMask]?.producer.outboxBytes ?? 0
  }

  /** Publishes the state of an application's clock. Call this after each of its ticks. */
  shareClock(): void {
    const clock = this.#applicationClock
    if (clock === undefined) return
    for (const { outgoingHeader } of this.#list) {
      // In this order, a reader never combines the new limit with the old pauses. 0 would mean no limit.
      Atomics.store(outgoingHeader, HeaderWord.pausedMs, clock.tickPausedMs)
      Atomics.store(outgoingHeader, HeaderWord.clockLimitMs, clock.limitMs | 1)
    }
  }

  lagMsOf(caller: number, nowMs: number): number {
    const header = this.#peers[caller & threadMask]?.incomingHeader
    if (header === undefined || header[HeaderWord.clockLimitMs] === 0) return 0
    const beyondLimitMs = (nowMs - Atomics.load(header, HeaderWord.clockLimitMs)) | 0
    return Math.max(beyondLimitMs, Atomics.load(header, HeaderWord.pausedMs))
  }

  /** Like `begin`, but takes a thread number. */
  beginTo(thread: number, bytes: number): FrameTarget | undefined {
    const peer = this.#peers[thread]
    if (peer === undefined || peer.producer.reserveOrQueue(bytes) < 0) return undefined
    return peer.producer
  }

  commitTo(thread: number): void {
    const peer = this.#peers[thread]!
    peer.producer.commit()
    if (!peer.isDirty) {
      peer.isDirty = true
      this.#onSend()
    }
    if (++peer.unpublished >= framesPerPublish) this.#publishTo(peer)
  }

  /**
   * Passes received frames to the handlers and returns their number. Calls `mayContinue` before
   * each burst of frames. After `durationMs` the rest waits for the next iteration, so that sockets
   * and timers can run. That is checked after each frame, or after each burst of quick ones. Each
   * iteration begins with a different ring buffer.
   */
  drain(mayContinue: () => boolean, durationMs = Number.POSITIVE_INFINITY): number {
    const list = this.#list
    const endMs = performance.now() + durationMs
    this.#endMs = endMs
    let messages = 0
    this.#first++
    for (let index = 0; index < list.length; index++) {
      const peer = list[(this.#first + index) % list.length]!
      for (let portion = 0; portion < drainsPerIteration && mayContinue(); portion++) {
        const taken = peer.consumer.drain(peer.handle, framesPerDrain)
        messages += taken
        if (taken < framesPerDrain || performance.now() >= endMs) break
      }
      if (peer.consumer.mustWakeProducer()) this.#bell.ring(peer.thread as ThreadId)
      if (performance.now() >= endMs) break
    }
    return messages
  }

  /** Publishes all committed frames and wakes the threads that sleep. */
  publish(): void {
    for (let index = 0; index < this.#list.length; index++) {
      const peer = this.#list[index]!
      if (!peer.isDirty && peer.producer.outboxBytes === 0) continue
      peer.isDirty = false
      this.#publishTo(peer)
    }
  }

  #publishTo(peer: Peer): void {
    peer.unpublished = 0
    if (peer.producer.publish()) this.#bell.ring(peer.thread as ThreadId)
  }

  /**
   * Announces to all producers that this thread will sleep. Returns false, without an announcement,
   * if a frame has arrived meanwhile.
   */
  prepareSleep(): boolean {
    for (let index = 0; index < this.#list.length; index++) {
      const peer = this.#list[index]!
      if (peer.consumer.prepareSleep()) continue
      this.awake()
      return false
    }
    return true
  }

  /** Withdraws the announcement. */
  awake(): void {
    for (let index = 0; index < this.#list.length; index++) this.#list[index]!.consumer.awake()
  }
}
