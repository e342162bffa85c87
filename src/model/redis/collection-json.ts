/**
 * The JSON of hashes and sets: an object of strings, and an array of strings. Valid UTF-8 is
 * plain JSON text. Any other byte XX is the lone surrogate `\udcXX`, as in Python's PEP 383.
 *
 * `JSON.parse` cannot read the whole value: it would move fields that look like integers to the
 * front, and build whatever an HTTP client has nested there.
 */
import { textOf, toBytes } from './binary-text.ts'
import { isUtf8, utf8LengthAt } from './values.ts'
import { WorkCost, type WorkMeter } from './work.ts'

export type CollectionType = 'hash' | 'set'

export const brackets = { hash: '{}', set: '[]' } as const
const quote = 0x22
const backslash = 0x5c
const encoder = new TextEncoder()

/** Returns the separator before an item other than the first. The items of a hash alternate between field and value. */
const separatorOf = (type: CollectionType, index: number): string => (type === 'hash' && index % 2 === 1 ? ':' : ',')

/** Returns a field, value or member as a JSON string in binary text. Each item has only one such form. */
export function encodeString(item: string, work: WorkMeter): string {
  work.spend(WorkCost.byte * item.length)
  if (!needsEscape.test(item)) return `"${item}"`
  const json = textOf(jsonToBytes(JSON.stringify(item)))
  work.spend(WorkCost.member + 2 * WorkCost.byte * json.length)
  return json
}

/** Matches all but the printable ASCII characters that stand for themselves. */
const needsEscape = /[^ !#-[\]-~]/

/** `json` is binary text. */
function jsonToBytes(json: string): Uint8Array {
  const bytes = toBytes(json)
  if (isUtf8(bytes)) return bytes
  const escaped = new Uint8Array(6 * bytes.length)
  let end = 0
  for (let at = 0; at < bytes.length; ) {
    const length = utf8LengthAt(bytes, at)
    for (let left = length; left > 0; left--) escaped[end++] = bytes[at++]!
    if (length > 0) continue
    escaped.set(byteEscapes[bytes[at++]! - 0x80]!, end)
    end += 6
  }
  return escaped.slice(0, end)
}

const byteEscapes = Array.from({ length: 0x80 }, (_, low) => encoder.encode(`\\udc${(0x80 + low).toString(16)}`))

/** Returns the strings of a value in order, as binary text. Returns undefined if it has another form. */
export function decodeItems(bytes: Uint8Array, type: CollectionType, work: WorkMeter): string[] | undefined {
  work.spend(2 * WorkCost.byte * bytes.length)
  const json = textOf(bytes)
  const hasEscapes = json.includes('\\')
  const items: string[] = []
  let at = skipSpace(bytes, 0)
  if (json[at] !== brackets[type][0]) return undefined
  for (at = skipSpace(bytes, at + 1); json[at] !== brackets[type][1]; at = skipSpace(bytes, at + 1)) {
    if (items.length > 0) {
      if (json[at] !== separatorOf(type, items.length)) return undefined
      at = skipSpace(bytes, at + 1)
    }
    if (bytes[at] !== quote) return undefined
    const start = ++at
    at = closingQuoteAt(bytes, start)
    const item = decodeString(json.slice(start, at), work, hasEscapes)
    if (item === undefined) return undefined
    items.push(item)
  }
  const isComplete = skipSpace(bytes, at + 1) === bytes.length && separatorOf(type, items.length) === ','
  return isComplete ? items : undefined
}

/**
 * Returns the members of a JSON object: the name as binary text, and a view of the value's JSON. So
 * a number keeps all its digits. The caller must know that the bytes are a well-formed object, and
 * limit their size. Returns undefined if a name is not a valid item, or if a value is nested more
 * than `depthMax` deep.
 */
export function membersOf(
  bytes: Uint8Array,
  depthMax: number,
  work: WorkMeter,
): [name: string, json: Uint8Array][] | undefined {
  const members: [string, Uint8Array][] = []
  for (let at = skipSpace(bytes, skipSpace(bytes, 0) + 1); bytes[at] === quote; at = skipSpace(bytes, at + 1)) {
    const nameEnd = closingQuoteAt(bytes, at + 1)
    const name = decodeString(textOf(bytes.subarray(at + 1, nameEnd)), work)
    if (name === undefined) return undefined
    const start = skipSpace(bytes, skipSpace(bytes, nameEnd + 1) + 1)
    let end = start
    let depth = 0
    for (at = start; at < bytes.length; at = skipSpace(bytes, end)) {
      const character = String.fromCharCode(bytes[at]!)
      if (depth === 0 && ',}'.includes(character)) break
      depth += Number('{['.includes(character)) - Number('}]'.includes(character))
      if (depth > depthMax) return undefined
      end = 1 + (character === '"' ? closingQuoteAt(bytes, at + 1) : at)
    }
    members.push([name, bytes.subarray(start, end)])
  }
  return members
}

/** Returns the position of the first unescaped quote from `start` on, or one after the last byte. */
export function closingQuoteAt(bytes: Uint8Array, start: number): number {
  let at = start
  while (at < bytes.length && bytes[at] !== quote) at += bytes[at] === backslash ? 2 : 1
  return at
}

/** Returns the item that the text between two quotes stands for. Undefined if it is malformed. */
export function decodeString(text: string, work: WorkMeter, mayHaveEscape = true): string | undefined {
  const hasEscape = mayHaveEscape && text.includes('\\')
  work.spend(WorkCost.member + (hasEscape ? WorkCost.member + WorkCost.escapedByte * text.length : 0))
  return hasEscape ? unescaped(text) : text
}

function skipSpace(bytes: Uint8Array, start: number): number {
  let at = start
  while (bytes[at] === 0x20 || bytes[at] === 0x0a || bytes[at] === 0x0d || bytes[at] === 0x09) at++
  return at
}

/** Resolves the escapes of a JSON string in binary text. */
function unescaped(text: string): string | undefined {
  try {
    // Convert `\u` escapes to UTF-8 bytes first. After `JSON.parse`, an escaped "é" could not be
    // told from the single byte E9.
    const binary = text.includes('\\u') ? text.replace(escapes, binaryOfEscape) : text
    const item: string = JSON.parse(`"${binary}"`)
    return /[\u0100-\uffff]/.test(item) ? undefined : item
  } catch {
    return undefined
  }
}

/** An escaped backslash, a pair of surrogates, or one code unit outside of ASCII. */
const escapes = /\\\\|\\ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|\\u(?!00[0-7])[\da-f]{4}/gi

function binaryOfEscape(sequence: string): string {
  if (sequence.length === 2) return sequence
  const character: string = JSON.parse(`"${sequence}"`)
  const code = character.charCodeAt(0)
  if (code >= 0xdc80 && code <= 0xdcff) return String.fromCharCode(code & 0xff)
  return character.isWellFormed() ? textOf(encoder.encode(character)) : sequence
}
