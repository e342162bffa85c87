/**
 * Times a fixed piece of work every two seconds, to tell a slow machine from a slow store.
 *
 * Say the work takes 10 ms, and later 20. If it waited 10 ms for a core, other threads kept the
 * machine busy, and they may be the store's. If it had a core all the time, the machine itself is
 * half as fast. So each timing has two parts, and only the time on a core counts as the machine's
 * speed. Unlike CPU time, it includes the time that the host of a virtual machine takes away.
 *
 * The work has its own thread, so that it does not delay the requests of the load generator.
 */
import { once } from 'node:events'
import { existsSync, openSync, readFileSync, readSync, writeSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'
import { runDelayFile, runDelayMs } from '../../src/os/run-delay.ts'
import { rounded } from '../harness/statistics.ts'

/** How long the work had a core, and how long it waited for one. */
export type ReferenceTime = { readonly runMs: number; readonly waitMs: number }

/** This many timings make up the current speed. They cover about as long as the measurement of a peak. */
const recentTimings = 7
const rounds = 1000

export class ReferenceWork implements AsyncDisposable {
  readonly #worker: Worker
  readonly #recent: ReferenceTime[] = []
  readonly #untaken: ReferenceTime[] = []
  /** The mean time on a core of the latest timings. */
  recentMs = Number.NaN

  private constructor(intervalMs: number) {
    this.#worker = new Worker(import.meta.filename, { workerData: { referenceIntervalMs: intervalMs } })
    this.#worker.on('message', (time: ReferenceTime) => {
      this.#untaken.push(time)
      if (this.#recent.push(time) > recentTimings) this.#recent.shift()
      this.recentMs = meanOf(this.#recent)!.runMs
    })
  }

  /** Resolves after the first timing. */
  static async start(intervalMs = 2000): Promise<ReferenceWork> {
    const work = new ReferenceWork(intervalMs)
    await once(work.#worker, 'message')
    return work
  }

  /** Returns the mean of the timings since the previous call, or undefined if there was none. */
  take(): ReferenceTime | undefined {
    return meanOf(this.#untaken.splice(0))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#worker.terminate()
  }
}

/** Returns undefined for no timings. */
export function meanOf(times: readonly ReferenceTime[]): ReferenceTime | undefined {
  const mean = (part: keyof ReferenceTime): number =>
    rounded(times.reduce((sum, time) => sum + time[part], 0) / times.length)
  return times.length === 0 ? undefined : { runMs: mean('runMs'), waitMs: mean('waitMs') }
}

/**
 * Returns the work, which is about half computation and half system calls. It uses no disk and
 * little memory, so that the store's use of them does not slow it down.
 */
function createWork(): () => void {
  const [zeros, nowhere] = [openSync('/dev/zero', 'r'), openSync('/dev/null', 'w')]
  const page = Buffer.alloc(4096)
  const words = new Int32Array(1024)
  const round = (): void => {
    for (let step = 0, hash = 1; step < 2 * words.length; step++) {
      hash = (Math.imul(hash ^ (hash >>> 15), 0x85ebca6b) + step) | 0
      words[hash & 1023]! += hash
    }
    readSync(zeros, page)
    writeSync(nowhere, page)
    existsSync('/dev/null')
  }
  return () => {
    for (let count = 0; count < rounds; count++) round()
  }
}

/** Reads the clock and this thread's waits for a core, without a wait between the two. */
function readTimes(): { readonly nowMs: number; readonly waitMs: number } {
  for (;;) {
    const times = { waitMs: runDelayMs(runDelayFile()), nowMs: performance.now() }
    if (runDelayMs(runDelayFile()) === times.waitMs) return times
  }
}

/** Returns how often this thread has given up its core to sleep. */
const sleeps = (): string => /^voluntary_ctxt_switches:.*/m.exec(readFileSync('/proc/thread-self/status', 'latin1'))![0]

/** Returns undefined if the thread slept, as when a garbage collection waits for its helper threads. */
function timeOnce(work: () => void): ReferenceTime | undefined {
  const sleepsBefore = sleeps()
  const before = readTimes()
  work()
  const after = readTimes()
  const waitMs = after.waitMs - before.waitMs
  return sleeps() === sleepsBefore ? { runMs: after.nowMs - before.nowMs - waitMs, waitMs } : undefined
}

async function timeRepeatedly(intervalMs: number): Promise<never> {
  if (runDelayFile() < 0) throw new Error('A long run needs /proc/thread-self/schedstat, which this kernel lacks')
  const work = createWork()
  // V8 compiles the work first.
  for (let count = 0; count < 20; count++) work()
  for (; ; await delay(intervalMs)) {
    const time = timeOnce(work)
    if (time !== undefined) parentPort!.postMessage(time)
  }
}

if (!isMainThread && workerData?.referenceIntervalMs !== undefined) await timeRepeatedly(workerData.referenceIntervalMs)
