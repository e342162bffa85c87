/**
 * Lends buffers to the code that moves messages: frames, ring buffers and the transport. Each
 * thread has one pool.
 *
 * A value passes through about ten buffers on its way to the replicas. V8 counts each new one as
 * growth of the heap, so without the pool it would mark the whole heap every few megabytes.
 */

/** Two views of the same memory. */
export type PooledBuffer = { readonly u8: Uint8Array; readonly i32: Int32Array }

export const bufferBytesMin = 256
/** Maximum combined size of the unused buffers. */
export const idleBytesMax = 8 * 1024 * 1024

/** Unused buffers by size class. There are four classes for each power of two. */
const idle: PooledBuffer[][] = Array.from({ length: 4 * 32 }, () => [])
let idleBytes = 0
/** Unused buffers that are too large to keep. They are garbage, but are lent again until it is collected. */
const collectable: WeakRef<PooledBuffer>[][] = idle.map(() => [])
/** For each size class, the value of `misses` when a buffer was last returned. */
const usedAt = new Float64Array(idle.length)
/** Counts the buffers that had to be allocated. */
let misses = 0

function sizeClassOf(bytes: number): number {
  const last = Math.max(bytes, bufferBytesMin) - 1
  const shift = 29 - Math.clz32(last)
  return 4 * shift + ((last >>> shift) & 3)
}

function takeIdle(sizeClass: number): PooledBuffer | undefined {
  const buffer = idle[sizeClass]!.pop()
  if (buffer !== undefined) idleBytes -= buffer.u8.length
  return buffer
}

/** Returns a buffer of at least `bytes`, with arbitrary content. Its length is a multiple of 8. */
export function takeBuffer(bytes: number): PooledBuffer {
  const sizeClass = sizeClassOf(bytes)
  const buffer = takeIdle(sizeClass) ?? collectable[sizeClass]!.pop()?.deref()
  if (buffer !== undefined) return buffer
  misses++
  const memory = new ArrayBuffer((5 + (sizeClass & 3)) << (sizeClass >>> 2))
  return { u8: new Uint8Array(memory), i32: new Int32Array(memory) }
}

/**
 * Returns a buffer to the pool. Nothing may refer to its memory afterwards. A buffer that is never
 * returned is ordinary garbage.
 */
export function returnBuffer(buffer: PooledBuffer): void {
  const bytes = buffer.u8.length
  const sizeClass = sizeClassOf(bytes)
  if (2 * bytes > idleBytesMax) return void collectable[sizeClass]!.push(new WeakRef(buffer))
  idle[sizeClass]!.push(buffer)
  idleBytes += bytes
  usedAt[sizeClass] = misses
  while (idleBytes > idleBytesMax) takeIdle(leastRecentClass())
}

/** Returns the least recently used size class that has an unused buffer. Of several, the largest. */
function leastRecentClass(): number {
  let found = -1
  for (let sizeClass = 0; sizeClass < idle.length; sizeClass++) {
    if (idle[sizeClass]!.length > 0 && (found < 0 || usedAt[sizeClass]! <= usedAt[found]!)) found = sizeClass
  }
  return found
}
