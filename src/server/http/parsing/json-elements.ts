/**
 * Parses the JSON of request bodies. json-splitter.ts checks each element's size, nesting and
 * number of members before it is parsed. `JSON.parse` has no such limits: it recurses, allocates
 * whatever the text requests, and is slow with many integer-like names (CVE-2026-21717).
 *
 * The complete array elements of a chunk are parsed with one call, because a call costs as much as
 * a small element. A 16 MiB body is thus parsed in small steps and never blocks the thread.
 *
 * `JSON.parse` checks the syntax inside an element. It silently accepts repeated names, so they are
 * detected here: the object then has fewer names than were counted in the text.
 *
 * Some members are *verbatim*, such as the `value` of a put. Unless such a member is a string, the
 * element has its source, as bytes. It is data that the server only stores, so it may be nested
 * deeper than the rest, and have any number of members. `JSON.parse` then never sees it.
 *
 * A member that is too large to be valid becomes `Oversized`, and only the splitter reads it, chunk
 * by chunk. So refusing 15 MB costs one pass, and the other elements of the body still count.
 */
import { isAscii, isUtf8 } from 'node:buffer'
import { SunwiseError } from '../../../base/errors.ts'
import { tryParseJson } from '../../../base/json.ts'
import { ConnectionLimits } from '../../../config.ts'
import { sourcesOfMembers } from './json-source.ts'
import { isSpace, type JsonFault, type JsonLimits, JsonSplitter } from './json-splitter.ts'
import { isJson } from './json-syntax.ts'

type Members = Record<string, unknown>

/** The names of the verbatim members, and the size of the largest value that the server stores. */
export type Verbatim = { readonly names: readonly string[]; readonly bytesMax: number }

/** Stands for the value of a member that is too large to be valid. Not even its syntax was checked. */
export class Oversized {
  readonly bytes: number

  constructor(bytes: number) {
    this.bytes = bytes
  }
}

const quote = 0x22
const colon = 0x3a
const openBrace = 0x7b
const placeholder = Buffer.from('0')
const notUtf8 = 'The JSON is not valid UTF-8'
/**
 * The most that a byte of a value takes in a string: as base64 in which each character is an escape.
 * Padding and quotes take less than 3 such bytes.
 */
const escapedBytes = 8
/** No field but a value is this large. */
const fieldBytesMax = 1024 * 1024
/** A larger element is parsed member by member. */
const smallBytesMax = 64 * 1024

function refuse(detail: string): SunwiseError {
  return new SunwiseError('BAD_REQUEST', detail)
}

function errorOf(fault: JsonFault, { bytesMax, depthMax }: JsonLimits): SunwiseError {
  if (fault === 'tooLong') {
    return new SunwiseError('REQUEST_TOO_LARGE', `An element of the JSON is larger than ${bytesMax} bytes`)
  }
  const details = {
    tooDeep: `The JSON is nested deeper than ${depthMax}`,
    tooManyMembers: 'An element of the JSON has too many members',
    notArray: 'The JSON is not an array',
    missingElement: 'The JSON array has a missing element',
    missingComma: 'The JSON is malformed',
    textAfterArray: 'There is text after the JSON array',
    notClosed: 'The JSON array is not closed',
  }
  return refuse(details[fault])
}

/**
 * @throws SunwiseError `BAD_REQUEST` if it is not UTF-8 or not JSON, or an object repeats a name
 */
function parseElement(bytes: Buffer, topMembers: number): unknown {
  const value = tryParseJson(textOf(bytes))
  if (value === undefined) throw refuse('The JSON is malformed')
  return checkNames(value, topMembers)
}

function textOf(bytes: Buffer): string {
  if (!isUtf8(bytes)) throw refuse(notUtf8)
  return bytes.toString('utf8')
}

function nameOf(source: Buffer): string {
  if (source[0] !== quote) throw refuse('The JSON is malformed')
  if (source.length > fieldBytesMax) throw refuse(`A name in the JSON is longer than ${fieldBytesMax} bytes`)
  return parseElement(source, 0) as string
}

/** Returns a part of the bytes, without the white space at its ends. */
function trimmed(bytes: Buffer, from: number, to: number): Buffer {
  let start = from
  let end = to
  while (start < end && isSpace(bytes[start]!)) start++
  while (end > start && isSpace(bytes[end - 1]!)) end--
  return bytes.subarray(start, end)
}

function checkNames(value: unknown, topMembers: number): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
  let names = 0
  for (const _ in value) names++
  if (names !== topMembers) throw refuse('The JSON object has a duplicate name')
  return value
}

/**
 * Parses a complete JSON text as one element.
 * @throws SunwiseError `BAD_REQUEST`, `REQUEST_TOO_LARGE`
 */
export function parseJson(text: Buffer, limits: JsonLimits): unknown {
  let value: unknown
  const splitter = new JsonSplitter('document', limits, {
    element: (bytes, from, to, topMembers) => {
      value = parseElement(bytes.subarray(from, to), topMembers)
    },
    fault: (fault) => {
      throw fault === 'tooManyMembers' ? refuse('The JSON has too many members') : errorOf(fault, limits)
    },
  })
  splitter.push(text)
  splitter.end()
  if (value === undefined) throw refuse('The JSON is malformed')
  return value
}

/** Parses comma-separated JSON elements. Returns undefined if the text is malformed. */
function parseList(bytes: Buffer): readonly unknown[] | undefined {
  const encoding = isAscii(bytes) ? 'latin1' : 'utf8'
  if (encoding === 'utf8' && !isUtf8(bytes)) return undefined
  const text = bytes.toString(encoding)
  try {
    return JSON.parse(`[${text}]`) as readonly unknown[]
  } catch {
    return undefined
  }
}

