/**
 * Checks the syntax of JSON (RFC 8259) without building its value. For a megabyte of `[{},{},...]`,
 * `JSON.parse` would allocate 350,000 objects on a thread that serves other clients.
 *
 * Each function that takes a position returns the one after what it has read, or `invalid`.
 */

const invalid = -1
const quote = 0x22
const plus = 0x2b
const comma = 0x2c
const minus = 0x2d
const dot = 0x2e
const zero = 0x30
const colon = 0x3a
const openBracket = 0x5b
const backslash = 0x5c
const closeBracket = 0x5d
const letterU = 0x75
const openBrace = 0x7b
const closeBrace = 0x7d
/** By their first byte. */
const literals = new Map<number | undefined, string>(
  ['true', 'false', 'null'].map((word) => [word.charCodeAt(0), word]),
)
const shortEscapes = new Set<number | undefined>(Buffer.from('"\\/bfnrt'))
const hexDigits = new Set<number | undefined>(Buffer.from('0123456789abcdefABCDEF'))

/** Returns whether `JSON.parse` would accept the bytes, which must be valid UTF-8. */
export function isJson(bytes: Buffer): boolean {
  /** The closing byte of each open array and object. */
  const open: number[] = []
  let at = 0
  do {
    if (open.at(-1) === closeBrace) at = afterName(bytes, at)
    if (at === invalid) return false
    at = afterSpace(bytes, at)
    const first = bytes[at]
    if (first === openBracket || first === openBrace) {
      open.push(first === openBrace ? closeBrace : closeBracket)
      at = afterSpace(bytes, at + 1)
      if (bytes[at] !== open.at(-1)) continue
    } else at = afterScalar(bytes, at)
    if (at !== invalid) at = afterSeparator(bytes, at, open)
  } while (open.length > 0)
  return at === bytes.length
}

/** Reads what follows a value: the ends of any arrays and objects, and a comma if one is still open. */
function afterSeparator(bytes: Buffer, from: number, open: number[]): number {
  let at = afterSpace(bytes, from)
  for (; open.length > 0 && bytes[at] === open.at(-1); open.pop()) at = afterSpace(bytes, at + 1)
  if (open.length === 0) return at
  return bytes[at] === comma ? at + 1 : invalid
}

function afterSpace(bytes: Buffer, from: number): number {
  let at = from
  while (bytes[at] === 0x20 || bytes[at] === 0x0a || bytes[at] === 0x0d || bytes[at] === 0x09) at++
  return at
}

/** Reads the name of a member, and its colon. */
function afterName(bytes: Buffer, from: number): number {
  const end = from === invalid ? invalid : afterString(bytes, afterSpace(bytes, from))
  if (end === invalid) return invalid
  const at = afterSpace(bytes, end)
  return bytes[at] === colon ? at + 1 : invalid
}

function afterScalar(bytes: Buffer, from: number): number {
  if (bytes[from] === quote) return afterString(bytes, from)
  if (bytes[from] === minus || isDigit(bytes[from])) return afterNumber(bytes, from)
  const literal = literals.get(bytes[from])
  if (literal === undefined) return invalid
  for (let at = 1; at < literal.length; at++) if (bytes[from + at] !== literal.charCodeAt(at)) return invalid
  return from + literal.length
}

function afterString(bytes: Buffer, from: number): number {
  if (bytes[from] !== quote) return invalid
  for (let at = from + 1; at < bytes.length; at++) {
    const byte = bytes[at]!
    if (byte === quote) return at + 1
    if (byte < 0x20) return invalid
    if (byte !== backslash) continue
    if (shortEscapes.has(bytes[++at])) continue
    if (bytes[at] !== letterU) return invalid
    for (const end = at + 4; at < end; ) if (!hexDigits.has(bytes[++at])) return invalid
  }
  return invalid
}

function afterNumber(bytes: Buffer, from: number): number {
  let at = bytes[from] === minus ? from + 1 : from
  at = bytes[at] === zero ? at + 1 : afterDigits(bytes, at)
  if (at !== invalid && bytes[at] === dot) at = afterDigits(bytes, at + 1)
  const hasExponent = at !== invalid && (bytes[at] === 0x65 || bytes[at] === 0x45)
  if (!hasExponent) return at
  return afterDigits(bytes, bytes[at + 1] === plus || bytes[at + 1] === minus ? at + 2 : at + 1)
}

/** Reads at least one digit. */
function afterDigits(bytes: Buffer, from: number): number {
  let at = from
  while (isDigit(bytes[at])) at++
  return at === from ? invalid : at
}

const isDigit = (byte: number | undefined): boolean => byte !== undefined && byte >= zero && byte <= zero + 9
