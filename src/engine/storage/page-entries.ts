/**
 * Reads and writes the entries of a page of keys, as lists and transfers send them. Little-endian,
 * without gaps:
 *
 *   u16 keyBytes, u32 setBytes, key, set (engine/storage/portable-record.ts)
 */
import { type ByteWriter, u16At, u32At } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'

const headBytes = 6

/** Appends an entry whose key is `keyBytes` long and starts at `keyStart` of `source`. */
export function writeEntry(
  writer: ByteWriter,
  source: Uint8Array,
  keyStart: number,
  keyBytes: number,
  set: Uint8Array,
  setBytes = set.length,
): void {
  writer.u16(keyBytes)
  writer.u32(setBytes)
  writer.raw(source, keyStart, keyBytes)
  writer.raw(set, 0, setBytes)
}

/** Steps through entries without allocating. The bytes need not be trusted. */
export class EntryReader {
  readonly #bytes: Uint8Array
  readonly #limit: number
  readonly #keyBytesMax: number

  /** Positions of the current entry. Its set is between `keyEnd` and `end`. */
  start = 0
  keyStart = 0
  keyEnd = 0
  end: number
  /** Whether `next` stopped at an entry with an impossible length. */
  failed = false

  constructor(bytes: Uint8Array, start = 0, end = bytes.length, keyBytesMax: number = Limits.keyBytesMax) {
    this.#keyBytesMax = keyBytesMax
    this.#bytes = bytes
    this.#limit = end
    this.end = start
  }

  /** Moves to the next entry. False: there is none, or it is malformed. */
  next(): boolean {
    const start = this.end
    if (start >= this.#limit) return false
    const keyStart = start + headBytes
    const keyBytes = keyStart > this.#limit ? 0 : u16At(this.#bytes, start)
    const end = keyStart + keyBytes + u32At(this.#bytes, start + 2)
    this.failed = keyBytes === 0 || keyBytes > this.#keyBytesMax || end > this.#limit
    if (this.failed) return false
    this.start = start
    this.keyStart = keyStart
    this.keyEnd = keyStart + keyBytes
    this.end = end
    return true
  }

  /** A view of the current key. */
  get key(): Uint8Array {
    return this.#bytes.subarray(this.keyStart, this.keyEnd)
  }

  /** A view of the current set. */
  get set(): Uint8Array {
    return this.#bytes.subarray(this.keyEnd, this.end)
  }
}
