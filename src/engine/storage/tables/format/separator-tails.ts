/**
 * The **tail** of a long separator (sstable.ts) is its rest from the ninth byte on. Tails are in the
 * heap of the meta, which stays in memory.
 *
 * Say keys are paths of 200 bytes in a few directories. Neighbours then differ only near their end,
 * so each separator is nearly a whole path. From format 9 on, a tail therefore refers to an earlier
 * one of the table, its **parent**, for the bytes with which both begin:
 *
 *   whole    u16 length of the rest | the tail
 *   shared   u16 length of the rest, plus 0x8000 | u16 shared bytes | u32 heap offset of the parent |
 *            the tail after the shared bytes
 *
 * The functions that read take the bytes of a meta, where its heap starts, and a tail's heap offset.
 */
import { type ByteWriter, compareBytes, copyBytes, noWords, u16At, u32At } from '../../../../base/bytes.ts'
import { StorageLimits } from '../../../../config.ts'

/** The index has this many bytes of the rest of each separator. */
export const inlineBytes = 8
const sharedFlag = 0x8000
const headerBytes = { whole: 2, shared: 8 } as const
/** The writer finds parents by their first 16, 32, 48 ... bytes. */
const stepBytes = 16
/** Number of beginnings that the writer remembers. A later one may replace an earlier one. */
const slots = 1 << 15

const parentCopy = new Uint8Array(4 + StorageLimits.storedKeyBytesMax)
const slotOfStep = new Int32Array(parentCopy.length / stepBytes + 1)

export const tailBytesAt = (u8: Uint8Array, heap: number, tail: number): number =>
  (u16At(u8, heap + tail) & ~sharedFlag) - inlineBytes

const sharedBytesAt = (u8: Uint8Array, at: number): number => (u16At(u8, at) & sharedFlag ? u16At(u8, at + 2) : 0)

/** Copies the first `bytes` of a tail to `target[to...]`. */
export function copyTail(
  u8: Uint8Array,
  heap: number,
  tail: number,
  bytes: number,
  target: Uint8Array,
  to: number,
): void {
  const at = heap + tail
  const shared = sharedBytesAt(u8, at)
  if (shared > 0) copyTail(u8, heap, u32At(u8, at + 4), shared, target, to)
  copyBytes(u8, at + (shared > 0 ? headerBytes.shared : headerBytes.whole), target, to + shared, bytes - shared)
}

/** Compares the first `bytes` of a tail with as many of `key[start, end)`. Positive: the tail is greater. */
export function compareTail(
  u8: Uint8Array,
  heap: number,
  tail: number,
  bytes: number,
  key: Uint8Array,
  start: number,
  end: number,
): number {
  const at = heap + tail
  const shared = sharedBytesAt(u8, at)
  const order = shared > 0 ? compareTail(u8, heap, u32At(u8, at + 4), shared, key, start, end) : 0
  const own = at + (shared > 0 ? headerBytes.shared : headerBytes.whole)
  return order || compareBytes(u8, own, own + bytes - shared, key, start + shared, Math.min(end, start + bytes))
}

/** Appends whole tails to a part of a heap, which begins at `heapOffset`. */
export class TailWriter {
  protected readonly heap: ByteWriter
  readonly #heapOffset: number

  constructor(heap: ByteWriter, heapOffset = 0) {
    this.heap = heap
    this.#heapOffset = heapOffset
  }

  /** Appends the tail `bytes[start, end)`, and returns its heap offset. */
  add(bytes: Uint8Array, start: number, end: number): number {
    const tail = this.#heapOffset + this.heap.length
    this.heap.u16(inlineBytes + end - start)
    this.heap.raw(bytes, start, end - start)
    return tail
  }
}

/** Appends tails to a whole heap, and lets them share their beginnings. */
export class SharingTailWriter extends TailWriter {
  /** By the hash of a beginning: the heap offset of a tail that has it, plus 1. Short keys never need it. */
  #tails = noWords

  override add(bytes: Uint8Array, start: number, end: number): number {
    const steps = Math.floor((end - start) / stepBytes)
    if (steps === 0) return super.add(bytes, start, end)
    if (this.#tails.length === 0) this.#tails = new Int32Array(slots)
    for (let step = 1, hash = 0x811c_9dc5 | 0, at = start; step <= steps; step++) {
      for (; at < start + step * stepBytes; at++) hash = Math.imul(hash ^ bytes[at]!, 0x0100_0193)
      slotOfStep[step] = (hash ^ (hash >>> 15)) & (slots - 1)
    }
    const { heap } = this
    const tail = heap.length
    const { parent, shared } = this.#findParent(steps, bytes, start, end)
    for (let step = steps; step * stepBytes > shared; step--) this.#tails[slotOfStep[step]!] = tail + 1
    if (shared === 0) return super.add(bytes, start, end)
    heap.u16((inlineBytes + end - start) | sharedFlag)
    heap.u16(shared)
    heap.u32(parent)
    heap.raw(bytes, start + shared, end - start - shared)
    return tail
  }

  /**
   * Returns the known tail that shares the most steps with `bytes[start, end)`. It shares fewer with
   * its own parent, which bounds the length of a chain.
   */
  #findParent(steps: number, bytes: Uint8Array, start: number, end: number): { parent: number; shared: number } {
    const u8 = this.heap.written
    for (let step = steps; step > 0; step--) {
      const parent = this.#tails[slotOfStep[step]!]! - 1
      if (parent < 0 || sharedBytesAt(u8, parent) >= step * stepBytes) continue
      const parentBytes = tailBytesAt(u8, 0, parent)
      copyTail(u8, 0, parent, parentBytes, parentCopy, 0)
      let shared = 0
      while (shared < parentBytes && start + shared < end && parentCopy[shared] === bytes[start + shared]) shared++
      if (shared >= step * stepBytes) return { parent, shared }
    }
    return { parent: 0, shared: 0 }
  }
}
