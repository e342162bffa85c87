/**
 * Splits a JSON array or JSON lines into elements while the text arrives. Each element's size,
 * nesting and number of members are checked before it is parsed. `JSON.parse` has no such limits:
 * it recurses, allocates whatever the text asks for, and is slow with many integer-like names
 * (CVE-2026-21717).
 *
 *     [ {...} , {...} ]          array: split at the commas of depth 1
 *     {...} \n {...} \n          lines: split at line feeds, blank lines are skipped
 *
 * The complete elements of a chunk are parsed with one call, because a call costs as much as a
 * small element. A 16 MiB body is thus parsed in small steps and never blocks the thread.
 *
 * `JSON.parse` checks the syntax inside an element. It silently accepts repeated names, so they are
 * detected here: the object then has fewer names than were counted in the text.
 */
import { isAscii, isUtf8 } from 'node:buffer'
import { SunwiseError } from '../../base/errors.ts'
import { GatheredBytes } from './gathered-bytes.ts'

/** Limits of one element. */
export type JsonLimits = {
  readonly bytesMax: number
  /** Maximum nesting of arrays and objects. */
  readonly depthMax: number
  /** Maximum number of object members and array items, at all depths together. */
  readonly membersMax: number
}

function refuse(detail: string): SunwiseError {
  return new SunwiseError('BAD_REQUEST', detail)
}

/** Tracks strings, depth and members of JSON text byte by byte. */
class JsonScan {
  depth = 0
  /**
   * Colons outside strings at depth 1. If the element is an object, this is its number of members.
   */
  topMembers = 0
  /** Colons and commas outside strings. */
  members = 0
  #inString = false
  #escaped = false

  get inString(): boolean {
    return this.#inString
  }

