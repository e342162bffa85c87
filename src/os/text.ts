/**
 * Turns the bytes of a user's file into text. They are UTF-8, unless a byte order mark or the user
 * names another encoding. Nothing is guessed, and no byte is replaced.
 */
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'
import { type ErrorCode, SunwiseError } from '../base/errors.ts'

export type TextOptions = {
  /** Names the input in an error, such as "the configuration file a.json". */
  readonly name: string
  readonly code: ErrorCode
  /** A label of the Encoding Standard. A byte order mark overrides it. */
  readonly encoding?: string | undefined
  /** What to do about bytes that are not in the encoding. */
  readonly advice?: string
}

/** Joined files have a mark at the start of a line. */
const marks = /(?<=[\r\n])\ufeff/g

export class FileDecoder {
  readonly #decoder: InstanceType<typeof TextDecoder>
  readonly #options: TextOptions
  #lastCharacter = ''

  /** `head` has the first three bytes, or more. */
  constructor(head: Uint8Array, options: TextOptions) {
    this.#decoder = new TextDecoder(getBOMEncoding(head) ?? options.encoding, { fatal: true })
    this.#options = options
  }

  /** Returns the text of the next bytes, without byte order marks. @throws SunwiseError with the code of the options */
  decode(bytes: Uint8Array, isLast: boolean): string {
    const before = this.#lastCharacter
    try {
      const text = before + this.#decoder.decode(bytes, { stream: !isLast })
      this.#lastCharacter = text.slice(-1)
      return text.replace(marks, '').slice(before.length)
    } catch (cause) {
      const { name, code, advice = 'Save it as UTF-8' } = this.#options
      const encoding = this.#decoder.encoding.toUpperCase()
      throw new SunwiseError(code, `Cannot read ${name}: it is not text in ${encoding}. ${advice}`, { cause })
    }
  }
}

/** Returns the text of a whole file. @throws as `FileDecoder.decode` does */
export const decodeFile = (bytes: Uint8Array, options: TextOptions): string =>
  new FileDecoder(bytes, options).decode(bytes, true)
