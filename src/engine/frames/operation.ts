/**
 * The base class for requests that need several calls, such as a quorum read, and the pool of their
 * objects. A request allocates no object, closure or timer: it borrows an **operation** from a
 * pool, and one `tick` drives all operations.
 *
 * A callee may respond synchronously, so an operation may end while one of its methods is still on
 * the stack. It therefore keeps its buffers until all its methods have returned. A response may
 * also arrive after the operation has ended. So the pool reuses an operation only once all its
 * calls have ended.
 */
import { assert } from '../../base/assert.ts'
import type { SunwiseError } from '../../base/errors.ts'
import type { ByteBudget } from '../../base/memory/byte-budget.ts'
import { type Handler, RequestFrame, type Service } from './request-frame.ts'
import type { ResponseFrame } from './response-frame.ts'

/** A token has the index of a call in its low bits, and the attempt of the operation above them. */
const indexBits = 10
const attemptMask = (1 << (31 - indexBits)) - 1
/** A pool keeps at most this many unused operations. */
const idleMax = 4096

export abstract class Operation implements Handler {
  readonly frame = new RequestFrame()
  /** Set by the pool. `position` is the index in `pool.running`, or else a `Place`. */
  pool!: OperationPool<this>
  position = -1
  /** The time of the operation's previous tick, or -1 until its first has ended. */
  #tickedMs = -1
  #handler: Handler | undefined = undefined
  #token = 0
  #attempt = 0
  #calls = 0
  #depth = 0
  #heldBytes = 0
  #isCounted = false

  /** Resets the state, and makes the first calls. */
  protected abstract begin(): void
  /** Handles the response to a call of the current attempt. */
  protected abstract receive(result: ResponseFrame | SunwiseError, index: number): void
  /** Handles deadlines, hedges and retries. `previousMs` is the previous tick, or -1. */
  protected tick(_nowMs: number, _previousMs: number): void {}
  /** Releases the buffers and references of the subclass. */
  protected clear(): void {}

  get hasEnded(): boolean {
    return this.position < 0
  }

  get hasResponded(): boolean {
    return this.#handler === undefined
  }

  /** Runs the operation. The caller has filled `frame`. */
  start(handler: Handler, token: number): void {
    this.#handler = handler
    this.#token = token
    this.#tickedMs = -1
    this.hold(this.frame.capacity)
    this.#depth++
    try {
      this.begin()
    } catch (thrown) {
      // The caller reports the exception, so the handler must not get a second response later.
      this.#handler = undefined
      this.end()
      throw thrown
    }
    this.#leave()
  }

  onResult(result: ResponseFrame | SunwiseError, token: number): void {
    this.#calls--
    this.#depth++
    if (token >>> indexBits === this.#attempt) this.receive(result, token & ((1 << indexBits) - 1))
    this.#leave()
  }

  onTick(nowMs: number): void {
    this.#depth++
    if (!this.hasEnded) this.tick(nowMs, this.#tickedMs)
    this.#tickedMs = nowMs
    this.#leave()
  }

  isAborted(): boolean {
    return this.#handler?.isAborted?.(this.#token) === true
  }

  /** Returns the token for one more call, whose handler is this operation. `index` is below 1024. */
  protected tokenFor(index: number): number {
    this.#calls++
    return (this.#attempt << indexBits) | index
  }

  protected call(service: Service, frame: RequestFrame, index = 0): void {
    service.submit(frame, this, this.tokenFor(index))
  }

  /** The current attempt. If it changes during a call, the caller's earlier calls no longer count. */
  protected get attempt(): number {
    return this.#attempt
  }

  /** Begins a new attempt. Responses to all earlier calls are then ignored. */
  protected nextAttempt(): void {
    this.#attempt = (this.#attempt + 1) & attemptMask
  }

  /** Counts memory against the budget until the operation ends. */
  protected hold(bytes: number): void {
    this.#heldBytes += bytes
    this.pool.budget?.reserve(bytes)
  }

  /** Counts the operation as a pending request in the budget until it ends, or stops counting it. */
  protected count(isCounted = true): void {
    if (!isCounted) return this.#stopCounting()
    if (!this.#isCounted) this.pool.budget?.enter(0)
    this.#isCounted = true
  }

  #stopCounting(): void {
    if (this.#isCounted) this.pool.budget?.leave(0)
    this.#isCounted = false
  }

  /** Passes the response to the handler. The operation keeps running. */
  protected respond(result: ResponseFrame | SunwiseError): void {
    const handler = this.#handler
    assert(handler !== undefined, 'An operation must respond once')
    this.#handler = undefined
    handler.onResult(result, this.#token)
  }

  /** Ends the operation, and responds. */
  protected finish(result: ResponseFrame | SunwiseError): void {
    this.end()
    this.respond(result)
  }

  /** Ends the operation, and lets another service respond to its handler. */
  protected handOver(service: Service, frame: RequestFrame): void {
    const handler = this.#handler!
    this.#handler = undefined
    this.end()
    service.submit(frame, handler, this.#token)
  }

  protected end(): void {
    if (this.hasEnded) return
    this.nextAttempt()
    this.#stopCounting()
    this.pool.budget?.release(this.#heldBytes)
    this.#heldBytes = 0
    this.pool.remove(this)
  }

  #leave(): void {
    if (--this.#depth > 0 || this.position >= 0 || this.position === Place.idle) return
    if (this.position === Place.ended) {
      this.frame.release()
      this.clear()
      this.position = Place.cleared
    }
    if (this.#calls === 0) this.pool.recycle(this)
  }
}

/** The positions of operations that are not running. */
const Place = { ended: -1, cleared: -2, idle: -3 } as const

export class OperationPool<Type extends Operation> {
  readonly budget: ByteBudget | undefined
  readonly running: Type[] = []
  readonly #idle: Type[] = []
  readonly #create: () => Type

  constructor(create: () => Type, budget?: ByteBudget) {
    this.#create = create
    this.budget = budget
  }

  /** Returns an operation, which the caller must `start`. */
  take(): Type {
    const operation = this.#idle.pop() ?? this.#create()
    operation.pool = this
    operation.position = this.running.push(operation) - 1
    return operation
  }

  /** Starts an operation with a copy of `frame`. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const operation = this.take()
    operation.frame.copy(frame)
    operation.start(handler, token)
  }

  tick(nowMs: number): void {
    if (this.running.length > 0) for (const operation of this.running.slice()) operation.onTick(nowMs)
  }

  /** For `Operation` only. */
  remove(operation: Type): void {
    const last = this.running.pop()!
    if (last !== operation) this.running[operation.position] = last
    last.position = operation.position
    operation.position = Place.ended
  }

  /** For `Operation` only. */
  recycle(operation: Type): void {
    operation.position = Place.idle
    if (this.#idle.length < idleMax) this.#idle.push(operation)
  }
}

/** The handler for an operation that delivers its responses by itself. */
export const nobody: Handler = { onResult: () => {} }

/** Returns a handler that calls `done`. It allocates, so it is for calls off the hot path. */
export function handlerOf(done: (result: ResponseFrame | SunwiseError) => void): Handler {
  return { onResult: done }
}
