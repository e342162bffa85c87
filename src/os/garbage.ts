/**
 * Limits the dead buffers that large reads leave in each thread of a server.
 *
 * Say 500 transactions each read 1 MB. The budgets let only a few run at a time, but each value is
 * copied several times on its way, and no single owner could free those copies. V8 would let more
 * than 100 MB of them accumulate in each thread, and malloc keeps a thread's peak. So a thread that
 * copies large values watches its memory outside the heap, and starts collections itself.
 */
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/** Smaller requests allocate enough objects on the heap to cause frequent collections anyway. */
const countedBytesMin = 64 * 1024
const checkEveryBytes = 512 * 1024
/** Growth after which the young generation is collected, which is cheap. */
const youngBytesMax = 8 * 2 ** 20
/** Growth that has survived those collections, after which the whole heap is collected. */
const oldBytesMax = 16 * 2 ** 20

let uncheckedBytes = 0
/**
 * The least memory outside the heap since the latest collection, and since the latest full one. One
 * reading after a collection would not do, because V8 frees the buffers in the background.
 */
let lowestBytes = Number.POSITIVE_INFINITY
let lowestSinceFullBytes = Number.POSITIVE_INFINITY

/** Lets this thread and all later ones start collections. The caller must own the process. */
export function enableCollections(): void {
  setFlagsFromString('--expose-gc')
  globalThis.gc ??= runInNewContext('gc')
}

/** Reports that a request has copied `bytes`. Does nothing without `enableCollections`. */
export function countCopied(bytes: number): void {
  if (bytes < countedBytesMin || globalThis.gc === undefined) return
  uncheckedBytes += bytes
  if (uncheckedBytes < checkEveryBytes) return
  uncheckedBytes = 0
  const usedBytes = getHeapStatistics().external_memory
  lowestBytes = Math.min(lowestBytes, usedBytes)
  lowestSinceFullBytes = Math.min(lowestSinceFullBytes, usedBytes)
  if (usedBytes < lowestBytes + youngBytesMax) return
  if (lowestBytes < lowestSinceFullBytes + oldBytesMax) globalThis.gc({ type: 'minor' })
  else {
    globalThis.gc()
    lowestSinceFullBytes = usedBytes
  }
  lowestBytes = usedBytes
}
