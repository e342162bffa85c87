/**
 * Decides whether a thread that serves requests may read tables itself. A block in the kernel's
 * cache takes one or two microseconds, far less than handing the read to another thread. A block on
 * disk may take any time. So the thread reads directly while almost all recent reads were fast.
 * After a few slow ones, reads are asynchronous for a while. Trial reads then show whether direct
 * reads are fast again.
 *
 * A read can also be slow because the thread was preempted. If the system shows that the device
 * read nothing, the read does not count as slow.
 */
import type { Clock } from '../../../../env.ts'

/** Measures the reads of one thread. Call `begin` and `end` around each read. */
export type ReadPolicy = {
  mayWait(): boolean
  begin(): number
  /** Returns whether the read was slow. */
  end(startMs: number, bytes: number): boolean
}

const slowMs = 0.05
/** Minimum speed of reads from memory, in bytes per millisecond. */
const fastBytesPerMs = 1_000_000
/**
 * Number of reads in a window, and how many of them may be slow before the window's 99th percentile
 * exceeds `slowMs`.
 */
const windowReads = 256
const slowReadsMax = 2
/**
 * A thread stops reading directly for `backoffFactor` times the duration of its last slow read, but
 * for at least `backoffMsMin`. So it spends at most about a fiftieth of its time waiting.
 */
const backoffFactor = 50
const backoffMsMin = 5

/** Decides from the duration of recent reads. There is one instance per thread and disk. */
export class InlineReadPolicy implements ReadPolicy {
  readonly #clock: Clock
  readonly #deviceBytes: () => number | undefined
  #deviceBytesBefore: number
  #reads = 0
  #slowReads = 0
  #backoffUntilMs = Number.NEGATIVE_INFINITY
  #isBackingOff = false

  /**
   * `deviceBytes` returns the bytes that the device has read for this thread. Undefined: the system
   * does not report it.
   */
  constructor(clock: Clock, deviceBytes: () => number | undefined = () => undefined) {
    this.#clock = clock
    this.#deviceBytes = deviceBytes
    this.#deviceBytesBefore = deviceBytes() ?? 0
  }

  mayWait(): boolean {
    if (!this.#isBackingOff) return true
    if (this.#clock.monotonicMs() < this.#backoffUntilMs) return false
    this.#isBackingOff = false
    // A single slow read ends the trial.
    this.#reads = 0
    this.#slowReads = slowReadsMax
    return true
  }

  begin(): number {
    return this.#clock.monotonicMs()
  }

  end(startMs: number, bytes: number): boolean {
    const nowMs = this.#clock.monotonicMs()
    const isSlow = nowMs - startMs > slowMs + bytes / fastBytesPerMs && this.#wasOfDevice()
    if (isSlow && ++this.#slowReads > slowReadsMax) {
      this.#isBackingOff = true
      this.#backoffUntilMs = nowMs + Math.max(backoffMsMin, backoffFactor * (nowMs - startMs))
    } else if (++this.#reads >= windowReads) {
      this.#reads = 0
      this.#slowReads = 0
    }
    return isSlow
  }

  /** Whether the device has read anything since the last slow read. */
  #wasOfDevice(): boolean {
    const deviceBytes = this.#deviceBytes()
    if (deviceBytes === undefined) return true
    const before = this.#deviceBytesBefore
    this.#deviceBytesBefore = deviceBytes
    return deviceBytes !== before
  }
}
