/**
 * A **hashed row** is a row (rows.ts) with its hash. If the client has said that it knows this
 * hash, the node leaves the values out. An inventory stores all its keys in that short form.
 * Little-endian, without gaps:
 *
 *   page         hashed row*, ascending by partition, and within it by key
 *   hashed row   | size of the key u16 | size of hash and values u32 | key | hash 16 | value* |
 *
 * The hash is the first 16 bytes of the SHA-256 of the whole row, so no client can construct two
 * values with the same hash. hashed-rows.test.ts has the golden vector.
 */
import { type ByteWriter, equalBytes, plainBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { EntryReader, writeEntry } from '../../engine/storage/page-entries.ts'

/** The type of a page in HTTP, with the version of this format. */
export const hashedRowsContentType = 'application/vnd.sunwise.hashed-rows.v1'
/** The type of the hashes that a client knows. They follow each other without gaps, in any order. */
export const rowHashesContentType = 'application/vnd.sunwise.row-hashes.v1'

export const rowHashBytes = 16
/** The most hashes in one request. A page of a scan has about as many rows at most. */
export const rowHashesMax = 32_768

/** `hash` has one character for each byte. `values` are those of the row, or empty. */
export function writeHashedRow(writer: ByteWriter, key: Uint8Array, hash: string, values: Uint8Array): void {
  writer.u16(key.length)
  writer.u32(rowHashBytes + values.length)
  writer.raw(key)
  writer.rawText(hash)
  writer.raw(values)
}

/** Steps through hashed rows. Does not check their order or their values. */
export class HashedRowReader extends EntryReader {
  readonly #page: Uint8Array

  constructor(page: Uint8Array) {
    const plain = plainBytes(page)
    super(plain)
    this.#page = plain
  }

  /** @throws UNPROCESSABLE */
  override next(): boolean {
    const hasRow = super.next()
    if (this.failed || (hasRow && this.end < this.#hashEnd))
      throw new SunwiseError('UNPROCESSABLE', `A hashed row near byte ${this.end} of its page is malformed`)
    return hasRow
  }

  get #hashEnd(): number {
    return this.keyEnd + rowHashBytes
  }

  get hasValues(): boolean {
    return this.end > this.#hashEnd
  }

  hasHashOf(other: HashedRowReader): boolean {
    return equalBytes(this.#page, this.keyEnd, other.#page, other.keyEnd, rowHashBytes)
  }

  copyHash(into: ByteWriter): void {
    into.raw(this.#page, this.keyEnd, rowHashBytes)
  }

  /** Appends the hashed row without its values. */
  copyShort(into: ByteWriter): void {
    writeEntry(into, this.#page, this.keyStart, this.keyEnd - this.keyStart, this.set, rowHashBytes)
  }

  /** Appends the row without its hash. */
  copyRow(into: ByteWriter): void {
    const values = this.#page.subarray(this.#hashEnd, this.end)
    writeEntry(into, this.#page, this.keyStart, this.keyEnd - this.keyStart, values)
  }
}
