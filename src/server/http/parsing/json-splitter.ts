/**
 * Finds the elements of JSON text while it arrives in chunks, and checks their limits. It does not
 * parse them. Request bodies (json-elements.ts) and imports (cli/data/import-reader.ts) use it.
 *
 *     [ {...} , {...} ]          array
 *     {...} \n {...} \n          lines; blank lines are skipped
 *     {...} {...}                values; each may span lines
 *     {...}                      document: the whole text is one element
 *
 * Between chunks it keeps at most one element of `bytesMax`. Its time is linear in the input.
 */
import { ByteAccumulator } from './byte-accumulator.ts'

export type JsonForm = 'array' | 'lines' | 'values' | 'document'

/** Limits of one element. */
export type JsonLimits = {
  readonly bytesMax: number
  /** Maximum nesting of arrays and objects. */
  readonly depthMax: number
  /** Maximum number of object members and array items, at all depths together. */
  readonly membersMax: number
}

/** After `tooLong` the splitter continues with the next element. Any other fault stops it. */
export type JsonFault =
  | 'tooLong'
  | 'tooDeep'
  | 'tooManyMembers'
  | 'notArray'
  | 'missingElement'
  | 'missingComma'
  | 'textAfterArray'
  | 'notClosed'

export type JsonSink = {
  /**
   * Receives an element without surrounding white space. `bytes` is the current chunk, unless the
   * element began in an earlier one. If the element is an object, it has `topMembers` members.
   */
  element(bytes: Buffer, from: number, to: number, topMembers: number): void
  fault(fault: JsonFault): void
}

type State = 'start' | 'beforeFirst' | 'beforeElement' | 'element' | 'afterElement' | 'afterArray' | 'stopped'

const quote = 0x22
const backslash = 0x5c
const comma = 0x2c
const colon = 0x3a
const newline = 0x0a
const openBracket = 0x5b
const closeBracket = 0x5d
const openBrace = 0x7b
const closeBrace = 0x7d

/** Enough for an object of 512 members. */
const separatorsMax = 1024

export const isSpace = (byte: number): boolean => byte === 0x20 || byte === newline || byte === 0x0d || byte === 0x09
const isDelimiter = (byte: number): boolean => byte === comma || byte === closeBracket || byte === closeBrace

/** Call `push` for each chunk, then `end`. */
export class JsonSplitter {
  readonly #limits: JsonLimits
  readonly #sink: JsonSink
  readonly #form: JsonForm
  #state: State
  #line = 1
  /**
   * The bytes of the current element from earlier chunks. Beyond `bytesMax` they are no longer
   * kept, but `#carriedBytes` still counts them.
   */
  readonly #carried = new ByteAccumulator()
  #carriedBytes = 0
  #depth = 0
  #deepest = 0
  /** `#members` counts the colons and commas outside strings, `#topMembers` the colons at depth 1. */
  #members = 0
  #topMembers = 0
  /** The first `#separatorCount` belong to the current element. */
  readonly #separators: number[] = []
  #separatorCount = 0
  #isInString = false
  #isEscaped = false

  constructor(form: JsonForm, limits: JsonLimits, sink: JsonSink) {
    this.#form = form
    this.#limits = limits
    this.#sink = sink
    this.#state = form === 'array' ? 'start' : 'beforeElement'
  }

  /** The number of the current line, from 1. Undefined unless the text consists of lines. */
  get line(): number | undefined {
    return this.#form === 'lines' ? this.#line : undefined
  }

  /** Whether a fault has made the rest of the text unreadable. */
  get isStopped(): boolean {
    return this.#state === 'stopped'
  }

  /** Bytes kept of the unfinished element. */
  get bytesKept(): number {
    return this.#carried.length
  }

  /** Returns whether the element that the sink is receiving also keeps within lower limits. */
  isWithin({ depthMax, membersMax }: JsonLimits): boolean {
    return this.#deepest <= depthMax && this.#members <= membersMax
  }

  /**
   * Returns the offsets of the colons and commas at depth 1 in the element that the sink is
   * receiving, or undefined if it has too many. They locate its members without a second pass.
   */
  separators(): readonly number[] | undefined {
    return this.#separatorCount > separatorsMax ? undefined : this.#separators.slice(0, this.#separatorCount)
  }

