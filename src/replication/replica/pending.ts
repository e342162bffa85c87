/**
 * The requests of one thread that wait for a shard or the node thread, in a fixed table of slots.
 * Its owner calls `sweep` to expire them. A request id combines the slot with a counter of its
 * uses. So a late response is recognised and dropped if the slot already serves another request.
 */
import { assert } from '../../base/assert.ts'
import { Limits } from '../../config.ts'

const slotBits = Math.log2(Limits.pendingRequestsMax)
const slotMask = Limits.pendingRequestsMax - 1
const generationMask = (1 << (32 - slotBits)) - 1

export class PendingTable<Request> {
  readonly #requests: (Request | undefined)[] = new Array(Limits.pendingRequestsMax).fill(undefined)
  readonly #deadlines = new Float64Array(Limits.pendingRequestsMax)
  readonly #shards = new Uint8Array(Limits.pendingRequestsMax)
  readonly #generations = new Uint32Array(Limits.pendingRequestsMax)
  readonly #free = new Uint16Array(Limits.pendingRequestsMax)
  #freeCount: number = Limits.pendingRequestsMax

  constructor() {
    for (let slot = 0; slot < Limits.pendingRequestsMax; slot++) {
      this.#free[slot] = Limits.pendingRequestsMax - 1 - slot
    }
  }

  get count(): number {
    return Limits.pendingRequestsMax - this.#freeCount
  }

  get isFull(): boolean {
    return this.#freeCount === 0
  }

  /** Adds a request and returns its id, a u32. The caller must check `isFull` first. */
  add(request: Request, shard: number, deadlineMs: number): number {
    assert(this.#freeCount > 0, 'There must be a free slot')
    const slot = this.#free[--this.#freeCount]!
    this.#requests[slot] = request
    this.#shards[slot] = shard
    this.#deadlines[slot] = deadlineMs
    return ((this.#generations[slot]! << slotBits) | slot) >>> 0
  }

  has(requestId: number): boolean {
    const slot = requestId & slotMask
    return this.#requests[slot] !== undefined && this.#generations[slot] === requestId >>> slotBits
  }

  /** Removes a request and returns it, or undefined if it is no longer there. */
  take(requestId: number): Request | undefined {
    const slot = requestId & slotMask
    const request = this.#requests[slot]
    if (request === undefined || this.#generations[slot] !== requestId >>> slotBits) return undefined
    this.#release(slot)
    return request
  }

  /** Removes every request whose deadline has passed. */
  sweep(nowMs: number, expired: (request: Request) => void): void {
    // Low slots are used first, so the loop ends early if few requests wait.
    let left = this.count
    for (let slot = 0; left > 0 && slot < Limits.pendingRequestsMax; slot++) {
      const request = this.#requests[slot]
      if (request === undefined) continue
      left--
      if (this.#deadlines[slot]! > nowMs) continue
      this.#release(slot)
      const before = this.count
      expired(request)
      // Requests that `expired` added may be in slots before the remaining ones.
      left += Math.max(0, this.count - before)
    }
  }

  /** Removes every request that waits for `shard`, or all requests if it is -1. */
  failShard(shard: number, failed: (request: Request) => void): void {
    for (let slot = 0; slot < Limits.pendingRequestsMax; slot++) {
      const request = this.#requests[slot]
      if (request === undefined || (shard >= 0 && this.#shards[slot] !== shard)) continue
      this.#release(slot)
      failed(request)
    }
  }

  /** Returns the requests that are in the table now. */
  requests(): ReadonlySet<Request> {
    const requests = new Set<Request>()
    const { count } = this
    for (let slot = 0; requests.size < count; slot++) {
      const request = this.#requests[slot]
      if (request !== undefined) requests.add(request)
    }
    return requests
  }

  #release(slot: number): void {
    this.#requests[slot] = undefined
    this.#generations[slot] = (this.#generations[slot]! + 1) & generationMask
    this.#free[this.#freeCount++] = slot
  }
}
