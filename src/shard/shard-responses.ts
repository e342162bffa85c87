/**
 * Sends the results of a shard (batch/response-frame.ts). A result waits until the records that it reflects
 * are published, because a crash must not undo what a client has seen.
 */
import { copyWords } from '../base/bytes.ts'
import { messageOf, type SunwiseError } from '../base/errors.ts'
import { FrameWriter } from '../batch/batch.ts'
import { FrameKind } from '../batch/frame.ts'
import { ResponseFrame } from '../batch/response-frame.ts'
import type { FrameTarget } from '../env.ts'
import { frameBytesOf, writeNotificationFrame } from '../notifications/notification-messages.ts'
import { putTwoWords, twoWordsAt } from '../storage/record.ts'
import type { ShardStore } from '../storage/store.ts'

/** Results of a shard that wait for a sync. At the limit, the shard stops reading its ring buffers. */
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
}

/** Sends a notification to a thread, or drops it (notifications/publisher.ts). */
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

/**
 * Precedes each waiting result: u64 the ordinal that must be published, u32 thread, and u32 1 if the
 * entry has staged a record.
 */
const waitingHeadBytes = 16

export class ShardResponses {
  readonly #store: ShardStore
  readonly #responses: Responses
  /** The results that wait, in the order of their entries. */
  readonly #waiting = new FrameWriter()
  readonly #cursor = new ResponseFrame()
  readonly #scratch = new ResponseFrame()

  constructor(store: ShardStore, responses: Responses) {
    this.#store = store
    this.#responses = responses
  }

  /** Whether no result waits. */
  get isEmpty(): boolean {
    return this.#waiting.length === 0
  }

  /** Whether the waiting results have reached their limit. The shard then accepts no more entries. */
  get isFull(): boolean {
    return this.#waiting.length >= waitingBytesMax
  }

  /** Returns the size of the results that wait for publication, and of the queue to a thread. */
  unsentBytesOf(thread: number): number {
    return this.#waiting.length + this.#responses.queueBytesOf(thread)
  }

  /** Sends a result at once, and releases its buffer. */
  send(thread: number, id: number, result: ResponseFrame): void {
    result.id = id
    this.#copy(thread, result)
    result.release()
  }

  #copy(thread: number, result: ResponseFrame): void {
    const target = this.#responses.beginResponse(thread, result.bytes)
    if (target === undefined) return
    result.copyTo(target)
    this.#responses.commitResponse(thread)
  }

  /** Like `send`, once everything staged so far is published. `hasStaged`: by the entry itself. */
  whenPublished(thread: number, id: number, result: ResponseFrame, hasStaged: boolean): void {
    if (this.isEmpty && this.#store.isPublished) return this.send(thread, id, result)
    result.id = id
    const { i32, start } = this.#waiting.append(waitingHeadBytes + result.bytes)
    let word = putTwoWords(i32, start >>> 2, this.#store.nextOrdinal)
    i32[word++] = thread
    i32[word++] = hasStaged ? 1 : 0
    copyWords(result.i32, result.start >>> 2, i32, word, result.bytes >>> 2)
    result.trim()
  }

  /** Sends a failure at once. It has the usual message for its code, because the error's own may name files. */
  fail(thread: number, id: number, { code, extra }: SunwiseError, outcome: SunwiseError['outcome'] = 'none'): void {
    const mib = code === 'STORE_FULL' ? this.#store.budget.memoryMiBWanted : 0
    const message = mib > 0 ? `${messageOf(code)}: delete data, or start with --memory ${mib}mb` : undefined
    const failure = { code, outcome, extra: code === 'NOT_LEADER' ? extra : undefined }
    this.send(thread, id, this.#scratch.createFailure(failure, message))
  }

  /** Sends the results that waited for the ordinals below `through`. */
  published(through: number): void {
    const { u8, i32, length } = this.#waiting
    let at = 0
    while (at < length && twoWordsAt(i32, at >>> 2) <= through) {
      const result = this.#cursor.moveTo(u8, i32, at + waitingHeadBytes)
      this.#copy(i32[(at >>> 2) + 2]!, result)
      at = result.start + result.bytes
    }
    this.#waiting.removeFirst(at)
  }

  /** Fails the results that reflect a record with an ordinal from `from` on. */
  failed(from: number, error: SunwiseError): void {
    const { u8, i32, length } = this.#waiting
    for (let at = 0; at < length; ) {
      const result = this.#cursor.moveTo(u8, i32, at + waitingHeadBytes)
      if (twoWordsAt(i32, at >>> 2) > from) {
        this.#waiting.length = Math.min(this.#waiting.length, at)
        this.fail(i32[(at >>> 2) + 2]!, result.id, error, i32[(at >>> 2) + 3] === 1 ? error.outcome : 'none')
      }
      at = result.start + result.bytes
    }
  }
}
