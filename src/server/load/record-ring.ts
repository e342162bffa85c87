/**
 * Carries a few small records from a serving thread to the node thread, which collects them twice a
 * second. Unlike a message, a record wakes no thread, and a busy node thread causes no backlog: at
 * the limit, further records are dropped.
 *
 *     0 i32 records written   4 i32 records read   8 slots of equal size
 */

/** `slotCount` is a power of two, and `slotBytes` a multiple of 4. */
export type RecordRingSize = { readonly slotCount: number; readonly slotBytes: number }

const headBytes = 8
const Word = { written: 0, read: 1 } as const

export const sizeOfRecordRing = ({ slotCount, slotBytes }: RecordRingSize): number => headBytes + slotCount * slotBytes

export class RecordRing {
  /** Two views of the slots. */
  readonly u8: Buffer
  readonly i32: Int32Array
  readonly #head: Int32Array
  readonly #size: RecordRingSize

  constructor(buffer: SharedArrayBuffer, offset: number, size: RecordRingSize) {
    this.u8 = Buffer.from(buffer, offset + headBytes, size.slotCount * size.slotBytes)
    this.i32 = new Int32Array(buffer, offset + headBytes, this.u8.length >>> 2)
    this.#head = new Int32Array(buffer, offset, 2)
    this.#size = size
  }

  /** Number of records that were not read yet. The writer may see a number that is slightly old. */
  get length(): number {
    return (this.#head[Word.written]! - this.#head[Word.read]!) | 0
  }

  /** Returns where the next record starts, or -1 if the ring is full. Call `commit` after writing it. */
  begin(): number {
    // An overloaded thread finds the ring full for most requests, and saves the atomic load then.
    if (this.length >= this.#size.slotCount) return -1
    // Orders the writes to the slot after the node thread's reads of it.
    Atomics.load(this.#head, Word.read)
    return this.#startOf(this.#head[Word.written]!)
  }

  commit(): void {
    Atomics.add(this.#head, Word.written, 1)
  }

  /** Removes and returns all records, oldest first. */
  read<Value>(decode: (start: number) => Value): Value[] {
    const values: Value[] = []
    const written = Atomics.load(this.#head, Word.written)
    for (let next = this.#head[Word.read]!; next !== written; next = (next + 1) | 0)
      values.push(decode(this.#startOf(next)))
    Atomics.store(this.#head, Word.read, written)
    return values
  }

  #startOf(record: number): number {
    return (record & (this.#size.slotCount - 1)) * this.#size.slotBytes
  }
}
