/**
 * Counts what the threads of a simulated node read from its disk, and gives each byte a price in
 * simulated time. With a price of 0.02 ms, 200 KB take as long to read as a gigabyte on a real
 * disk. So small data shows work that grows with the stored data.
 *
 *   shard        A blocking read makes the shard busy. Until the price is paid, it takes no commands
 *                and has no ticks, and its responses wait. The node thread continues.
 *   node thread  It never blocks on a disk that has a price, like in production.
 *   background   Jobs already take a random time, and pay nothing. Nor do the recovery of a shard
 *                and the simulator's own checks.
 *
 * An asynchronous read ends after its own price, whatever else is being read.
 */
import type { ReadPolicy } from '../../../src/engine/storage/tables/reads/inline-read-policy.ts'
import type { EventQueue } from './event-queue.ts'

type Reader = 'shard' | 'node' | 'background'

export class DiskReads {
  readonly #events: EventQueue
  /** The reader that is running. */
  reader: Reader = 'shard'
  /** Bytes of each reader, in all runs of the node. */
  readonly bytes: Record<Reader, number> = { shard: 0, node: 0, background: 0 }
  msPerByte = 0
  /** Each read that begins now takes this much longer, and is asynchronous where it can be. */
  stallMs = 0
  /** Whether the shard reads as if the disk were fast. Otherwise it reads asynchronously where it can. */
  shardBlocks = false
  /** Simulated time at which the shard's blocking reads are paid. */
  busyUntilMs = 0
  /** Simulated time at which all reads so far have ended. */
  lastEndMs = 0

  constructor(events: EventQueue) {
    this.#events = events
  }

  get isShardBusy(): boolean {
    return this.busyUntilMs > this.#events.nowMs
  }

  /** Bytes that were read for requests and for repair. */
  get foregroundBytes(): number {
    return this.bytes.shard + this.bytes.node
  }

  policyOf(thread: 'shard' | 'node'): ReadPolicy {
    const mayWait = (): boolean =>
      this.stallMs === 0 && (this.msPerByte === 0 || (thread === 'shard' && this.shardBlocks))
    return { mayWait, begin: () => 0, end: () => false }
  }

  /** Runs `work`, and counts what it reads for `reader`. */
  as<Result>(reader: Reader, work: () => Result): Result {
    const before = this.reader
    this.reader = reader
    try {
      return work()
    } finally {
      this.reader = before
    }
  }

  /** Counts a read, and returns how long it takes. */
  charge(bytes: number): number {
    this.bytes[this.reader] += bytes
    const priceMs = this.reader === 'background' ? 0 : bytes * this.msPerByte + this.stallMs
    this.lastEndMs = Math.max(this.lastEndMs, this.#events.nowMs + priceMs)
    return priceMs
  }

  /** Counts a read that blocks its thread. */
  chargeBlocking(bytes: number): void {
    const priceMs = this.charge(bytes)
    if (priceMs === 0) return
    this.busyUntilMs = Math.max(this.busyUntilMs, this.#events.nowMs) + priceMs
    this.lastEndMs = Math.max(this.lastEndMs, this.busyUntilMs)
  }
}
