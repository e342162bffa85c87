/** Incompressible values, each derived from the number of its write. */
export class NumberedValues {
  static readonly bytesMin = 50
  static readonly bytesMax = 20_000
  readonly #pool: Buffer

  /** `fill` writes the bytes that all values are cut from. */
  constructor(fill: (into: Uint8Array) => void) {
    this.#pool = Buffer.alloc(1 << 20)
    fill(this.#pool)
  }

  /** Returns the value of a write: its number as text, then bytes that differ from those of nearby writes. */
  of(write: number): Buffer {
    const spread = Math.imul(write, 0x9e37_79b1) >>> 0
    const { bytesMin, bytesMax } = NumberedValues
    // Half of the values are small. The others have any size.
    const bound = (spread & 1) === 0 ? 600 : bytesMax
    const bytes = bytesMin + ((spread >>> 4) % (bound - bytesMin + 1))
    const start = (spread >>> 7) % (this.#pool.length - bytesMax)
    return Buffer.concat([Buffer.from(`${write} `), this.#pool.subarray(start, start + bytes)]).subarray(0, bytes)
  }

  /** Returns the write that created a value, or -1 if no write did. */
  writeOf(value: Buffer): number {
    const write = Number.parseInt(value.toString('latin1', 0, 16), 10)
    return Number.isSafeInteger(write) && this.of(write).equals(value) ? write : -1
  }
}
