/**
 * Keeps the replies of one connection in the order of their requests, and counts their memory. The
 * reply to the oldest request is encoded straight into the output. A later one waits in a buffer of
 * its own until all earlier requests have finished.
 */
import { ThreadLimits } from '../config.ts'
import { smallBufferBytes } from './admission.ts'
import { Output } from './output.ts'
import type { PipelinedRequest } from './pipelined-request.ts'
import { Reservation, type SharedBudget } from './shared-budget.ts'

/** Maximum number of requests of one connection whose replies are not in its output yet. */
export const pipelineDepthMax = 256
/** The connection stops parsing while more bytes of replies than this wait for earlier replies or for the client. */
export const unsentBytesMax = 256 * 1024
/** Maximum expected size of the replies to the unfinished requests. */
const expectedBytesMax = 8 * 1024 * 1024
const spareOutputs: Output[] = []

export class ReplyQueue<Request extends PipelinedRequest> {
  /** The oldest and the latest request whose reply is not in the output yet. */
  first: Request | undefined = undefined
  last: Request | undefined = undefined
  /** Size of the replies that wait for earlier ones. */
  earlyBytes = 0
  /** Upper bound of the size of the unsent replies that exceed `smallBufferBytes`. */
  largeBytes = 0
  /** The part of the thread's budget for responses that the unsent replies hold. */
  readonly memory: Reservation
  readonly #output: Output
  #depth = 0
  /** Number of unfinished requests that may have a large reply. */
  #expectedReplies = 0
  /**
   * Expected size of such a reply: a decaying maximum of the recent sizes. It starts high, so that
   * a new connection cannot start hundreds of reads of large values before the first reply shows
   * their size.
   */
  #expectedBytes = expectedBytesMax / 32
  /** Length of the output before the reply that is being encoded. */
  #replyStart = 0

  constructor(output: Output, responses: SharedBudget) {
    this.#output = output
    this.memory = new Reservation(responses)
  }

  /** Whether no further request may be added, because too many replies or too large ones are expected. */
  get isFull(): boolean {
    return this.#depth >= pipelineDepthMax || this.#expectedReplies * this.#expectedBytes >= expectedBytesMax
  }

  add(request: Request): void {
    if (this.last === undefined) this.first = request
    else this.last.next = request
    this.last = request
    this.#depth++
    if (request.mayHaveLargeReply) this.#expectedReplies++
  }

  /** Returns where to encode the reply to a request. Call `Connection.finish` right after encoding it. */
  outputFor(request: Request): Output {
    this.#replyStart = this.#output.length
    if (request === this.first) return this.#output
    request.reply ??= spareOutputs.pop() ?? new Output()
    return request.reply
  }

  /**
   * Resolves once a request is the oldest. Call this after its reply of `bytes` was dropped for
   * lack of memory. If it waited for memory any earlier, it could block the requests before it.
   */
  async untilFirst(request: Request, bytes: number): Promise<void> {
    this.#expectedBytes = Math.max(bytes, this.#expectedBytes)
    if (request === this.first) return
    const { promise, resolve } = Promise.withResolvers<void>()
    request.onFirst = resolve
    await promise
    request.onFirst = undefined
  }

  /** Counts the reply that was just encoded. Returns whether it is large. */
  finish(request: Request): boolean {
    const bytes = request === this.first ? this.#output.length - this.#replyStart : (request.reply?.length ?? 0)
    if (request !== this.first) this.earlyBytes += bytes
    if (request.mayHaveLargeReply) {
      this.#expectedReplies--
      this.#expectedBytes = Math.max(bytes, this.#expectedBytes - (this.#expectedBytes >> 3))
    }
    if (bytes > smallBufferBytes) this.largeBytes += bytes
    return bytes > smallBufferBytes
  }

  /** If the oldest request has finished, moves its reply to the output, and removes and returns the request. */
  shift(): Request | undefined {
    const request = this.first
    if (request?.state !== 'finished') return undefined
    const { reply } = request
    if (reply !== undefined) {
      this.earlyBytes -= reply.length
      reply.moveTo(this.#output)
      if (spareOutputs.length < ThreadLimits.pendingRequestsMax) spareOutputs.push(reply)
      request.reply = undefined
    }
    this.first = request.next
    if (this.first === undefined) this.last = undefined
    else this.first.onFirst?.()
    request.next = undefined
    this.#depth--
    return request
  }

  /**
   * Reserves the large replies in `memory`, or all unsent replies if they exceed `unsentBytesMax`.
   * Returns the unsent bytes that are not reserved, which the connection's permit must count.
   */
  reserve(user: string | undefined, unsentBytes: number): number {
    this.largeBytes = Math.min(this.largeBytes, unsentBytes)
    const reservedBytes = unsentBytes > unsentBytesMax ? unsentBytes : this.largeBytes
    if (reservedBytes === 0 || user === undefined) this.memory.release()
    else this.memory.resize(user, reservedBytes)
    return Math.max(0, unsentBytes - this.memory.amount)
  }

  /** Frees all replies, because the socket has closed. */
  clear(): void {
    for (let request = this.first; request !== undefined; request = request.next) request.reply?.clear()
    this.#output.clear()
    this.memory.release()
  }
}
