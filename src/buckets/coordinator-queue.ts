/**
 * Starts the requests of a coordinator's clients as far as the node has capacity. The others wait
 * in order, until shortly before their deadlines. A request that fits may pass those that wait,
 * except that the writes of a key keep their order.
 */

import { WaitQueue } from '../base/collections/wait-queue.ts'
import { SunwiseError } from '../base/errors.ts'
import { ByteBudget } from '../base/memory/byte-budget.ts'
import type { CoordinatorParts } from '../cluster/coordinator-parts.ts'
import { bucketsChanged, waitedTooLong } from '../cluster/request-errors.ts'
import { ThreadLimits } from '../config.ts'
import { FrameTrait, hasTrait } from '../engine/frames/frame-traits.ts'
import { type Handler, RequestFrame, type Service } from '../engine/frames/request-frame.ts'

/**
 * No further large write starts while those without a response have this size. It is a quarter of
 * the queue to a peer, which also carries their hedges and the responses to that peer. With more,
 * messages would be dropped, and the writes would miss their quorums.
 */
export const writeWindowBytes = 4 * 2 ** 20
/**
 * A write leaves the window after this time. It probably waits for a lock or a silent replica then,
 * and a few such writes must not block all others until their deadlines.
 */
export const writeWindowMs = 1000
/** Smaller requests are limited by their number. */
export const smallFrameBytesMax = 2048

export const tooManyRequests = (): SunwiseError =>
  new SunwiseError('OVERLOADED', 'Cannot accept the request: too many others wait at this node; try again')

/**
 * Returns whether a new request of `bytes` fits into a share of the budget. Requests in progress
 * never wait, although they may grow, for example by the records of replicas.
 */
export function hasCapacity(budget: ByteBudget, bytes: number, share: number): boolean {
  if (budget.requests >= share * ThreadLimits.pendingRequestsMax) return false
  return budget.bytes === 0 || budget.bytes + bytes <= share * budget.bytesMax
}

type LargeWrite = { readonly bytes: number; readonly untilMs: number }

export class CoordinatorQueue {
  readonly #parts: CoordinatorParts
  readonly #share: number
  readonly #waiting: WaitQueue
  readonly #waitingMemory: ByteBudget
  /** Number of waiting requests in each slot that has any. */
  readonly #waitingInSlot = new Map<number, number>()
  /** The writes in the window, oldest first. */
  readonly #window = new Set<LargeWrite>()
  #windowBytes = 0

  /** Requests start while less than `share` of the coordinator's budget is used. As much again may wait. */
  constructor(parts: CoordinatorParts, share: number) {
    this.#parts = parts
    this.#share = share
    this.#waiting = new WaitQueue(parts.clock)
    this.#waitingMemory = new ByteBudget(share * parts.budget.bytesMax)
  }

  get size(): number {
    return this.#waiting.size
  }

  /** Passes a request to its service, which checks that the client of a write still waits. */
  submit(service: Service, frame: RequestFrame, handler: Handler, token: number): void {
    this.#waiting.advance()
    // Unlike for `mayWrite`, a strong read that goes to the leader counts too.
    const isBehind = hasTrait(frame.kind, FrameTrait.writes) && this.#waitingInSlot.has(frame.slot)
    if (!isBehind && this.#mayStart(frame)) this.#start(service, frame, handler, token)
    else if (this.#waitingMemory.admits(frame.bytes))
      this.#wait(service, new RequestFrame().copy(frame), handler, token)
    else handler.onResult(tooManyRequests(), token)
  }

  tick(): void {
    for (const write of this.#window) {
      if (write.untilMs > this.#parts.clock.monotonicMs()) break
      this.#leaveWindow(write)
    }
    this.#waiting.tick()
  }

  #mayStart({ bytes }: RequestFrame): boolean {
    if (bytes > smallFrameBytesMax && this.#windowBytes >= writeWindowBytes) return false
    return hasCapacity(this.#parts.budget, bytes, this.#share)
  }

  #start(service: Service, frame: RequestFrame, handler: Handler, token: number): void {
    const { bytes } = frame
    if (bytes <= smallFrameBytesMax) return service.submit(frame, handler, token)
    const write = { bytes, untilMs: this.#parts.clock.monotonicMs() + writeWindowMs }
    const counted: Handler = {
      isAborted: () => handler.isAborted?.(token) === true,
      onResult: (result) => {
        this.#leaveWindow(write)
        handler.onResult(result, token)
        this.#waiting.advance()
      },
    }
    this.#windowBytes += bytes
    this.#window.add(write)
    service.submit(frame, counted, token)
  }

  #leaveWindow(write: LargeWrite): void {
    if (this.#window.delete(write)) this.#windowBytes -= write.bytes
  }

  /** Takes ownership of `frame`. */
  #wait(service: Service, frame: RequestFrame, handler: Handler, token: number): void {
    const { bucketOf, clock } = this.#parts
    const bucket = bucketOf(frame.bucketId)
    const endWait = (error: SunwiseError | undefined): void => {
      this.#waitingMemory.release(frame.capacity)
      this.#countInSlot(frame.slot, -1)
      if (error === undefined) this.#start(service, frame, handler, token)
      else handler.onResult(error, token)
      frame.release()
    }
    this.#waitingMemory.reserve(frame.capacity)
    this.#countInSlot(frame.slot, 1)
    this.#waiting.add(frame.deadlineMs(clock.monotonicMs()), {
      mayStart: () => this.#mayStart(frame),
      // The router has built the request from the bucket's settings, such as its time to live.
      start: () => endWait(bucketOf(frame.bucketId) === bucket ? undefined : bucketsChanged()),
      expire: () => endWait(waitedTooLong('other requests')),
    })
  }

  #countInSlot(slot: number, change: number): void {
    const count = (this.#waitingInSlot.get(slot) ?? 0) + change
    if (count > 0) this.#waitingInSlot.set(slot, count)
    else this.#waitingInSlot.delete(slot)
  }
}
