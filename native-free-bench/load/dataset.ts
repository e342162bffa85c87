/**
 * The data of the cases: keys of 16 decimal digits, as in db_bench, and random values. The data
 * depends only on the sizes, so every system gets the same keys and values in the same order.
 */
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { ScrambledChooser } from './key-chooser.ts'

export const keyBytes = 16
export const defaultValueBytes = 100
/** A longer sample would not touch more of the CPU's cache. */
const sampleMax = 2 ** 20
const poolBytes = 2 ** 20

/** The mixed workload has larger values, and ten reads for each write. */
export const mixValueBytes = 1000
export const mixRecordBytes = keyBytes + mixValueBytes
export const mixReadShare = 10 / 11
export const isWriteOfMix = (call: number): boolean => call % 11 === 10

/** Returns the key of record `index`. */
export function keyText(index: number): string {
  return String(index).padStart(keyBytes, '0')
}

/** Returns the same key in a new buffer. */
export function keyBuffer(index: number): Buffer {
  const key = Buffer.allocUnsafe(keyBytes)
  for (let position = keyBytes - 1, rest = index; position >= 0; position--, rest = Math.floor(rest / 10)) {
    key[position] = 48 + (rest % 10)
  }
  return key
}

export class Dataset {
  readonly count: number
  readonly valueBytes: number
  /** Random record numbers, drawn in advance so that a round does not pay for them. */
  readonly sample: Uint32Array
  readonly #pool = Buffer.allocUnsafeSlow(poolBytes)
  #position = 0

  constructor(count: number, valueBytes = defaultValueBytes, distribution: 'uniform' | 'zipfian' = 'uniform') {
    this.count = count
    this.valueBytes = valueBytes
    const random = new SeededRandom('dataset')
    random.fill(this.#pool)
    const zipfian = distribution === 'zipfian' ? new ScrambledChooser(random, count) : undefined
    this.sample = Uint32Array.from({ length: Math.min(count, sampleMax) }, () => zipfian?.next() ?? random.below(count))
  }

  /** Returns the value of record `index`, without copying it. */
  value(index: number): Buffer {
    const start = (index * 61) % (poolBytes - this.valueBytes)
    return this.#pool.subarray(start, start + this.valueBytes)
  }

  /** Returns a string of as many bytes as a value, for record `index`. */
  text(index: number): string {
    return this.value(index).toString('base64').slice(0, this.valueBytes)
  }

  /** Returns the next record number of the sample. The sample repeats at its end. */
  nextIndex(): number {
    if (this.#position === this.sample.length) this.#position = 0
    return this.sample[this.#position++]!
  }

  /** Returns a function that cycles through the sample's keys. The strings are built in advance. */
  textKeys(): () => string {
    const keys = Array.from(this.sample, keyText)
    let position = 0
    return () => {
      if (position === keys.length) position = 0
      return keys[position++]!
    }
  }

  /** Like `textKeys`, but each call overwrites and returns the same buffer. */
  binaryKeys(): () => Buffer {
    const keys = Buffer.concat(Array.from(this.sample, keyBuffer))
    const key = Buffer.alloc(keyBytes)
    let start = 0
    return () => {
      if (start === keys.length) start = 0
      for (let offset = 0; offset < keyBytes; offset++) key[offset] = keys[start + offset]!
      start += keyBytes
      return key
    }
  }

  /** Returns all record numbers in order, in arrays of at most `size`. */
  *batches(size: number): Generator<number[]> {
    for (let first = 0; first < this.count; first += size) {
      yield Array.from({ length: Math.min(size, this.count - first) }, (_, offset) => first + offset)
    }
  }

  /** Throws unless a read returned a whole value. A miss would be faster than a hit. */
  checkLength(length: number | undefined): void {
    if (length !== this.valueBytes) throw new Error(`A read returned ${length} bytes instead of ${this.valueBytes}`)
  }
}
