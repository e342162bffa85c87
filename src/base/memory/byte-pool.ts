/**
 * Allocates small byte arrays as views of shared 64 KiB blocks. A view costs a fifth of a separate
 * array, which must be allocated, zeroed and swept. A block lives as long as any of its views, so
 * one small value that is kept can hold 64 KiB.
 *
 * A pool belongs to one thread. Large arrays get a buffer of their own.
 */
import { copyAligned, copyBytes } from '../bytes.ts'

const blockBytes = 64 * 1024
/** Size of the largest pooled array. It is a sixteenth of a block, which bounds the space lost at a block's end. */
export const pooledBytesMax = 4 * 1024

/** A block of a pool, with a view for each size of number. */
export class PoolBlock {
  readonly buffer: ArrayBuffer
  readonly u8: Uint8Array
  readonly i32: Int32Array
  readonly f64: Float64Array

  constructor(bytes: number) {
    this.buffer = new ArrayBuffer(bytes)
    this.u8 = new Uint8Array(this.buffer)
    this.i32 = new Int32Array(this.buffer)
    this.f64 = new Float64Array(this.buffer)
  }
}

export class BytePool {
  #block = new PoolBlock(0)
  /** Starts beyond the end, so that the first use allocates the first block. */
  #next = blockBytes + 1

  /** The block of the latest `reserve`. */
  get block(): PoolBlock {
    return this.#block
  }

  /** Returns `bytes` zeroed bytes. No part of a block is handed out twice. */
  allocate(bytes: number): Uint8Array {
    if (bytes > pooledBytesMax) return new Uint8Array(bytes)
    const at = this.reserve(bytes)
    return new Uint8Array(this.#block.buffer, at, bytes)
  }

  /** Returns a copy of at most `pooledBytesMax` bytes, which start at a multiple of 4 in `source`. */
  copyOfAligned(source: Int32Array, start: number, bytes: number): Uint8Array {
    const at = this.reserve(bytes)
    copyAligned(source, start, this.#block.i32, at, bytes)
    return new Uint8Array(this.#block.buffer, at, bytes)
  }

  /** Reserves at most `pooledBytesMax` bytes without creating a view. Returns their start in `block`, a multiple of 8. */
  reserve(bytes: number): number {
    if (bytes > blockBytes - this.#next) {
      this.#block = new PoolBlock(blockBytes)
      this.#next = 0
    }
    const at = this.#next
    this.#next += (bytes + 7) & ~7
    return at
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
