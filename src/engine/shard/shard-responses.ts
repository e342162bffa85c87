/**
 * Sends the responses of a shard (engine/frames/response-frame.ts). A response waits until the
 * records that it reflects are published, because a crash must not undo what a client has seen.
 *
 * A record is **staged** when it is in the log's memory, and **published** to readers once it is as
 * durable as requested. **Ordinals** number the staged records in order.
 */
import { messageOf, type SunwiseError } from '../../base/errors.ts'
import type { FrameTarget } from '../../env.ts'
import { FrameKind } from '../frames/frame.ts'
import { FrameWriter } from '../frames/packet.ts'
import { ResponseFrame } from '../frames/response-frame.ts'
import { frameBytesOf, writeNotificationFrame } from '../notifications/notification-messages.ts'
import type { ShardStore } from '../storage/store.ts'
import {
  setWaitingOrdinal,
  waitingBytesOf,
  waitingFrameStart,
  waitingHasStaged,
  waitingOrdinal,
  waitingThread,
  writeWaiting,
} from './waiting-response-format.ts'

/** Maximum size of the responses that wait for a sync. At the limit, the shard stops reading its ring buffers. */
const waitingBytesMax = 16 * 1024 * 1024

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
  /** Returns how far the clock of a thread's deadlines is behind `nowMs`. See `pausedMs` in env.ts. */
  lagMsOf(thread: number, nowMs: number): number
}

/** Sends a notification to a thread, or drops it (engine/notifications/publisher.ts). */
export function sendNotification(responses: Responses, thread: number, message: Uint8Array): void {
  const target = responses.beginResponse(thread, frameBytesOf(message))
  if (target === undefined) return
  writeNotificationFrame(target, FrameKind.notification, message)
  responses.commitResponse(thread)
}

/** The clocks of a shard. */
export type ShardClock = {
  epochMs(): number
  monotonicMs(): number
  /** The time used to remove expired values permanently, if it differs from `epochMs`. */
  removalMs?(): number
  /** See cluster/time/store-clock.ts for the next two methods. */
  storeTimeOffsetMsAt?(epochMs: number): number
  recordHorizon?(horizonMs: number): void
}

export class ShardResponses {
  readonly #store: ShardStore
  readonly #responses: Responses
  /** The responses that wait, in the order of their requests. */
  readonly #waiting = new FrameWriter()
  readonly #cursor = new ResponseFrame()
  readonly #scratch = new ResponseFrame()

  constructor(store: ShardStore, responses: Responses) {
    this.#store = store
    this.#responses = responses
  }

  /** Whether no response waits. */
  get isEmpty(): boolean {
    return this.#waiting.length === 0
  }

  /** Whether the waiting responses have reached their limit. The shard then accepts no more requests. */
  get isFull(): boolean {
    return this.#waiting.length >= waitingBytesMax
  }

  /** Returns the size of the responses that wait for publication, and of the queue to a thread. */
  unsentBytesOf(thread: number): number {
    return this.#waiting.length + this.#responses.queueBytesOf(thread)
  }

  /** Sends a response at once, and releases its buffer. */
  send(thread: number, id: number, response: ResponseFrame): void {
    response.id = id
    this.#copy(thread, response)
    response.release()
  }

  #copy(thread: number, response: ResponseFrame): void {
    const target = this.#responses.beginResponse(thread, response.bytes)
    if (target === undefined) return
    response.copyTo(target)
    this.#responses.commitResponse(thread)
  }

  /**
   * Like `send`, once everything staged so far is published. `hasStaged`: the request has staged a
   * record itself, so its write may have been applied if the log fails.
   */
  whenPublished(thread: number, id: number, response: ResponseFrame, hasStaged = false): void {
    if (this.isEmpty && this.#store.isPublished) return this.send(thread, id, response)
    response.id = id
    const { i32, start } = this.#waiting.append(waitingBytesOf(response))
    setWaitingOrdinal(i32, start, this.#store.nextOrdinal)
    writeWaiting(i32, start, thread, hasStaged, response)
    response.trim()
  }

  /**
   * Sends a failure at once. The client gets the standard message for the code, because the error's
   * own message may reveal the names of files.
   */
  fail(thread: number, id: number, { code, extra }: SunwiseError, outcome: SunwiseError['outcome'] = 'none'): void {
    // The advice to add memory is safe to pass on, so it is rebuilt here. `mib` is 0 unless the
    // filters and indexes of tables are what has filled the store.
    const mib = code === 'STORE_FULL' ? this.#store.budget.memoryMiBWanted : 0
    const message = mib > 0 ? `${messageOf(code)}: delete data, or start with --memory ${mib}mb` : undefined
    // The details of NOT_LEADER have the term of the later leader.
    const failure = { code, outcome, extra: code === 'NOT_LEADER' ? extra : undefined }
    this.send(thread, id, this.#scratch.createFailure(failure, message))
  }

  /** Sends the responses that waited for the ordinals below `through`. */
  published(through: number): void {
    const { u8, i32, length } = this.#waiting
    let at = 0
    while (at < length && waitingOrdinal(i32, at) <= through) {
      const response = this.#cursor.moveTo(u8, i32, waitingFrameStart(at))
      this.#copy(waitingThread(i32, at), response)
      at = response.start + response.bytes
    }
    this.#waiting.removeFirst(at)
  }

  /** Fails the responses that reflect a record with an ordinal from `from` on. */
  failed(from: number, error: SunwiseError): void {
    const { u8, i32, length } = this.#waiting
    for (let at = 0; at < length; ) {
      const response = this.#cursor.moveTo(u8, i32, waitingFrameStart(at))
      if (waitingOrdinal(i32, at) > from) {
        // The responses are in the order of their ordinals, so all from the first failed one on are
        // removed. The loop can still read them, because their bytes stay in the buffer.
        this.#waiting.length = Math.min(this.#waiting.length, at)
        this.fail(waitingThread(i32, at), response.id, error, waitingHasStaged(i32, at) ? error.outcome : 'none')
      }
      at = response.start + response.bytes
    }
  }
}
