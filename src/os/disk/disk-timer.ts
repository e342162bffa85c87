/**
 * Times the disk calls of one thread, and publishes the slow ones in shared memory. The node thread
 * reads that memory, so it notices a call even while the call blocks the calling thread.
 * It also marks when calls kept requests waiting (disk-timeline.ts).
 */
import { LoadLimits, StorageLimits } from '../../config.ts'
import { ControlWord } from '../../engine/storage/shard-memory.ts'
import { monotonicMsAt } from '../clock.ts'
import type { DiskTimeline } from './disk-timeline.ts'

const Word = {
  /** Grows when a slow call ends, and while one is pending on the thread pool. */
  slowCalls: 0,
  /** Grows before and after each blocking call, so it is odd during one. */
  blockingCalls: 1,
  /** The low bits of the monotonic time at which the latest blocking call began. */
  blockedAtMs: 2,
  /** The syncs of the log since the last `takeSyncTimes`, their total time in microseconds, and the shortest or 0. */
  syncs: 3,
  syncUs: 4,
  shortestSyncUs: 5,
} as const
const wordCount = 6
const tickMs = 50

/**
 * A call on the thread pool. `sinceMs` is the time from which it has yet to be marked in the
 * timeline. It is NaN until the next tick if the caller has not read the clock, and undefined if no
 * request waits for the call.
 */
export type PendingCall = { leftMs: number; sinceMs: number | undefined }

/** Returns the memory of a shard's timer. */
export function diskTimerWordsOf(control: SharedArrayBuffer): Int32Array {
  return new Int32Array(control, 4 * ControlWord.diskTimer, wordCount)
}

/** Returns whether the thread of a timer is inside a blocking disk call. */
export function isBlockedOnDisk(words: Int32Array): boolean {
  return (Atomics.load(words, Word.blockingCalls) & 1) === 1
}

/** Marks the blocking call of a timer's thread, if there is one. That thread cannot do so until the call ends. */
export function markBlockingCall(words: Int32Array, timeline: DiskTimeline, nowMs: number): void {
  const blockedMs = isBlockedOnDisk(words) ? (Math.floor(nowMs) - Atomics.load(words, Word.blockedAtMs)) | 0 : 0
  if (blockedMs >= LoadLimits.slowCallMs) timeline.mark(nowMs - blockedMs, nowMs)
}

/** Returns whether a call was slow between two copies of a timer's memory. */
export function hadSlowCall(before: Int32Array, now: Int32Array): boolean {
  if (now[Word.slowCalls] !== before[Word.slowCalls]) return true
  return isBlockedOnDisk(now) && now[Word.blockingCalls] === before[Word.blockingCalls]
}

/** Returns the mean and the shortest time of the syncs of these timers since the previous call, if any has ended. */
export function takeSyncTimes(timers: readonly Int32Array[]): Record<'syncMs' | 'shortestSyncMs', number | undefined> {
  const take = (word: number): number[] => timers.map((words) => Atomics.exchange(words, word, 0) >>> 0)
  const total = (word: number): number => take(word).reduce((sum, value) => sum + value, 0)
  const syncs = total(Word.syncs)
  if (syncs === 0) return { syncMs: undefined, shortestSyncMs: undefined }
  const meanUs = total(Word.syncUs) / syncs
  const shortestUs = Math.min(meanUs, ...take(Word.shortestSyncUs).filter((timeUs) => timeUs > 0))
  return { syncMs: meanUs / 1000, shortestSyncMs: shortestUs / 1000 }
}

export class DiskTimer {
  readonly words: Int32Array
  readonly timeline: DiskTimeline | undefined
  readonly #pending = new Set<PendingCall>()
  #ticker: NodeJS.Timeout | undefined
  #blockedAtMs = 0

  constructor(words: Int32Array = new Int32Array(wordCount), timeline?: DiskTimeline) {
    this.words = words
    this.timeline = timeline
  }

  recordSync(durationMs: number): void {
    const timeUs = Math.ceil(1000 * durationMs)
    const shortestUs = Atomics.load(this.words, Word.shortestSyncUs)
    if (shortestUs === 0 || timeUs < shortestUs) Atomics.store(this.words, Word.shortestSyncUs, timeUs)
    Atomics.add(this.words, Word.syncUs, timeUs)
    Atomics.add(this.words, Word.syncs, 1)
  }

  beginBlocking(): void {
    this.#blockedAtMs = performance.now()
    this.words[Word.blockedAtMs] = monotonicMsAt(this.#blockedAtMs)
    Atomics.add(this.words, Word.blockingCalls, 1)
  }

  endBlocking(): void {
    const nowMs = performance.now()
    if (nowMs - this.#blockedAtMs >= StorageLimits.diskSlowMs) Atomics.add(this.words, Word.slowCalls, 1)
    if (nowMs - this.#blockedAtMs >= LoadLimits.slowCallMs) this.#mark(this.#blockedAtMs, nowMs)
    Atomics.add(this.words, Word.blockingCalls, 1)
  }

  /** Runs a call that may wait for the disk, so that the thread does not count as hung meanwhile. */
  blocking<Result>(call: () => Result): Result {
    this.beginBlocking()
    try {
      return call()
    } finally {
      this.endBlocking()
    }
  }

  /** Starts to time a call on the thread pool, which counts as slow after `slowMs`. See `PendingCall`. */
  begin(slowMs: number, sinceMs?: number): PendingCall {
    const call = { leftMs: slowMs, sinceMs }
    this.#pending.add(call)
    this.#ticker ??= setInterval(() => this.#tick(), tickMs).unref()
    return call
  }

  /** `startMs` and `endMs` are readings of `performance.now()`, if the caller has them. */
  end(call: PendingCall, startMs = 0, endMs = 0): void {
    this.#pending.delete(call)
    if (endMs - startMs >= LoadLimits.slowCallMs) this.#markPending(call, endMs)
  }

  /**
   * Marks at most a little more than one tick. After a longer time, the thread was busy, and the
   * call may have ended.
   */
  #markPending(call: PendingCall, nowMs: number): void {
    const { sinceMs } = call
    if (sinceMs === undefined) return
    if (!Number.isNaN(sinceMs)) this.#mark(sinceMs, Math.min(nowMs, sinceMs + 1.2 * tickMs))
    call.sinceMs = nowMs
  }

  #mark(fromMs: number, toMs: number): void {
    this.timeline?.mark(monotonicMsAt(fromMs), monotonicMsAt(toMs))
  }

  /** Counts ticks instead of time, because a busy or paused thread also delays the callbacks. */
  #tick(): void {
    const nowMs = performance.now()
    for (const call of this.#pending) {
      // A call that has only just begun may still turn out to be fast.
      if (!(nowMs - call.sinceMs! < LoadLimits.slowCallMs)) this.#markPending(call, nowMs)
      call.leftMs -= tickMs
      if (call.leftMs <= 0) Atomics.add(this.words, Word.slowCalls, 1)
    }
    if (this.#pending.size > 0) return
    clearInterval(this.#ticker)
    this.#ticker = undefined
  }
}
