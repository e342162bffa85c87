/**
 * Decides when the unfinished requests of one connection may start. Requests run concurrently,
 * except that those with the same `orderKey` run in the order of their arrival. In the pipeline
 * `SET a, GET b, GET a`, the first two start at once, and the third becomes ready when the first
 * ends.
 */
import { alone, type PipelinedRequest, unordered } from './pipelined-request.ts'

/** Size of the hash table of unfinished requests. A power of two. */
const chainCount = 256

export class RequestOrder<Request extends PipelinedRequest> {
  /** Number of unfinished requests. */
  size = 0
  /** The unfinished request that runs alone. No request may be added while there is one. */
  alone: Request | undefined = undefined
  /** The request that `takeReady` returns next. */
  firstReady: Request | undefined = undefined
  #lastReady: Request | undefined = undefined
  /**
   * The latest unfinished request for each hash of an `orderKey`. The table is allocated on first
   * use, so that connections that never pipeline, such as watchers and subscribers, do not pay for
   * it.
   */
  #chains: (Request | undefined)[] | undefined = undefined
  /** A request that began as the only unfinished one. It enters `#chains` only if another follows before its end. */
  #unchained: Request | undefined = undefined

  /** Adds a request. Returns whether the caller must start it now. Otherwise `takeReady` returns it in its turn. */
  add(request: Request): boolean {
    this.size++
    request.state = 'waiting'
    request.hasWaited = !this.#chain(request)
    if (request.hasWaited) return false
    // Such a request starts only after the available input is parsed, so that later requests can be
    // combined with it.
    if (request.awaitsNeighbours) this.#setReady(request)
    return !request.awaitsNeighbours
  }

  /** Returns `firstReady`, which must exist. The caller must start it now. */
  takeReady(): Request {
    const request = this.firstReady!
    const { successor, sharedKind } = request
    this.firstReady = request.nextReady
    request.nextReady = undefined
    if (this.firstReady === undefined) this.#lastReady = undefined
    // Requests of the same `sharedKind`, such as two reads of a key, may run together. So the next
    // one need not wait for this one to end.
    if (sharedKind !== undefined && successor?.sharedKind === sharedKind) this.#setReady(successor)
    return request
  }

  /** Removes a finished request, and readies the request that waited for it. */
  remove(request: Request): void {
    this.size--
    if (request === this.#unchained) this.#unchained = undefined
    else if (request.orderKey >= 0) this.#unchain(request)
    if (request === this.alone) this.alone = undefined
    else if (this.size === 1 && this.alone?.state === 'waiting') this.#setReady(this.alone)
  }

  /** Records the place of a new request among the unfinished ones. Returns whether it may start. */
  #chain(request: Request): boolean {
    const { orderKey, sharedKind } = request
    if (orderKey === alone) this.alone = request
    // The negative keys are `unordered`, which never waits, and `alone`, which waits until it is
    // the only unfinished request.
    if (orderKey < 0) return orderKey === unordered || this.size === 1
    if (this.size === 1) {
      this.#unchained = request
      return true
    }
    this.#chains ??= new Array<Request | undefined>(chainCount).fill(undefined)
    if (this.#unchained !== undefined) this.#chains[this.#unchained.orderKey & (chainCount - 1)] = this.#unchained
    this.#unchained = undefined
    const earlier = this.#chains[orderKey & (chainCount - 1)]
    this.#chains[orderKey & (chainCount - 1)] = request
    if (earlier === undefined) return true
    request.earlier = earlier
    earlier.later = request
    const before = request.predecessor
    return (
      before === undefined ||
      (before.state === 'running' && sharedKind !== undefined && sharedKind === before.sharedKind)
    )
  }

  #unchain(request: Request): void {
    const { earlier, later, successor } = request
    // Requests that run together may end in any order. The successor must wait for all of them, so
    // it is not ready while this request has an unfinished predecessor.
    if (successor?.state === 'waiting' && request.predecessor === undefined) this.#setReady(successor)
    if (earlier !== undefined) earlier.later = later
    if (later !== undefined) later.earlier = earlier
    else this.#chains![request.orderKey & (chainCount - 1)] = earlier
    request.earlier = request.later = undefined
  }

  #setReady(request: Request): void {
    request.state = 'ready'
    if (this.#lastReady === undefined) this.firstReady = request
    else this.#lastReady.nextReady = request
    this.#lastReady = request
  }
}
