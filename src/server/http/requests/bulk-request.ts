/**
 * Runs a list, a batch or a transaction within the limits of its thread. Such a request may wait
 * twice: for capacity before it runs, and for the memory of its response, whose size is known only
 * afterwards. Both waits count against its time limit.
 */

import { waitMsOf } from '../../../base/collections/wait-queue.ts'
import { clientGone, tooLate } from '../../../cluster/request-errors.ts'
import { Limits } from '../../../config.ts'
import type { ReadOptions } from '../../../model/requests.ts'
import { countDropped } from '../../../os/free-memory.ts'
import { countCopied } from '../../../os/garbage.ts'
import { ReplyMemory } from '../../reply-memory.ts'
import { type HttpRequest, waitMsMin } from './http-request.ts'

export type BulkRequest<Result> = {
  /** Estimated memory of the data that it reads. */
  readonly expectedBytes: number
  readonly operations: number
  readonly timeoutMs: number
  /** A request that reads its keys one by one must pass `reserve` to the router. */
  readonly run: (timeoutMs: number, reserve: ReadOptions['reserve']) => Promise<Result>
  /** Returns the memory that the response needs. */
  readonly sizeOf: (result: Result) => number
  /** Frees the values of a result that is dropped. Returns the number of freed bytes. */
  readonly discard?: (result: Result) => number
  /**
   * Set if the request writes, and so must not run twice. Returns the result without the values
   * that were read, because the client must learn of its writes even if those values find no
   * memory.
   */
  readonly withoutValues?: ((result: Result) => Result) | undefined
}

/** Calls `done` with a result whose memory the request has reserved, or with an error. */
export function runBulk<Result>(
  request: HttpRequest,
  bulk: BulkRequest<Result>,
  done: (error: unknown, result?: Result) => void,
): void {
  new BulkRun(request, bulk)
    .result()
    .then((result) => done(undefined, result))
    .catch(done)
}

class BulkRun<Result> {
  readonly #request: HttpRequest
  readonly #bulk: BulkRequest<Result>
  readonly #sinceMs: number
  /** Size of the latest result, or its estimate if the reads were stopped. */
  #bytes = 0

  constructor(request: HttpRequest, bulk: BulkRequest<Result>) {
    this.#request = request
    this.#bulk = bulk
    this.#sinceMs = request.httpContext.clock.monotonicMs()
  }

  get #elapsedMs(): number {
    return Math.floor(this.#request.httpContext.clock.monotonicMs() - this.#sinceMs)
  }

  get #leftMs(): number {
    const elapsedMs = this.#elapsedMs
    return this.#bulk.timeoutMs - (elapsedMs < waitMsMin ? 0 : elapsedMs)
  }

  async result(): Promise<Result> {
    const { httpContext, user, connection } = this.#request
    const { expectedBytes, operations, timeoutMs } = this.#bulk
    const resources = httpContext.bulkResources(user, expectedBytes, operations)
    const wait = { waitMs: waitMsOf(timeoutMs), resources, signal: connection.closed }
    let queuedMs: number | undefined
    const start = (): Promise<Result | undefined> => {
      queuedMs = this.#elapsedMs
      return this.#bulk.withoutValues === undefined ? this.#read() : this.#write(queuedMs >= waitMsMin)
    }
    try {
      let result = await httpContext.bulkQueue.run(user, start, wait)
      while (result === undefined) {
        await this.#request.awaitResponseMemory(this.#bytes, this.#leftMs)
        result = await this.#read()
      }
      return result
    } finally {
      this.#request.waitedMs += queuedMs ?? this.#elapsedMs
    }
  }

  #run(reserve?: ReadOptions['reserve']): Promise<Result> {
    const leftMs = this.#leftMs
    if (leftMs <= 0) throw tooLate()
    if (this.#request.gone) throw clientGone()
    return this.#bulk.run(leftMs, reserve)
  }

  #reserve(result: Result): boolean {
    this.#bytes = this.#bulk.sizeOf(result)
    countCopied(this.#bytes)
    return this.#request.reserveResponse(this.#bytes)
  }

  /** Drops the result if there is no memory for it. */
  async #read(): Promise<Result | undefined> {
    const request = this.#request
    const memory = new ReplyMemory({
      admission: request.httpContext.admission,
      user: request.user,
      reads: this.#bulk.operations,
      bytesMax: Limits.responseBytesMax,
      reservedBytes: this.#bytes,
      // Only batches reserve their values, and a batch runs alone on its connection.
      isEarly: false,
    })
    let result: Result
    let neededBytes: number
    try {
      result = await this.#run(memory.reserve)
    } finally {
      neededBytes = memory.end()
    }
    if (neededBytes === 0 && this.#reserve(result)) return result
    request.releaseResponse()
    const freedBytes = this.#bulk.discard?.(result) ?? 0
    if (neededBytes > 0) this.#bytes = neededBytes
    else countDropped(Math.max(0, this.#bytes - freedBytes))
    return undefined
  }

  async #write(hasWaited: boolean): Promise<Result> {
    const { httpContext, user, connection } = this.#request
    if (hasWaited) {
      // The client may have given up, and written the keys through another node.
      await new Promise((resolve) => connection.whenCaughtUp(resolve))
      if (connection.hasEnded) throw clientGone()
    }
    const result = await this.#run()
    if (this.#reserve(result)) return result
    // The result waits in the memory of the running requests, so that fewer new ones start.
    const { bulkMemory } = httpContext
    const extraBytes = Math.max(0, this.#bytes - this.#bulk.expectedBytes)
    const mayWait = extraBytes === 0 || bulkMemory.fits(user, 0)
    bulkMemory.reserve(user, extraBytes)
    try {
      await this.#request.awaitResponseMemory(this.#bytes, mayWait ? this.#leftMs : 0)
      return result
    } catch {
      countDropped(this.#bytes)
      return this.#bulk.withoutValues!(result)
    } finally {
      bulkMemory.release(user, extraBytes)
    }
  }
}
