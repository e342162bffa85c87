/**
 * Recycles buffers for jobs that need many of them, such as compacting and writing tables. If each
 * job allocated its own, they would stay in memory long after the job, because the garbage
 * collector counts only their small wrappers. Recycled buffers cost no more than the largest job
 * needs, and their pages are faulted in only once.
 */
import { assert } from '../assert.ts'

export type BufferAllocator = {
  /**
   * Returns a buffer of at least `bytes` with arbitrary content. It starts at offset 0 of its
   * ArrayBuffer, whose length is a multiple of 8.
   */
  allocate(bytes: number): Uint8Array
  /**
   * Releases a buffer from `allocate` before the job ends. Any view of it will do. The caller must
   * not use it afterwards.
   */
  release(view: ArrayBufferView): void
}

/** Allocates each buffer and leaves it to the garbage collector. */
export const plainAllocator: BufferAllocator = {
  allocate: (bytes) => new Uint8Array(Math.ceil(bytes / 8) * 8),
  release: () => {},
}

const bytesMin = 1 << 10

/** Returns the bytes of a size class. There are four classes per power of two, so at most a fifth is wasted. */
function sizeOfClass(size: number): number {
  return (bytesMin / 4) * (4 + (size % 4)) * 2 ** Math.floor(size / 4)
}

/** Returns the smallest size class that holds `bytes`. */
function sizeOf(bytes: number): number {
  const wanted = Math.max(bytes, bytesMin) / bytesMin
  const power = Math.floor(Math.log2(wanted))
  return 4 * power + Math.ceil((wanted / 2 ** power - 1) * 4)
}

/** Keeps free buffers by size class. It serves one thread and one job at a time. */
export class PoolingAllocator implements BufferAllocator {
  readonly #keptBytesMax: number
  /** Free buffers by size class. */
  readonly #free: Uint8Array[][] = []
  readonly #allocated = new Map<ArrayBufferLike, Uint8Array>()
  freeBytes = 0

  /** `keptBytesMax` bounds the free memory that is kept when a job ends. */
  constructor(keptBytesMax: number) {
    this.#keptBytesMax = keptBytesMax
  }

  allocate(bytes: number): Uint8Array {
    const size = sizeOf(bytes)
    const kept = this.#free[size]?.pop()
    if (kept !== undefined) this.freeBytes -= kept.length
    const buffer = kept ?? new Uint8Array(sizeOfClass(size))
    this.#allocated.set(buffer.buffer, buffer)
    return buffer
  }

  release(view: ArrayBufferView): void {
    const buffer = this.#allocated.get(view.buffer)
    assert(buffer !== undefined, 'A buffer must be released exactly once')
    this.#allocated.delete(view.buffer)
    const size = sizeOf(buffer.length)
    this.#free[size] ??= []
    this.#free[size].push(buffer)
    this.freeBytes += buffer.length
  }

  /** Frees all buffers of the finished job. Drops the largest ones above `keptBytesMax`. */
  end(): void {
    for (const buffer of this.#allocated.values()) this.release(buffer)
    for (let size = this.#free.length - 1; size >= 0 && this.freeBytes > this.#keptBytesMax; size--) {
      const free = this.#free[size] ?? []
      while (free.length > 0 && this.freeBytes > this.#keptBytesMax) this.freeBytes -= free.pop()!.length
    }
  }
}
