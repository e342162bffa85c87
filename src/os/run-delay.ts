/**
 * Measures how long a thread waited for a CPU. Only Linux counts this per thread
 * (Documentation/scheduler/sched-stats).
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
  if (file < 0) return 0
  try {
    const bytes = readSync(file, buffer, 0, buffer.length, 0)
    return secondNumber(bytes) / 1e6
  } catch {
    return 0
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

/**
 * Returns the second of three numbers separated by spaces: nanoseconds running, nanoseconds
 * waiting, time slices.
 */
function secondNumber(bytes: number): number {
  let at = buffer.indexOf(0x20) + 1
  let number = 0
  for (; at > 0 && at < bytes && buffer[at] !== 0x20; at++) number = number * 10 + buffer[at]! - 0x30
  return number
}
