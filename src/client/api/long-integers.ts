/**
 * Keeps the digits of integers that JavaScript's numbers round. Suppose another language has stored
 * `{"id":1234567890123456789,"likes":1}`, and a function raises `likes`. Its result has the id
 * 1234567890123456800, so the write puts the stored digits back.
 *
 * A number is recognised by its value, because the function may move it. If two stored integers
 * have the same value as numbers, nothing tells them apart, and the write fails.
 *
 * Only values that the store has parsed count. A program that works on `text()` has all digits.
 */
import { SunwiseError } from '../../base/errors.ts'
import { quotedKey, textOfBytes } from './key-bytes.ts'
import type { Key } from './store.ts'
import { valueToBytes } from './to-bytes.ts'

/** Every integer with fewer digits is safe. */
const digitsMin = 16
/** The strings and the numbers of JSON. */
const tokens = /"[^"\\]*(?:\\.[^"\\]*)*"?|-?\d[\d.eE+-]*/g

/** The watched values, and their texts once they are parsed. */
const parsedTexts = new WeakMap<Uint8Array, string | undefined>()

/** Call this whenever the bytes of a stored value are parsed as JSON. */
export function recordParse(value: Uint8Array, text: string): void {
  if (parsedTexts.has(value)) parsedTexts.set(value, text)
}

/** The long integers of the values that one run of a function has read. */
export class LongIntegers {
  /** The watched values that are not in `#found` yet. Most runs have none. */
  #watched: Set<Uint8Array> | undefined
  #found: Found | undefined

  /** Call this before the application gets a stored value. */
  watch(value: Uint8Array): void {
    if (!hasLongInteger(value)) return
    if (!parsedTexts.has(value)) parsedTexts.set(value, undefined)
    this.#watched ??= new Set()
    this.#watched.add(value)
  }

  /**
   * Returns the JSON to write to `key`, with the stored digits in place of each rounded integer.
   * Unless `isJson`, it changes only a text that begins like an object or an array.
   *
   * @throws INTEGER_OVERFLOW if the digits are not certain
   */
  restore(key: Key, value: Uint8Array, isJson: boolean): Uint8Array {
    const found = this.#findParsed()
    const text = found && textOfBytes(value)
    if (found === undefined || text === undefined || found.texts.has(text)) return value
    if (!isJson && !/^\s*[[{]/.test(text)) return value
    // Rounding has also swallowed whatever the function has added to such a counter.
    if (found.counter !== undefined && isUnsafe(Number(text))) throw rounded(key, found.counter)
    const restored = text.replace(tokens, (token) => {
      // A function that turns an id into a string has made a new string of the rounded number.
      const quote = token.startsWith('"') ? '"' : ''
      const literals = found.literals.get(quote === '' ? token : token.slice(1, -1))
      if (literals === undefined || found.strings.has(token)) return token
      const [first, second] = literals
      if (second !== undefined) throw rounded(key, `${first} and ${second} to the same value`)
      return quote + first + quote
    })
    return restored === text ? value : new Uint8Array(valueToBytes(restored))
  }

  clear(): void {
    this.#watched = this.#found = undefined
  }

  #findParsed(): Found | undefined {
    if (this.#watched === undefined) return undefined
    for (const value of this.#watched) {
      const text = parsedTexts.get(value)
      if (text === undefined) continue
      this.#watched.delete(value)
      this.#found ??= { texts: new Set(), literals: new Map(), strings: new Set(), counter: undefined }
      addLiterals(this.#found, text)
    }
    return this.#found
  }
}

type Found = {
  readonly texts: Set<string>
  /** The stored forms of each unsafe number, by the form that JSON.stringify gives it. */
  readonly literals: Map<string, Set<string>>
  /** The stored strings that look like such a number, with their quotes. */
  readonly strings: Set<string>
  /** A rounded integer that is a whole value. */
  counter: string | undefined
}

function addLiterals(found: Found, text: string): void {
  found.texts.add(text)
  for (const [token] of text.matchAll(tokens)) {
    if (token.length < digitsMin) continue
    if (token.startsWith('"') && isUnsafe(Number(token.slice(1, -1)))) found.strings.add(token)
    if (!isUnsafe(Number(token))) continue
    const written = String(Number(token))
    found.literals.set(written, (found.literals.get(written) ?? new Set<string>()).add(token))
    if (written !== token && token === text.trim()) found.counter = token
  }
}

const isUnsafe = (number: number): boolean => Math.abs(number) > Number.MAX_SAFE_INTEGER

const isDigit = (byte = 0): boolean => byte >= 0x30 && byte <= 0x39
const decimalPoint = 0x2e

/** Whether the bytes have `digitsMin` digits in a row that are no fraction. Looks at one byte in 16 of most values. */
function hasLongInteger(bytes: Uint8Array): boolean {
  for (let at = digitsMin - 1; at < bytes.length; at += digitsMin) {
    if (!isDigit(bytes[at])) continue
    let start = at
    while (isDigit(bytes[start - 1])) start--
    while (isDigit(bytes[at])) at++
    if (at - start >= digitsMin && bytes[start - 1] !== decimalPoint) return true
  }
  return false
}

function rounded(key: Key, what: string): SunwiseError {
  const message =
    `Cannot write ${quotedKey(key)}: a number has rounded the stored ${what}. ` +
    'Read the value with get and text(), and put the changed text, or store such integers as strings'
  return new SunwiseError('INTEGER_OVERFLOW', message)
}
