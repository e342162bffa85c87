/**
 * Generates the keys and values of a benchmark. A value identifies its record, and a read can check
 * every byte of it:
 *
 *     u32 record number | u32 nonce | window of a pool of random bytes
 *
 * The position of the window is derived from the nonce. A key is the record number in decimal
 * digits, padded on the left, as in db_bench. The pool depends only on the size of the values, so
 * one run can check the values of another.
 */
import { assert } from '../../base/assert.ts'
import { SeededRandom } from '../../base/seeded-random.ts'

const headerBytes = 8
/**
 * Number of bits of a window's position. The position is the high bits of a multiplicative hash,
 * which depend on all bits of the nonce.
 */
const windowBits = 20
const windowShift = 32 - windowBits

/** Minimum size for the record number and the nonce. */
export const valueSizeMin = headerBytes
/** Minimum size for all record numbers. */
export const keySizeMin = 10

export class BenchRecords {
  readonly keySize: number
  readonly valueSize: number
  readonly #pool: Buffer

  constructor(keySize: number, valueSize: number) {
    assert(keySize >= keySizeMin && valueSize >= valueSizeMin, 'Keys and values must have room for their record number')
    this.keySize = keySize
    this.valueSize = valueSize
    this.#pool = Buffer.allocUnsafeSlow(2 ** windowBits + valueSize)
    const random = new SeededRandom('bench values')
    for (let at = 0; at + 4 <= this.#pool.length; at += 4) this.#pool.writeUInt32LE(random.u32(), at)
    this.#pool.fill(0, this.#pool.length & ~3)
  }

  /** Writes the key of a record into `into`, which may be longer than the key. */
  writeKey(record: number, into: Uint8Array): void {
    let rest = record
    for (let position = this.keySize - 1; position >= 0; position--) {
      const next = Math.floor(rest / 10)
      into[position] = 48 + rest - next * 10
      rest = next
    }
  }

  /** Returns the key of a record in a new buffer. */
  key(record: number): Uint8Array {
    const key = Buffer.allocUnsafe(this.keySize)
    this.writeKey(record, key)
    return key
  }

  /** Returns a value for a record in a new buffer. */
  value(record: number, nonce: number): Uint8Array {
    const value = Buffer.allocUnsafe(this.valueSize)
    value.writeUInt32LE(record >>> 0, 0)
    value.writeUInt32LE(nonce >>> 0, 4)
    const from = this.#window(nonce)
    this.#pool.copy(value, headerBytes, from, from + this.valueSize - headerBytes)
    return value
  }

  /** Checks `value[0, length)` against the record. Returns what is wrong, or undefined. */
  fault(record: number, value: Buffer, length: number): string | undefined {
    if (length !== this.valueSize) return `has ${length} bytes instead of ${this.valueSize}`
    const owner = value.readUInt32LE(0)
    if (owner !== record >>> 0) return `is the value of record ${owner}`
    const from = this.#window(value.readUInt32LE(4))
    const order = this.#pool.compare(value, headerBytes, length, from, from + length - headerBytes)
    return order === 0 ? undefined : 'is not what was written'
  }

  #window(nonce: number): number {
    return Math.imul(nonce, 0x9e3779b1) >>> windowShift
  }
}
