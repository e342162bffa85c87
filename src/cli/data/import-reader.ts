/**
 * Splits the input of an import into records: the lines of NDJSON, the objects that `jq` prints, or
 * the elements of one JSON array. The array may be inside an envelope, such as a response of etcd.
 * import-record.ts parses the records.
 *
 * Between chunks, it keeps at most one record of `recordBytesMax`. A longer record is skipped and
 * reported, and the import continues. An error in NDJSON affects only its line. An error between
 * array elements ends the import, because the rest cannot be interpreted.
 */

import { keyJsonBytesMax } from '../../config.ts'
import { type JsonFault, type JsonForm, JsonSplitter } from '../../server/http/parsing/json-splitter.ts'

/** A record or an error. `ordinal` counts non-empty lines or elements from 1. */
export type Piece = {
  readonly ordinal: number
  /** The position for messages: `line 7` or `element 7`. */
  readonly location: string
  /** The record without surrounding white space, owned by the receiver. Undefined if there is a `problem`. */
  readonly bytes: Uint8Array | undefined
  readonly problem: string | undefined
}

const problems: Partial<Record<JsonFault, string>> = {
  missingElement: 'a JSON value is missing, or a bracket has no opening one',
  missingComma: 'a comma is missing between two elements of the JSON array',
  textAfterArray: 'unexpected text after the JSON array',
  notClosed: 'the JSON array is not closed: the input may have been cut short',
}

/** The text around an array of records. */
export type Envelope = {
  /** Length of the text before the array. */
  readonly bytes: number
  /** Gets the text after the array. Returns a problem, or undefined. */
  readonly check: (trailer: string) => string | undefined
}

/** No more of the text after an array is read. */
const trailerBytesMax = 64 * 1024

/** Returns how the records are separated in a text that begins with `head`. */
export function formOf(head: string): JsonForm {
  const text = head.replace(/^[ \t\r\n]+/, '')
  if (text.startsWith('[')) return 'array'
  const isSpread = /^\{([^\n]*[{[,])?[ \t]*\r?\n|^\{[^\n]*(\n\s*["},]|\r[^\n])/.test(text)
  return isSpread ? 'values' : 'lines'
}

/** Call `push` for each chunk and then `end`. Each call returns the pieces that it completed. */
export class ImportReader {
  readonly splitter: JsonSplitter
  #ordinal = 0
  readonly #pieces: Piece[] = []
  readonly #envelope: Envelope | undefined
  #bytesToSkip: number
  /** The text after the array of an envelope, as Latin-1. Undefined until it begins. */
  #trailer: string | undefined

  constructor(form: JsonForm, bytesMax: number = keyJsonBytesMax, envelope?: Envelope) {
    this.#envelope = envelope
    this.#bytesToSkip = envelope?.bytes ?? 0
    const limits = { bytesMax, depthMax: Number.POSITIVE_INFINITY, membersMax: Number.POSITIVE_INFINITY }
    this.splitter = new JsonSplitter(form, limits, {
      element: (bytes, from, to) => this.#add(bytes.subarray(from, to), undefined),
      fault: (fault) => {
        if (fault === 'textAfterArray' && envelope !== undefined) this.#trailer = ''
        else this.#add(undefined, fault === 'tooLong' ? `longer than ${bytesMax} bytes` : problems[fault]!)
      },
    })
  }

  /** Whether further input would be ignored. */
  get isStopped(): boolean {
    return this.#trailer === undefined ? this.splitter.isStopped : this.#trailer.length >= trailerBytesMax
  }

  /** Returns the pieces that end in `chunk`. The reader then owns `chunk`. */
  push(chunk: Buffer): Piece[] {
    let rest = chunk.subarray(this.#bytesToSkip)
    this.#bytesToSkip -= chunk.length - rest.length
    if (this.#trailer === undefined) rest = rest.subarray(this.splitter.push(rest) - 1)
    if (this.#trailer !== undefined) this.#trailer += rest.toString('latin1', 0, trailerBytesMax - this.#trailer.length)
    return this.#pieces.splice(0)
  }

  /** Returns the last pieces: a line without a newline, or an error if the input is incomplete. */
  end(): Piece[] {
    this.splitter.end()
    const hasFault = this.splitter.isStopped && this.#trailer === undefined
    const problem = hasFault ? undefined : this.#envelope?.check(this.#trailer ?? '')
    if (problem !== undefined)
      this.#pieces.push({ ordinal: ++this.#ordinal, location: 'the end', bytes: undefined, problem })
    return this.#pieces.splice(0)
  }

  #add(bytes: Uint8Array | undefined, problem: string | undefined): void {
    const ordinal = ++this.#ordinal
    const { line } = this.splitter
    this.#pieces.push({ ordinal, location: line === undefined ? `element ${ordinal}` : `line ${line}`, bytes, problem })
  }
}
