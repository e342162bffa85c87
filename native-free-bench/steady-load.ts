/**
 * Reads and puts of one thread at steady rates, or reads as fast as they go. At a rate of their own, reads are timed from when they were
 * meant to start, so that nothing which holds the thread up is left out. Between slices of work the event loop turns, as in an
 * application; that time counts.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Histogram } from './load/histogram.ts'

/** Slice of reads between two turns of the event loop. */
const sliceMs = 0.2
const putsWaitingMax = 1024
/** Reads that may wait for the disk beside others. */
const asidesMax = 256

export type SteadyRates = {
  readonly durationMs: number
  readonly putsPerMs: number
  /** Undefined: as fast as they go. */
  readonly readsPerMs?: number | undefined
}

export type SteadyCounts = {
  readonly reads: number
  readonly puts: number
  /** Reads that were not answered at once, since the disk is slow. */
  readonly asides: number
  readonly elapsedMs: number
}

export class SteadyLoad {
  /** Nanoseconds that the reads of the last run took. */
  readonly histogram = new Histogram()
  readonly #read: () => Promise<unknown> | undefined
  readonly #put: () => Promise<unknown>
  #waiting = 0
  #asides = 0
  #asidesOfRun = 0
  #refusal: unknown

  /** `read` gives undefined where it is answered already. */
  constructor(read: () => Promise<unknown> | undefined, put: () => Promise<unknown>) {
    this.#read = read
    this.#put = put
  }

  /** Settles when all that was begun is answered; rejects where anything was refused. */
  async run({ durationMs, putsPerMs, readsPerMs }: SteadyRates): Promise<SteadyCounts> {
    this.histogram.reset()
    this.#asidesOfRun = 0
    let reads = 0
    let puts = 0
    const start = performance.now()
    let now = start
    while (now - start < durationMs) {
      if (this.#asides >= asidesMax) {
        await nextTurn()
        now = performance.now()
        continue
      }
      const putsDue = Math.floor((now - start) * putsPerMs)
      // Where the store makes writers wait, the rate is not held: the count of puts says so.
      while (puts < putsDue && this.#waiting < putsWaitingMax) {
        this.#begin()
        puts++
      }
      const sliceEnd = now + sliceMs
      if (readsPerMs === undefined) {
        while (now < sliceEnd) {
          this.#timed(now)
          now = performance.now()
          reads++
        }
      } else {
        for (now = performance.now(); now < sliceEnd; now = performance.now()) {
          const meant = start + reads / readsPerMs
          if (meant > now) continue
          this.#timed(meant)
          reads++
        }
      }
      await nextTurn()
      if (this.#refusal !== undefined) throw this.#refusal
      now = performance.now()
    }
    const elapsedMs = now - start
    while (this.#waiting > 0 || this.#asides > 0) {
      await nextTurn()
      if (this.#refusal !== undefined) throw this.#refusal
    }
    return { reads, puts, asides: this.#asidesOfRun, elapsedMs }
  }

  #begin(): void {
    this.#waiting++
    this.#put().then(
      () => {
        this.#waiting--
      },
      (error: unknown) => {
        this.#refusal = error
      },
    )
  }

  /** One read, timed from `fromMs` to its answer. */
  #timed(fromMs: number): void {
    const aside = this.#read()
    if (aside === undefined) {
      this.histogram.record((performance.now() - fromMs) * 1e6)
      return
    }
    this.#asides++
    this.#asidesOfRun++
    aside.then(
      () => {
        this.#asides--
        this.histogram.record((performance.now() - fromMs) * 1e6)
      },
      (error: unknown) => {
        this.#refusal = error
      },
    )
  }
}