  /**
   * Skips ordinary characters inside a string. Returns the first index from `at` on that needs
   * `step`, or the end of `bytes`. Also stops at a line feed, although a valid string contains
   * none.
   */
  skip(bytes: Uint8Array, at: number): number {
    if (!this.#inString || this.#escaped) return at
    let next = at
    for (; next < bytes.length; next++) {
      const byte = bytes[next]!
      if (byte === 0x22 || byte === 0x5c || byte === 0x0a) break
    }
    return next
  }

  reset(): void {
    this.depth = 0
    this.topMembers = 0
    this.members = 0
    this.#inString = false
    this.#escaped = false
  }

  step(byte: number): void {
    if (this.#inString) {
      if (this.#escaped) this.#escaped = false
      else if (byte === 0x5c) this.#escaped = true
      else if (byte === 0x22) this.#inString = false
      return
    }
    switch (byte) {
      case 0x22:
        this.#inString = true
        break
      case 0x7b:
      case 0x5b:
        this.depth++
        break
      case 0x7d:
      case 0x5d:
        this.depth--
        break
      case 0x3a:
        this.members++
        if (this.depth === 1) this.topMembers++
        break
      case 0x2c:
        this.members++
    }
  }
}

/**
 * Parses one JSON element.
 * @throws SunwiseError `BAD_REQUEST` if it is not UTF-8 or not JSON, or an object repeats a name
 */
export function parseElement(bytes: Buffer, topMembers: number): unknown {
  if (!isUtf8(bytes)) throw refuse('The JSON is not valid UTF-8')
  let value: unknown
  try {
    value = JSON.parse(bytes.toString('utf8'))
  } catch {
    throw refuse('The JSON is malformed')
  }
  checkNames(value, topMembers)
  return value
}

function checkNames(value: unknown, topMembers: number): void {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return
  let names = 0
  for (const _ in value) names++
  if (names !== topMembers) throw refuse('The JSON object has a duplicate name')
}

/**
 * Parses a complete JSON text as one element.
 * @throws SunwiseError `BAD_REQUEST`
 */
export function parseJson(bytes: Buffer, limits: JsonLimits): unknown {
  const scan = new JsonScan()
  for (let index = 0; ; index++) {
    index = scan.skip(bytes, index)
    if (index >= bytes.length) break
    scan.step(bytes[index]!)
    if (scan.depth > limits.depthMax) throw refuse(`The JSON is nested deeper than ${limits.depthMax}`)
    if (scan.members > limits.membersMax) throw refuse('The JSON has too many members')
  }
  return parseElement(bytes, scan.topMembers)
}

/** Parses comma-separated JSON elements. Returns undefined if the text is malformed. */
function parseList(bytes: Buffer): readonly unknown[] | undefined {
  const text = isAscii(bytes) ? bytes.toString('latin1') : isUtf8(bytes) ? bytes.toString('utf8') : undefined
  if (text === undefined) return undefined
  try {
    return JSON.parse(`[${text}]`) as readonly unknown[]
  } catch {
    return undefined
  }
}

/** What the parser expects next. */
type State = 'start' | 'firstOrEnd' | 'element' | 'inside' | 'end'

/** Splits one body. Call `feed` for each chunk, then `end`. */
export class JsonElements {
  readonly #lines: boolean
  readonly #limits: JsonLimits
  readonly #take: (element: unknown) => SunwiseError | undefined
  readonly #scan = new JsonScan()
  #state: State
  /** The start of an element, from earlier chunks. */
  readonly #carried = new GatheredBytes()
  /**
   * The number of top-level members of each complete element in the current chunk that is not
   * parsed yet. These elements are at `#runFrom` to `#runTo`.
   */
  readonly #run: number[] = []
  #runFrom = 0
  #runTo = 0

  /** `take` receives each parsed element in order. It can return an error to stop. */
  constructor(form: 'array' | 'lines', limits: JsonLimits, take: (element: unknown) => SunwiseError | undefined) {
    this.#lines = form === 'lines'
    this.#limits = limits
    this.#take = take
    this.#state = this.#lines ? 'element' : 'start'
  }

  /**
   * Processes the next chunk. Returns the error of the first refused element. Do not call it again
   * after an error.
   */
  feed(chunk: Buffer): SunwiseError | undefined {
    let from = 0
    for (let at = 0; at < chunk.length; at++) {
      if (this.#state === 'inside') {
        at = this.#scan.skip(chunk, at)
        if (at === chunk.length) break
        const byte = chunk[at]!
        const cut = this.#lines
          ? byte === 0x0a
          : this.#scan.depth === 0 && !this.#scan.inString && (byte === 0x2c || byte === 0x5d)
        if (cut) {
          const error = this.#cut(chunk, from, at)
          if (error !== undefined) return error
          this.#state = this.#lines || byte === 0x2c ? 'element' : 'end'
          continue
        }
        this.#scan.step(byte)
        if (this.#scan.depth > this.#limits.depthMax) {
          return this.#parseRun(chunk) ?? refuse(`The JSON is nested deeper than ${this.#limits.depthMax}`)
        }
        if (this.#scan.members > this.#limits.membersMax) {
          return this.#parseRun(chunk) ?? refuse('An element of the JSON has too many members')
        }
        continue
      }
      const byte = chunk[at]!
      if (byte === 0x20 || byte === 0x09 || byte === 0x0a || byte === 0x0d) continue
      switch (this.#state) {
        case 'start':
          if (byte !== 0x5b) return refuse('The JSON is not an array')
          this.#state = 'firstOrEnd'
          break
        case 'end':
          return this.#parseRun(chunk) ?? refuse('There is text after the JSON array')
        default:
          if (byte === 0x5d && this.#state === 'firstOrEnd') {
            this.#state = 'end'
            break
          }
          if (byte === 0x5d || byte === 0x2c) {
            return this.#parseRun(chunk) ?? refuse('The JSON array has a missing element')
          }
          this.#state = 'inside'
          this.#scan.reset()
          this.#scan.step(byte)
          from = at
      }
    }
    const error = this.#parseRun(chunk)
    if (error !== undefined) return error
    if (this.#state === 'inside') {
      this.#carried.add(chunk.subarray(from))
      if (this.#carried.length > this.#limits.bytesMax) return this.#tooLong()
    }
    return undefined
  }

  /** Ends the body. Returns an error if it is incomplete. */
  end(): SunwiseError | undefined {
    if (this.#lines) {
      return this.#state === 'inside' ? this.#element(Buffer.alloc(0), 0, 0, this.#scan.topMembers) : undefined
    }
    return this.#state === 'end' ? undefined : refuse('The JSON array is not closed')
  }

  /**
   * Ends an element at `to`. Elements of an array are parsed later, together with the next ones. A
   * line is parsed now, and so is an element that began in an earlier chunk.
   */
  #cut(chunk: Buffer, from: number, to: number): SunwiseError | undefined {
    const { topMembers } = this.#scan
    if (this.#lines || this.#carried.length > 0) return this.#element(chunk, from, to, topMembers)
    if (to - from > this.#limits.bytesMax) return this.#parseRun(chunk) ?? this.#tooLong()
    if (this.#run.length === 0) this.#runFrom = from
    this.#run.push(topMembers)
    this.#runTo = to
    return undefined
  }

  /**
   * Parses all waiting elements with one call. If that fails, parses them one by one to find the
   * faulty element.
   */
  #parseRun(chunk: Buffer): SunwiseError | undefined {
    const run = this.#run
    if (run.length === 0) return undefined
    const bytes = chunk.subarray(this.#runFrom, this.#runTo)
    const values = parseList(bytes)
    try {
      if (values === undefined || values.length !== run.length) return this.#parseEach(bytes)
      for (let index = 0; index < run.length; index++) {
        checkNames(values[index], run[index]!)
        const error = this.#take(values[index])
        if (error !== undefined) return error
      }
    } catch (thrown) {
      if (thrown instanceof SunwiseError) return thrown
      throw thrown
    } finally {
      run.length = 0
    }
    return undefined
  }

  #parseEach(bytes: Buffer): SunwiseError | undefined {
    const scan = new JsonScan()
    let from = 0
    for (let at = 0; at <= bytes.length; at++) {
      if (at === bytes.length || (bytes[at] === 0x2c && scan.depth === 0 && !scan.inString)) {
        const error = this.#element(bytes, from, at, scan.topMembers)
        if (error !== undefined) return error
        from = at + 1
        scan.reset()
      } else scan.step(bytes[at]!)
    }
    return undefined
  }

  #tooLong(): SunwiseError {
    return new SunwiseError('REQUEST_TOO_LARGE', `An element of the JSON is larger than ${this.#limits.bytesMax} bytes`)
  }

  #element(chunk: Buffer, from: number, to: number, topMembers: number): SunwiseError | undefined {
    let bytes = chunk.subarray(from, to)
    if (this.#carried.length > 0) {
      this.#carried.add(bytes)
      bytes = this.#carried.take()
    }
    if (bytes.length > this.#limits.bytesMax) return this.#tooLong()
    try {
      return this.#take(parseElement(bytes, topMembers))
    } catch (thrown) {
      if (thrown instanceof SunwiseError) return thrown
      throw thrown
    }
  }
}