/** Parses one body. Call `feed` for each chunk, then `end`. */
export class JsonElements {
  readonly #splitter: JsonSplitter
  readonly #limits: JsonLimits
  readonly #take: (element: unknown) => void
  readonly #verbatim: Verbatim
  /**
   * Adjacent elements that are not parsed yet. All are in `#pendingBytes`, and `#pending` has three
   * numbers for each: `from`, `to` and `topMembers`.
   */
  #pendingBytes: Buffer | undefined
  #pending: number[] = []

  /** `take` receives each parsed element in order. It can throw a SunwiseError to stop. */
  constructor(
    form: 'array' | 'lines',
    limits: JsonLimits,
    take: (element: unknown) => void,
    verbatim: Verbatim = { names: [], bytesMax: limits.bytesMax },
  ) {
    this.#limits = limits
    this.#take = take
    this.#verbatim = verbatim
    // The element itself is one more level.
    const outerLimits = {
      bytesMax: limits.bytesMax,
      depthMax: ConnectionLimits.jsonValueDepthMax + 1,
      membersMax: Number.POSITIVE_INFINITY,
    }
    this.#splitter = new JsonSplitter(form, outerLimits, {
      element: (bytes, from, to, topMembers) => {
        if (!this.#splitter.isWithin(limits) || to - from > smallBytesMax) {
          this.#parsePending()
          return take(this.#parseLarge(bytes.subarray(from, to)))
        }
        // One call can parse only elements that lie in the same buffer with commas between them.
        // Lines have no commas.
        if (form === 'lines' || bytes !== this.#pendingBytes) this.#parsePending()
        this.#pendingBytes = bytes
        this.#pending.push(from, to, topMembers)
      },
      fault: (fault) => {
        // Deliver the earlier elements first, so that the error is reported for the right one.
        this.#parsePending()
        throw errorOf(fault, { ...limits, depthMax: ConnectionLimits.jsonValueDepthMax })
      },
    })
  }

  /**
   * Processes the next chunk. Do not call it again after an error.
   * @throws SunwiseError for the first refused element
   */
  feed(chunk: Buffer): void {
    this.#splitter.push(chunk)
    this.#parsePending()
  }

  /**
   * Ends the body.
   * @throws SunwiseError if it is incomplete, or its last element is refused
   */
  end(): void {
    this.#splitter.end()
    this.#parsePending()
  }

  /** Parses all waiting elements with one call. If that fails, parses them one by one to find the faulty element. */
  #parsePending(): void {
    const bytes = this.#pendingBytes
    if (bytes === undefined) return
    const pending = this.#pending
    this.#pendingBytes = undefined
    this.#pending = []
    // A single element needs no list. `pending.at(-2)` is the end of the last element.
    const values = pending.length > 3 ? parseList(bytes.subarray(pending[0], pending.at(-2))) : undefined
    for (let at = 0; at < pending.length; at += 3) {
      const topMembers = pending[at + 2]!
      const element =
        values?.length === pending.length / 3
          ? checkNames(values[at / 3], topMembers)
          : parseElement(bytes.subarray(pending[at], pending[at + 1]), topMembers)
      if (this.#needsSources(element)) this.#addSources(element, bytes.toString('utf8', pending[at], pending[at + 1]))
      this.#take(element)
    }
  }

  /**
   * Parses an element that is large or exceeds the limits. Takes out the values that are strings,
   * verbatim or oversized. The rest must keep within the limits.
   */
  #parseLarge(bytes: Buffer): unknown {
    const separators = this.#splitter.separators()
    if (bytes[0] !== openBrace || separators === undefined) return parseJson(bytes, this.#limits)
    const taken: [name: string, value: unknown][] = []
    const rest: Buffer[] = []
    let restFrom = 0
    for (const [index, at] of separators.entries()) {
      if (bytes[at] !== colon) continue
      const name = nameOf(trimmed(bytes, (separators[index - 1] ?? 0) + 1, at))
      const end = separators[index + 1] ?? bytes.length - 1
      const value = this.#valueOf(name, trimmed(bytes, at + 1, end))
      if (value === undefined) continue
      taken.push([name, value])
      rest.push(bytes.subarray(restFrom, at + 1), placeholder)
      restFrom = end
    }
    const element = parseJson(Buffer.concat([...rest, bytes.subarray(restFrom)]), this.#limits) as Members
    for (const [name, value] of taken) element[name] = value
    return element
  }

  /** Returns a member's value, or undefined if it must be parsed with the rest of its element. */
  #valueOf(name: string, source: Buffer): unknown {
    const { names, bytesMax } = this.#verbatim
    if (source.length > Math.max(fieldBytesMax, escapedBytes * (bytesMax + 3))) return new Oversized(source.length)
    if (source[0] === quote) return parseElement(source, 0)
    if (!names.includes(name)) return undefined
    if (source.length > bytesMax) return new Oversized(source.length)
    if (!isUtf8(source)) throw refuse(notUtf8)
    if (!isJson(source)) throw refuse('The JSON is malformed')
    // A view would keep the whole element in memory.
    return Buffer.from(source)
  }

  #needsSources(element: unknown): element is Members {
    if (typeof element !== 'object') return false
    for (const name in element)
      if (typeof (element as Members)[name] !== 'string' && this.#verbatim.names.includes(name)) return true
    return false
  }

  #addSources(element: Members, text: string): void {
    for (const [name, source] of sourcesOfMembers(text))
      if (!source.startsWith('"') && this.#verbatim.names.includes(name)) element[name] = Buffer.from(source)
  }
}
