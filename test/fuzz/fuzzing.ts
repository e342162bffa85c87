/**
 * A simple, fast fuzzer: it tries up to millions of changed valid inputs and random bytes. It does
 * not shrink inputs. A failure reports the seed and the input. SUNWISE_TEST_SEED repeats a run, and
 * SUNWISE_TEST_SCALE makes it longer.
 */
import { type TestContext, test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { expectCoverage } from '../runner/quotas.ts'
import { scale, seed } from '../tier.ts'

/** Target number of executions, unless the time limit ends the run first. */
const executionsWanted = 1_000_000 * scale
const durationMsMax = 500 * scale
/** Fewer executions do not count as fuzzing, so a slow machine takes more time for them. */
const executionsMin = 2000

/** Values at which formats often break. */
const edges = [0, 1, 2, 3, 4, 7, 8, 15, 16, 31, 32, 63, 64, 127, 128, 129, 254, 255]

export type FuzzOptions = {
  /** Valid inputs. */
  readonly inputs: readonly Uint8Array[]
  /** Tokens with a meaning to the parser, inserted at random positions. */
  readonly words?: readonly string[]
  /** Maximum length of an input. Default: 4096. */
  readonly bytesMax?: number
  /** Whether the length of every input is a multiple of 4. */
  readonly isWords?: boolean
  /**
   * Parses one input, without changing it. Its buffer is reused for the next input. Returns true if
   * the parser accepted it. Throws if anything is wrong.
   */
  readonly check: (input: Uint8Array, random: SeededRandom) => boolean
}

/** Defines a test that runs `check` on as many inputs as time allows, a million by default. */
export function fuzz(name: string, makeOptions: (t: TestContext) => FuzzOptions): void {
  test(`Fuzzing: ${name} (slow)`, (t) => {
    const options = makeOptions(t)
    const random = new SeededRandom(`${name} ${seed}`)
    const changer = new Changer(options, random)
    const startMs = performance.now()
    let executions = 0
    let accepted = 0
    // Refusals throw errors. Their stack traces would cost more than everything else.
    const { stackTraceLimit } = Error
    Error.stackTraceLimit = 0
    let input: Uint8Array = new Uint8Array(0)
    try {
      while (executions < executionsWanted) {
        input = changer.next()
        if (options.check(input, random)) accepted++
        executions++
        if ((executions & 255) !== 0) continue
        if (executions >= executionsMin && performance.now() - startMs > durationMsMax) break
      }
    } catch (error) {
      const shown = JSON.stringify(textOf(input.subarray(0, 2000)))
      const what = error instanceof Error ? error.message : String(error)
      throw new Error(`Seed ${seed}, execution ${executions}, ${input.length} bytes: ${shown}: ${what}`, {
        cause: error,
      })
    } finally {
      Error.stackTraceLimit = stackTraceLimit
    }
    t.diagnostic(
      `seed ${seed}: ${executions} executions in ${Math.round(performance.now() - startMs)} ms, ${accepted} accepted`,
    )
    expectCoverage(t, { accepted, refused: executions - accepted }, ['accepted', 'refused'])
  })
}

/** Generates inputs. */
class Changer {
  readonly #inputs: readonly Uint8Array[]
  readonly #words: readonly Uint8Array[]
  readonly #random: SeededRandom
  readonly #buffer: Uint8Array
  readonly #grain: number
  #length = 0

  constructor({ inputs, words = [], bytesMax = 4096, isWords = false }: FuzzOptions, random: SeededRandom) {
    this.#inputs = inputs
    this.#words = words.map((word) => Buffer.from(word, 'latin1'))
    this.#random = random
    this.#grain = isWords ? 4 : 1
    this.#buffer = new Uint8Array(bytesMax)
  }

  next(): Uint8Array {
    const random = this.#random
    const draw = random.u32() & 63
    if (draw === 0) {
      this.#length = this.#below(Math.min(64, this.#buffer.length) + 1)
      for (let at = 0; at < this.#length; at++) this.#buffer[at] = random.u32()
      return this.#whole()
    }
    const input = this.#inputs[this.#below(this.#inputs.length)]!
    this.#length = Math.min(input.length, this.#buffer.length)
    this.#buffer.set(input.subarray(0, this.#length))
    // One input in 32 stays unchanged.
    if (draw <= 2) return this.#whole()
    for (let changes = 1 + (random.u32() & 3); changes > 0; changes--) this.#change()
    return this.#whole()
  }

  #whole(): Uint8Array {
    return this.#buffer.subarray(0, this.#length - (this.#length % this.#grain))
  }

  /** Returns a random integer below `bound`. Fast, with a negligible bias. */
  #below(bound: number): number {
    return Math.floor((this.#random.u32() / 0x1_0000_0000) * bound)
  }

  #change(): void {
    const buffer = this.#buffer
    const random = this.#random
    const draw = random.u32() & 15
    if (this.#length === 0 && draw < 8) return
    const at = this.#below(this.#length)
    switch (draw) {
      case 0:
      case 1:
      case 2:
        buffer[at]! ^= 1 << (random.u32() & 7)
        return
      case 3:
      case 4:
        buffer[at] = random.u32()
        return
      case 5:
      case 6:
        buffer[at] = edges[this.#below(edges.length)]!
        return
      case 7: {
        const word = at & ~3
        const value = random.u32() & 1 ? random.u32() : edges[this.#below(edges.length)]! - (random.u32() & 1 ? 256 : 0)
        for (let byte = 0; byte < 4 && word + byte < this.#length; byte++) buffer[word + byte] = value >>> (8 * byte)
        return
      }
      case 8:
      case 9:
        this.#length = this.#below(this.#length + 1)
        return
      case 10: {
        // Removes a piece.
        const bytes = this.#below(Math.min(16, this.#length - at) + 1)
        buffer.copyWithin(at, at + bytes, this.#length)
        this.#length -= bytes
        return
      }
      case 11: {
        // Repeats a piece.
        const bytes = Math.min(this.#below(24), this.#length - at, buffer.length - this.#length)
        if (bytes <= 0) return
        buffer.copyWithin(at + bytes, at, this.#length)
        this.#length += bytes
        return
      }
      case 12:
      case 13: {
        const word = this.#words.length > 0 ? this.#words[this.#below(this.#words.length)]! : undefined
        if (word !== undefined) this.#insert(at, word)
        else this.#insert(at, buffer.slice(this.#below(this.#length), this.#length).subarray(0, 8))
        return
      }
      case 14: {
        // Continues with the bytes of another input.
        const other = this.#inputs[this.#below(this.#inputs.length)]!
        const from = Math.min(at, other.length)
        const end = Math.min(other.length, buffer.length)
        buffer.set(other.subarray(from, end), from)
        this.#length = Math.max(from, end)
        return
      }
      default: {
        const bytes = Math.min(this.#below(8), buffer.length - this.#length)
        for (let byte = 0; byte < bytes; byte++) buffer[this.#length + byte] = random.u32()
        this.#length += bytes
      }
    }
  }

  #insert(at: number, piece: Uint8Array): void {
    const bytes = Math.min(piece.length, this.#buffer.length - this.#length)
    if (bytes <= 0) return
    this.#buffer.copyWithin(at + bytes, at, this.#length)
    this.#buffer.set(piece.subarray(0, bytes), at)
    this.#length += bytes
  }
}

/** Returns the bytes of a text with one byte per character. */
export function latin1Of(text: string): Uint8Array {
  return Buffer.from(text, 'latin1')
}

/** Returns the text of bytes, one character each. */
export function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1')
}