  /**
   * Processes a chunk, which must not change afterwards. If `textAfterArray` is found in it,
   * returns the position after the first byte of that text.
   */
  push(chunk: Buffer): number {
    let at = 0
    while (at < chunk.length && this.#state !== 'stopped') {
      if (this.#state === 'element') at = this.#readElement(chunk, at)
      else if (this.#readBetween(chunk[at]!)) at++
    }
    return at
  }

  end(): void {
    if (this.#form !== 'array') {
      if (this.#state === 'element') this.#endElement(Buffer.alloc(0), 0, 0)
    } else if (this.#state !== 'afterArray' && this.#state !== 'stopped') this.#stop('notClosed')
  }

  /** Handles a byte between elements. Returns false if the next state must read it again. */
  #readBetween(byte: number): boolean {
    if (isSpace(byte)) this.#line += byte === newline ? 1 : 0
    else if (this.#form === 'array') return this.#readInArray(byte)
    else if (this.#form !== 'values' || !isDelimiter(byte)) return this.#beginElement()
    else if (byte !== comma) this.#stop('missingElement')
    return true
  }

  /** Like `#readBetween`, for the brackets and commas of an array. */
  #readInArray(byte: number): boolean {
    const state = this.#state
    if (state === 'start') {
      if (byte === openBracket) this.#state = 'beforeFirst'
      else this.#stop('notArray')
    } else if (state === 'afterArray') this.#stop('textAfterArray')
    else if (byte === closeBracket && state !== 'beforeElement') this.#state = 'afterArray'
    else if (state === 'afterElement') {
      if (byte === comma) this.#state = 'beforeElement'
      else this.#stop('missingComma')
    } else if (isDelimiter(byte)) this.#stop('missingElement')
    else return this.#beginElement()
    return true
  }

  #beginElement(): false {
    this.#state = 'element'
    this.#depth = 0
    this.#deepest = 0
    this.#members = 0
    this.#topMembers = 0
    this.#separatorCount = 0
    this.#isInString = false
    this.#isEscaped = false
    return false
  }

  /** Reads to the end of the element or of the chunk, and returns that position. */
  // biome-ignore lint/complexity/noExcessiveCognitiveComplexity: split into methods, a batch took 13 to 37 % longer
  #readElement(chunk: Buffer, from: number): number {
    const endsItself = this.#form === 'array' || this.#form === 'values'
    const lineEnd = this.#form === 'lines' ? chunk.indexOf(newline, from) : -1
    const end = lineEnd === -1 ? chunk.length : lineEnd
    const { depthMax, membersMax } = this.#limits
    // The loop runs for each byte, and is several times faster with these in variables.
    let depth = this.#depth
    let members = this.#members
    let at = from
    let isComplete = false
    if (this.#isInString) {
      at = this.#afterString(chunk, from, end)
      isComplete = endsItself && depth === 0 && !this.#isInString
    }
    while (at < end && !isComplete) {
      const byte = chunk[at++]!
      // A number, `true`, `false` or `null` has no last byte that marks its end.
      if (depth === 0 && endsItself && (isDelimiter(byte) || isSpace(byte))) {
        at--
        isComplete = true
      } else if (byte === comma || byte === colon) {
        if (depth === 1) this.#addSeparator(byte, this.#carriedBytes + at - 1 - from)
        if (++members > membersMax) return this.#stop('tooManyMembers')
      } else if (byte === quote) {
        at = this.#afterString(chunk, at, end)
        isComplete = endsItself && depth === 0 && !this.#isInString
      } else if (byte === openBrace || byte === openBracket) {
        if (++depth > this.#deepest) this.#deepest = depth
        if (depth > depthMax) return this.#stop('tooDeep')
      } else if (byte === closeBrace || byte === closeBracket) isComplete = --depth === 0 && endsItself
    }
    this.#depth = depth
    this.#members = members
    if (isComplete) return this.#endElement(chunk, from, at)
    if (lineEnd !== -1) return this.#endElement(chunk, from, lineEnd)
    this.#carriedBytes += end - from
    if (this.#carriedBytes <= this.#limits.bytesMax) this.#carried.add(chunk.subarray(from))
    return end
  }

  /** Reads the inside of a string, and returns the position after its closing quote, or else `end`. */
  #afterString(chunk: Buffer, from: number, end: number): number {
    let at = this.#isEscaped ? from + 1 : from
    while (at < end && chunk[at] !== quote) at += chunk[at] === backslash ? 2 : 1
    this.#isEscaped = at > end
    this.#isInString = at >= end
    return Math.min(at + 1, end)
  }

  #addSeparator(byte: number, offset: number): void {
    if (byte === colon) this.#topMembers++
    if (this.#separatorCount < separatorsMax) this.#separators[this.#separatorCount] = offset
    this.#separatorCount++
  }

  /** Passes the element that ends at `to` to the sink. Returns `to`. */
  #endElement(chunk: Buffer, from: number, to: number): number {
    const carriedBytes = this.#carriedBytes
    this.#carriedBytes = 0
    this.#state = this.#form === 'array' ? 'afterElement' : 'beforeElement'
    if (carriedBytes + to - from > this.#limits.bytesMax) {
      this.#carried.take()
      this.#sink.fault('tooLong')
    } else if (carriedBytes === 0) this.#emit(chunk, from, to)
    else {
      if (to > from) this.#carried.add(chunk.subarray(from, to))
      this.#emit(this.#carried.take(), 0, carriedBytes + to - from)
    }
    return to
  }

  #emit(bytes: Buffer, from: number, to: number): void {
    let end = to
    while (isSpace(bytes[end - 1]!)) end--
    this.#sink.element(bytes, from, end, this.#topMembers)
  }

  #stop(fault: JsonFault): 0 {
    this.#state = 'stopped'
    this.#sink.fault(fault)
    return 0
  }
}
