/**
 * Allocates small byte arrays as views of shared 64 KiB blocks. A view costs a fifth of a separate
 * array, which must be allocated, zeroed and swept. A block lives as long as any of its views, so
 * one small value that is kept can hold 64 KiB.
 *
 * A pool belongs to one thread. Large arrays get a buffer of their own.
 */
import { copyBytes } from '../bytes.ts'

const blockBytes = 64 * 1024
/** Size of the largest pooled array. It is a sixteenth of a block, which bounds the space lost at a block's end. */
const pooledBytesMax = 4 * 1024

export class BytePool {
  #block = new ArrayBuffer(blockBytes)
  #next = 0

  /** Returns `bytes` zeroed bytes. No part of a block is handed out twice. */
  allocate(bytes: number): Uint8Array {
    if (bytes > pooledBytesMax) return new Uint8Array(bytes)
    if (bytes > blockBytes - this.#next) {
      this.#block = new ArrayBuffer(blockBytes)
      this.#next = 0
    }
    const view = new Uint8Array(this.#block, this.#next, bytes)
    this.#next += (bytes + 7) & ~7
    return view
  }
}

const pool = new BytePool()

/**
 * Returns memory for short-lived data, such as a message or a version in progress. It is a view of
 * a larger block: do not keep it for long, and do not transfer it to another thread.
 */
export function pooledBytes(bytes: number): Uint8Array {
  return pool.allocate(bytes)
}

/** Like `pooledBytes`, filled with a copy of `bytes[start, end)`. */
export function pooledCopyOf(bytes: Uint8Array, start = 0, end: number = bytes.length): Uint8Array {
  const copy = pool.allocate(end - start)
  copyBytes(bytes, start, copy, 0, end - start)
  return copy
}
