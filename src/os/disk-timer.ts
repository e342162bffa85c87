/**
 * Times the disk calls of one thread, and publishes the slow ones in shared memory. The node thread
 * reads that memory, so it notices a call even while the call blocks the calling thread.
 */
import { StorageLimits } from '../config.ts'
import { ControlWord } from '../storage/shard-memory.ts'

const Word = {
  /** Grows when a slow call ends, and while one is pending on the thread pool. */
  slowCalls: 0,
  /** Grows before and after each blocking call, so it is odd during one. */
  blockingCalls: 1,
} as const
const wordCount = 2
const tickMs = 50

/** A call on the thread pool. */
export type PendingCall = { leftMs: number }

/** Returns the memory of a shard's timer. */
export function diskTimerWordsOf(control: SharedArrayBuffer): Int32Array {
  return new Int32Array(control, 4 * ControlWord.diskTimer, wordCount)
}

/** Returns whether the thread of a timer is inside a blocking disk call. */
export function isBlockedOnDisk(words: Int32Array): boolean {
  return (Atomics.load(words, Word.blockingCalls) & 1) === 1
}

/** Returns whether a call was slow between two copies of a timer's memory. */
export function hadSlowCall(before: Int32Array, now: Int32Array): boolean {
  if (now[Word.slowCalls] !== before[Word.slowCalls]) return true
  return isBlockedOnDisk(now) && now[Word.blockingCalls] === before[Word.blockingCalls]
}

export class DiskTimer {
  readonly words: Int32Array
  readonly #pending = new Set<PendingCall>()
  #ticker: NodeJS.Timeout | undefined
  #blockedAtMs = 0

  constructor(words: Int32Array = new Int32Array(wordCount)) {
    this.words = words
  }

  beginBlocking(): void {
    this.#blockedAtMs = performance.now()
    Atomics.add(this.words, Word.blockingCalls, 1)
  }

  endBlocking(): void {
    if (performance.now() - this.#blockedAtMs >= StorageLimits.diskSlowMs) Atomics.add(this.words, Word.slowCalls, 1)
    Atomics.add(this.words, Word.blockingCalls, 1)
  }

  /** Starts to time a call on the thread pool, which counts as slow after `slowMs`. */
  begin(slowMs: number): PendingCall {
    const call = { leftMs: slowMs }
    this.#pending.add(call)
    this.#ticker ??= setInterval(() => this.#tick(), tickMs).unref()
    return call
  }

  end(call: PendingCall): void {
    this.#pending.delete(call)
  }

  /** Counts ticks instead of time, because a busy or paused thread also delays the callbacks. */
  #tick(): void {
    for (const call of this.#pending) {
      call.leftMs -= tickMs
      if (call.leftMs <= 0) Atomics.add(this.words, Word.slowCalls, 1)
    }
    if (this.#pending.size > 0) return
    clearInterval(this.#ticker)
    this.#ticker = undefined
  }
}
