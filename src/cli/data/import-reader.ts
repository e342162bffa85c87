/**
 * Splits the input of an import into records: the lines of NDJSON, or the elements of one JSON
 * array. The first byte decides which. import-record.ts parses the records.
 *
 * Between chunks, it keeps at most one record of `recordBytesMax`. A longer record is skipped and
 * reported, and the import continues. An error in NDJSON affects only its line. An error between
 * array elements ends the import, because the rest cannot be interpreted.
 */

import { keyJsonBytesMax } from '../../config.ts'
import { type JsonFault, JsonSplitter } from '../../server/http/json-splitter.ts'

/** A record or an error. `ordinal` counts non-empty lines or elements from 1. */
export type Piece = {
  readonly ordinal: number
  /** The position for messages: `line 7` or `element 7`. */
  readonly location: string
  /**
   * The record without surrounding white space, owned by the receiver. Undefined if there is a
   * `problem`.
   */
  readonly bytes: Uint8Array | undefined
  readonly problem: string | undefined
}

const problems: Partial<Record<JsonFault, string>> = {
  missingElement: 'an element of the JSON array is missing',
  missingComma: 'a comma is missing between two elements of the JSON array',
  textAfterArray: 'unexpected text after the JSON array',
  notClosed: 'the JSON array is not closed: the input may have been cut short',
}

/** Call `push` for each chunk and then `end`. Each call returns the pieces that it completed. */
export class ImportReader {
  readonly splitter: JsonSplitter
  #ordinal = 0
  readonly #pieces: Piece[] = []

  constructor(bytesMax: number = keyJsonBytesMax) {
    const limits = { bytesMax, depthMax: Number.POSITIVE_INFINITY, membersMax: Number.POSITIVE_INFINITY }
    this.splitter = new JsonSplitter('detect', limits, {
      element: (bytes, from, to) => this.#add(bytes.subarray(from, to), undefined),
      fault: (fault) => this.#add(undefined, fault === 'tooLong' ? `longer than ${bytesMax} bytes` : problems[fault]!),
    })
  }

  /** Returns the pieces that end in `chunk`. The reader then owns `chunk`. */
  push(chunk: Buffer): Piece[] {
    this.splitter.push(chunk)
    return this.#pieces.splice(0)
  }

  /** Returns the last pieces: a line without a newline, or an error if an array is not closed. */
  end(): Piece[] {
    this.splitter.end()
    return this.#pieces.splice(0)
  }

  #add(bytes: Uint8Array | undefined, problem: string | undefined): void {
    const ordinal = ++this.#ordinal
    const { line } = this.splitter
    this.#pieces.push({ ordinal, location: line === undefined ? `element ${ordinal}` : `line ${line}`, bytes, problem })
  }
}
