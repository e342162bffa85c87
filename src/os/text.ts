/**
 * Turns the bytes of a user's file into text. They are UTF-8, unless a byte order mark or the user
 * names another encoding. Nothing is guessed.
 */
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'
import { type ErrorCode, SunwiseError } from '../base/errors.ts'

// The client loads this file. With an import of fs, `next build` would copy the whole project into a
// standalone build, and Jest with jsdom hides the global decoder.
const { closeSync, openSync, readSync } = process.getBuiltinModule('node:fs')
const { TextDecoder } = process.getBuiltinModule('node:util')

export type TextOptions = {
  /** Names the input in an error, such as "the configuration file a.json". */
  readonly name: string
  readonly code: ErrorCode
  /** A label of the Encoding Standard. A byte order mark overrides it. */
  readonly encoding?: string | undefined
  /** What to do about bytes that are not in the encoding. */
  readonly advice?: string
  /** For a whole file. The default is 1 MiB. */
  readonly bytesMax?: number
  /** Replaces bytes that are not in the encoding, for a format that ignores them. */
  readonly isLenient?: boolean
}

/** PEM is ASCII between comments in any encoding. A file may have all public authorities. */
export const pemText = { code: 'BAD_CONFIG', bytesMax: 16 * 1024 * 1024, isLenient: true } as const

const bytesMaxDefault = 1024 * 1024

const unreadable = ({ name, code }: TextOptions, why: string, cause?: unknown): SunwiseError =>
  new SunwiseError(code, `Cannot read ${name}: ${why}`, { cause })

/** Joined files have a mark at the start of a line. */
const marks = /(?<=[\r\n])\ufeff/g

export class FileDecoder {
  readonly #decoder: InstanceType<typeof TextDecoder>
  readonly #options: TextOptions
  #lastCharacter = ''

  /** `head` has the first three bytes, or more. */
  constructor(head: Uint8Array, options: TextOptions) {
    this.#decoder = new TextDecoder(getBOMEncoding(head) ?? options.encoding, { fatal: !options.isLenient })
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
      const { advice = 'Save it as UTF-8' } = this.#options
      const encoding = this.#decoder.encoding.toUpperCase()
      throw unreadable(this.#options, `it is not text in ${encoding}. ${advice}`, cause)
    }
  }
}

/** Returns the text of a whole file. @throws as `FileDecoder.decode` does, also if the file is too large */
export function decodeFile(bytes: Uint8Array, options: TextOptions): string {
  const { bytesMax = bytesMaxDefault, isLenient } = options
  if (bytes.length > bytesMax) throw unreadable(options, `it is too large. It may have at most ${bytesMax} bytes`)
  const text = new FileDecoder(bytes, options).decode(bytes, true)
  // Letters in UTF-16 are also valid UTF-8, with a zero after each.
  if (text.includes('\0') && !isLenient) throw unreadable(options, 'it has zero bytes, like UTF-16. Save it as UTF-8')
  return text
}

/** Reads a stream to its end or its limit. @throws as `decodeFile` does, or the error of the stream */
export async function readText(input: AsyncIterable<Uint8Array>, options: TextOptions): Promise<string> {
  const chunks: Uint8Array[] = []
  let length = 0
  for await (const chunk of input) {
    chunks.push(chunk)
    length += chunk.length
    if (length > (options.bytesMax ?? bytesMaxDefault)) break
  }
  return decodeFile(Buffer.concat(chunks), options)
}

/** Like `readText`. It does not ask for the size, because a pipe or a device has none. */
export function readTextSync(path: string, options: TextOptions): string {
  const descriptor = openSync(path, 'r')
  try {
    const bytes = Buffer.allocUnsafe((options.bytesMax ?? bytesMaxDefault) + 1)
    let length = 0
    for (let count = 1; count > 0 && length < bytes.length; length += count)
      count = readSync(descriptor, bytes, length, bytes.length - length, null)
    return decodeFile(bytes.subarray(0, length), options)
  } finally {
    closeSync(descriptor)
  }
}
