/**
 * Blocks that a thread has read without blocking (table-finder.ts: load), and the thread's pool of
 * buffers for them. The garbage collector frees memory outside the heap late. Without the pool,
 * megabytes would pile up.
 */
import type { SunwiseError } from '../../../../base/errors.ts'

/** The result of a read, not checked yet. `u8` has the bytes that were read. */
export type LoadedBlock = {
  /** Version of the view in which the search needed the block. */
  readonly version: number
  readonly opening: number
  readonly block: number
  readonly u8: Uint8Array
  readonly error?: SunwiseError | undefined
}

export const noBlocks: readonly LoadedBlock[] = []

/**
 * Size and maximum number of pooled buffers. The size fits most blocks, and the number covers the
 * reads that are usually pending at a time.
 */
const spareBytes = 8 * 1024
const spareMax = 128
const spare: ArrayBuffer[] = []

/** Returns the memory that the buffer for a block of `bytes` takes. */
export function blockBufferBytes(bytes: number): number {
  return Math.max(bytes, spareBytes)
}

export function takeBlockBuffer(bytes: number): Uint8Array {
  if (bytes > spareBytes) return new Uint8Array(bytes)
  return new Uint8Array(spare.pop() ?? new ArrayBuffer(spareBytes), 0, bytes)
}

/** Takes back the buffers of blocks. They must no longer be in use. */
export function releaseBlocks(loaded: readonly LoadedBlock[]): void {
  for (const { u8 } of loaded) {
    const buffer = u8.buffer as ArrayBuffer
    if (buffer.byteLength === spareBytes && spare.length < spareMax) spare.push(buffer)
  }
}
