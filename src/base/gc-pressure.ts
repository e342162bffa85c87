/** V8 starts a collection when about this much memory outside the heap is new. */
const pressureBytesMin = 128 * 1024 * 1024

/**
 * Tells the garbage collector that `bytes` outside the heap are no longer used. Only a collection
 * frees a SharedArrayBuffer, but V8 does not count its size, so a quiet application may have none
 * for minutes. V8 does count an ArrayBuffer. This one is never touched, so it takes no memory.
 */
export function requestCollection(bytes: number): void {
  try {
    void new ArrayBuffer(Math.max(bytes, pressureBytesMin))
  } catch {
    // V8 has collected all garbage before it refuses an allocation.
  }
}
