/**
 * How fast a simulated machine is, and what its node measures of that (src/node/member/speed-meter.ts).
 * The figures come from the simulated times of ticks and syncs, and never from the fault itself.
 */
import type { HostSpeed } from '../../../../src/cluster/membership/slowness-detector.ts'
import type { EventQueue } from '../event-queue.ts'

/** The CPU time of a message, unless a test sets `messageMs`. It fits into an iteration. */
const usualMessageMs = 0.02

const meanOf = (values: readonly number[]): number | undefined =>
  values.length === 0 ? undefined : values.reduce((sum, value) => sum + value) / values.length

export class MachineSpeed {
  readonly #events: EventQueue
  /** How long a sync of the log or a commit of the catalog takes. */
  syncMs = 0
  /** For how long each message of the data channel blocks the node, so that load makes it late. */
  messageMs = 0
  #blockingMs = 0
  #sample = this.#newSample(0)

  constructor(events: EventQueue) {
    this.#events = events
  }

  recordTick(dueMs: number): void {
    this.#sample.latesMs.push(this.#events.nowMs - dueMs)
  }

  recordSync(beganMs: number): void {
    this.#sample.syncsMs.push(this.#events.nowMs - beganMs)
  }

  recordMessage(): void {
    this.#sample.cpuMs += this.messageMs || usualMessageMs
    this.#blockingMs += this.messageMs
  }

  /** When a sync that is asked for now begins: after the work for the messages that led to it. */
  get syncBeginsMs(): number {
    return this.#events.nowMs + this.#blockingMs
  }

  /** Returns for how long the messages since the previous call block the node. */
  takeBlockingMs(): number {
    const blockingMs = this.#blockingMs
    this.#blockingMs = 0
    return blockingMs
  }

  /** Returns the figures since the previous call. */
  readonly measure = (): HostSpeed => {
    const { nowMs } = this.#events
    const { beganMs, cpuMs, latesMs, syncsMs } = this.#sample
    this.#sample = this.#newSample(nowMs)
    const cpuShare = Math.min(1, cpuMs / Math.max(1, nowMs - beganMs))
    const shortestSyncMs = syncsMs.length === 0 ? undefined : Math.min(...syncsMs)
    return { lateMs: meanOf(latesMs) ?? 0, cpuShare, syncMs: meanOf(syncsMs), shortestSyncMs }
  }

  /**
   * Returns a function that ends the syncs of one file in their order, each after `syncMs`.
   * `onThread` runs an action on the thread that waits, unless that thread has ended.
   */
  newSyncQueue(onThread: (action: () => void) => void): (finish: () => void) => void {
    const waiting: (() => void)[] = []
    return (finish) => {
      if (this.syncMs === 0 && waiting.length === 0) return finish()
      waiting.push(finish)
      this.#events.after(this.#blockingMs + this.syncMs, () => onThread(() => waiting.shift()!()))
    }
  }

  #newSample(beganMs: number) {
    return { beganMs, cpuMs: 0, latesMs: [] as number[], syncsMs: [] as number[] }
  }
}
