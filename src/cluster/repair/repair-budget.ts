/**
 * Limits the bytes per second that this node spends on repair. All kinds of repair share one
 * budget, so they slow down client requests only to a fixed degree. Client requests do not need the
 * budget.
 *
 * hints       writes that replicas missed
 * exchanges   comparisons of partitions, and the keys that differ
 * moves       the same for partitions that move, or whose replicas are known to be behind
 * reads       what all of these read from this node's tables, also for other nodes
 *
 * It is a token bucket with one token per byte. Requests wait while it is empty. Each kind has its
 * own queue, and the kind that used the fewest bytes recently is next. So each waiting kind gets
 * its share, and an unused share goes to the others. A request may take more tokens than there are.
 * The next ones wait until the debt is paid, so large values pass at the same average rate.
 *
 * The size of a response is known only when it arrives, and is charged then. The same holds for a
 * read of tables. Such a read reserves `RepairLimits.repairStepBytes` until it ends. Otherwise all
 * waiting reads would start at once, because none has been charged yet.
 *
 * Without a configured rate, the chunks of transfers cost less while they slow down no client. Only
 * they notice that (replica/congestion.ts), so the other kinds keep the cautious default.
 *
 * Has no thread of its own: `tick` fills the bucket and starts waiting requests. The queues are
 * bounded by what their users have in flight.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { RepairLimits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import type { ReadBudget, Throttle } from '../replica/replica.ts'

export const repairKinds = ['hints', 'exchanges', 'moves', 'reads'] as const
export type RepairKind = (typeof repairKinds)[number]

type Waiting = { readonly bytes: number; readonly go: () => void }

/**
 * Capacity of the token bucket, in milliseconds at the full rate. It is longer than the time
 * between two ticks, but short enough to make bursts harmless.
 */
const burstMs = 200

export class RepairBudget implements ReadBudget {
  readonly #clock: Clock
  readonly #bytesPerMs: number
  readonly #tokensMax: number
  /** The share of its bytes that `discountChunk` returns. */
  readonly #discount: number
  #tokens: number
  #filledMs: number
  readonly #queues: Record<RepairKind, Waiting[]> = { hints: [], exchanges: [], moves: [], reads: [] }
  /**
   * Bytes of each kind since requests began to wait. When a kind starts to wait, its count is
   * raised to the lowest count among the waiting kinds. Otherwise a kind that was idle would take
   * the whole budget until it had caught up.
   */
  readonly #shares: Record<RepairKind, number> = { hints: 0, exchanges: 0, moves: 0, reads: 0 }
  /** Total bytes of each kind. */
  readonly used: Record<RepairKind, number> = { hints: 0, exchanges: 0, moves: 0, reads: 0 }
  /** The time that the budget has lost through `forfeit`. */
  yieldedMs = 0

  /** With a rate of 0, the defaults apply. */
  constructor(clock: Clock, bytesPerSecond: number) {
    assert(bytesPerSecond >= 0, 'The repair rate must not be negative')
    const { repairBytesPerSecondDefault, transferBytesPerSecondDefault } = RepairLimits
    this.#clock = clock
    this.#bytesPerMs = (bytesPerSecond || repairBytesPerSecondDefault) / 1000
    this.#discount = bytesPerSecond === 0 ? 1 - repairBytesPerSecondDefault / transferBytesPerSecondDefault : 0
    this.#tokensMax = this.#bytesPerMs * burstMs
    this.#tokens = this.#tokensMax
    this.#filledMs = clock.monotonicMs()
  }

  get bytesPerSecond(): number {
    return this.#bytesPerMs * 1000
  }

  /** Number of waiting requests. */
  get waiting(): number {
    return repairKinds.reduce((count, kind) => count + this.#queues[kind].length, 0)
  }

  /** Also true while requests wait, so that a new request cannot overtake them. */
  get isSpent(): boolean {
    this.#fill()
    return this.waiting > 0 || this.#tokens <= 0
  }

  /** Returns a throttle that charges calls to this kind of repair. */
  throttle(kind: RepairKind): Throttle {
    return { admit: (bytes, send) => this.request(kind, bytes, send), charge: (bytes) => this.charge(kind, bytes) }
  }

  /** Calls `go` when the budget allows it: immediately, or in a later `tick`. */
  request(kind: RepairKind, bytes: number, go: () => void): void {
    if (!this.isSpent) {
      this.charge(kind, bytes)
      return go()
    }
    if (this.#queues[kind].length === 0) {
      const others = repairKinds.filter((other) => this.#queues[other].length > 0).map((other) => this.#shares[other])
      // Bytes that were used while no request waited do not count.
      if (others.length === 0) for (const other of repairKinds) this.#shares[other] = 0
      else this.#shares[kind] = Math.max(this.#shares[kind], Math.min(...others))
    }
    this.#queues[kind].push({ bytes, go })
  }

  read(timeoutMs: number, start: Parameters<ReadBudget['read']>[1], expired: (error: SunwiseError) => void): void {
    const deadlineMs = this.#clock.monotonicMs() + timeoutMs
    // The size is not known yet, so the read queues with 0 bytes, and is charged when it ends.
    this.request('reads', 0, () => {
      if (this.#clock.monotonicMs() >= deadlineMs)
        return expired(new SunwiseError('TIMEOUT', 'The repair budget allowed no read before the deadline'))
      const reserved = RepairLimits.repairStepBytes
      this.#tokens -= reserved
      start((bytes) => {
        this.#tokens = Math.min(this.#tokensMax, this.#tokens + reserved)
        // The shard continues a read that has timed out, so that costs a full step. Other errors
        // are mostly refusals, which read nothing.
        if (typeof bytes === 'number') this.charge('reads', bytes)
        else this.charge('reads', bytes.code === 'TIMEOUT' ? reserved : 0)
        // The read may have cost less than it reserved, so the next one need not wait for a tick.
        this.tick()
      })
    })
  }

  /** Charges bytes that were already sent, received or read. */
  charge(kind: RepairKind, bytes: number): void {
    this.#tokens -= bytes
    if (this.waiting > 0) this.#shares[kind] += bytes
    this.used[kind] += bytes
  }

  /** Call this after a chunk was charged whose source is not congested. */
  discountChunk(bytes: number): void {
    if (this.#discount === 0) return
    this.#tokens += this.#discount * bytes
    this.tick()
  }

  /** Discards tokens without counting them as used, so that the next requests wait. */
  forfeit(bytes: number): void {
    this.#fill()
    this.#tokens -= bytes
    this.yieldedMs += bytes / this.#bytesPerMs
  }

  tick(): void {
    this.#fill()
    while (this.#tokens > 0) {
      const next = this.#next()
      if (next === undefined) return
      const { bytes, go } = this.#queues[next][0]!
      // Charge before the request leaves its queue, because shares count only while a request
      // waits.
      this.charge(next, bytes)
      this.#queues[next].shift()
      go()
    }
  }

  #fill(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#tokens = Math.min(this.#tokensMax, this.#tokens + (nowMs - this.#filledMs) * this.#bytesPerMs)
    this.#filledMs = nowMs
  }

  /** Returns the waiting kind with the smallest share. */
  #next(): RepairKind | undefined {
    let next: RepairKind | undefined
    for (const kind of repairKinds) {
      if (this.#queues[kind].length === 0) continue
      if (next === undefined || this.#shares[kind] < this.#shares[next]) next = kind
    }
    return next
  }
}
