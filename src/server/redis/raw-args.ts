/**
 * Represents the arguments of a command as byte ranges of the input. Creating a string for each
 * argument costs more than all the parsing, and the most frequent commands need no strings
 * (key-call.ts).
 */
import { hasTextAt } from '../../base/bytes.ts'
import type { Args } from '../../model/redis/command.ts'

/**
 * Limits what stays allocated between commands: the length of the cached name, and the number of
 * arguments in `#bounds`.
 */
const keptLengthMax = 32
const noInput = Buffer.alloc(0)
const { latin1Slice } = Buffer.prototype

export class RawArgs {
  input: Buffer = noInput
  count = 0
  /** Where the command begins in `input`. */
  #offset = 0
  /**
   * The start and the end of each argument, relative to the command's start. An incomplete command
   * may move to another buffer when more input arrives.
   */
  #bounds: number[] = []
  /** The name of the latest command. Most pipelines repeat it. */
  #name = ''

  setBounds(index: number, start: number, end: number): void {
    this.#bounds[2 * index] = start
    this.#bounds[2 * index + 1] = end
  }

  /** Points at a complete command, whose bounds are set. */
  moveTo(input: Buffer, offset: number, count: number): this {
    this.input = input
    this.#offset = offset
    this.count = count
    return this
  }

  /** Points at a copy of strings that have one character per byte. */
  moveToTexts(texts: Args): this {
    let end = 0
    for (const [index, { length }] of texts.entries()) {
      this.setBounds(index, end, end + length)
      end += length
    }
    return this.moveTo(Buffer.from(texts.join(''), 'latin1'), 0, texts.length)
  }

  startOf(index: number): number {
    return this.#offset + this.#bounds[2 * index]!
  }

  endOf(index: number): number {
    return this.#offset + this.#bounds[2 * index + 1]!
  }

  lengthOf(index: number): number {
    return this.#bounds[2 * index + 1]! - this.#bounds[2 * index]!
  }

  /** Returns whether an argument is `word` in any case. `word` has only lower-case letters. */
  isWord(index: number, word: string): boolean {
    if (this.lengthOf(index) !== word.length) return false
    const { input } = this
    const start = this.startOf(index)
    for (let at = 0; at < word.length; at++) if ((input[start + at]! | 0x20) !== word.charCodeAt(at)) return false
    return true
  }

  /**
   * Returns the arguments as binary texts, which do not refer to the input. A binary text is a
   * string with one character per byte.
   */
  toTexts(): Args {
    const { input } = this
    const args = new Array<string>(this.count)
    for (let index = 0; index < args.length; index++) {
      const start = this.startOf(index)
      const end = this.endOf(index)
      const isKnown = index === 0 && end - start === this.#name.length && hasTextAt(input, start, this.#name)
      args[index] = isKnown ? this.#name : latin1Slice.call(input, start, end)
    }
    if (args.length > 0 && args[0]!.length <= keptLengthMax) this.#name = args[0]!
    return args
  }

  /** Drops the command, so that an idle connection does not keep its memory. */
  release(): void {
    this.input = noInput
    if (this.count > keptLengthMax) this.#bounds = []
  }
}
