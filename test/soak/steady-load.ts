/**
 * Reads and puts from one thread. Puts have a fixed rate. Reads have one too, or run at full speed.
 * At a fixed rate, a read's latency counts from when it was due, so it includes any stall of the
 * thread. The event loop runs between slices of reads, as it does in an application.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Histogram } from '../../native-free-bench/load/histogram.ts'

/** Duration of the reads between two iterations of the event loop. */
const sliceMs = 0.2
const putsWaitingMax = 1024
/** Maximum number of reads that wait for the disk. */
const readsWaitingMax = 256

export type SteadyRates = {
  readonly durationMs: number
  readonly putsPerMs: number
  /** Default: full speed. */
  readonly readsPerMs?: number | undefined
}

export type SteadyCounts = {
  readonly reads: number
  readonly puts: number
  readonly elapsedMs: number
}

export class SteadyLoad {
  /** Nanoseconds that the reads of the last run took. */
  readonly histogram = new Histogram()
  readonly #read: () => Promise<unknown> | undefined
  readonly #put: () => Promise<unknown>
  #putsWaiting = 0
  #readsWaiting = 0
  #error: unknown

  /** `read` returns undefined if it has completed synchronously. */
  constructor(read: () => Promise<unknown> | undefined, put: () => Promise<unknown>) {
    this.#read = read
    this.#put = put
  }

  /** Resolves when all calls have completed. Rejects if one has failed. */
  async run({ durationMs, putsPerMs, readsPerMs }: SteadyRates): Promise<SteadyCounts> {
    this.histogram.reset()
    let reads = 0
    let puts = 0
    const start = performance.now()
    let now = start
    while (now - start < durationMs) {
      if (this.#readsWaiting >= readsWaitingMax) {
        await nextTurn()
        now = performance.now()
        continue
      }
      const putsDue = Math.floor((now - start) * putsPerMs)
      // If the store makes writers wait, the rate drops. The count of puts shows that.
      while (puts < putsDue && this.#putsWaiting < putsWaitingMax) {
        this.#startPut()
        puts++
      }
      const sliceEnd = now + sliceMs
      if (readsPerMs === undefined) {
        while (now < sliceEnd) {
          this.#timeRead(now)
          now = performance.now()
          reads++
        }
      } else {
        for (now = performance.now(); now < sliceEnd; now = performance.now()) {
          const dueMs = start + reads / readsPerMs
          if (dueMs > now) continue
          this.#timeRead(dueMs)
          reads++
        }
      }
      await nextTurn()
      if (this.#error !== undefined) throw this.#error
      now = performance.now()
    }
    const elapsedMs = now - start
    while (this.#putsWaiting > 0 || this.#readsWaiting > 0) {
      await nextTurn()
      if (this.#error !== undefined) throw this.#error
    }
    return { reads, puts, elapsedMs }
  }

  #startPut(): void {
    this.#putsWaiting++
    this.#put().then(
      () => {
        this.#putsWaiting--
      },
      (error: unknown) => {
        this.#error = error
      },
    )
  }

  #timeRead(fromMs: number): void {
    const pending = this.#read()
    if (pending === undefined) {
      this.histogram.record((performance.now() - fromMs) * 1e6)
      return
    }
    this.#readsWaiting++
    pending.then(
      () => {
        this.#readsWaiting--
        this.histogram.record((performance.now() - fromMs) * 1e6)
      },
      (error: unknown) => {
        this.#error = error
      },
    )
  }
}
