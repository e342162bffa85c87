/**
 * Measures how long a thread ran, and how long it waited for a CPU. Only Linux counts this per
 * thread (Documentation/scheduler/sched-stats). The wait includes the time in which a cgroup was
 * throttled.
 */
import { openSync, readSync } from 'node:fs'

const path = '/proc/thread-self/schedstat'
const buffer = Buffer.alloc(128)
let ownFile: number | undefined

/**
 * Returns the descriptor of the file that counts the calling thread's waits. Any thread can read
 * it. Returns -1 if the system has none.
 */
export function runDelayFile(): number {
  ownFile ??= opened()
  return ownFile
}

/**
 * Returns how many milliseconds a thread was ready to run but had no CPU. Measures the owner
 * of `file`. Returns 0 if the system does not count this. A call takes a few
 * microseconds.
 */
export function runDelayMs(file: number): number {
  return threadTimesOf(file)?.waitMs ?? 0
}

export type ThreadTimes = { readonly runMs: number; readonly waitMs: number }

/** Returns the totals of the thread that owns `file`. Undefined if they are not available. */
export function threadTimesOf(file: number): ThreadTimes | undefined {
  if (file <= 0) return undefined
  try {
    const [runNs, waitNs] = buffer.toString('latin1', 0, readSync(file, buffer, 0, buffer.length, 0)).split(' ')
    const times = { runMs: Number(runNs) / 1e6, waitMs: Number(waitNs) / 1e6 }
    // If the thread has just ended, its descriptor may already belong to another file.
    return Number.isFinite(times.runMs + times.waitMs) ? times : undefined
  } catch {
    return undefined
  }
}

function opened(): number {
  if (process.platform !== 'linux') return -1
  try {
    return openSync(path, 'r')
  } catch {
    // Some kernels do not count this, and some sandboxes hide the file.
    return -1
  }
}
