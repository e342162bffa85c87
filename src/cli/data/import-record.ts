/**
 * Parses the records of an import and formats the lines of an export. Each is the inverse of the
 * other.
 *
 *   {"key":"user:42","value":"text"}                      text, as its UTF-8 bytes
 *   {"key64":"...","value64":"...","contentType":"..."}   bytes: keys base64url, values base64
 *   {"key":"a","value":{"any":1}}                         other JSON, stored exactly as written
 *   ... ,"ttl":"5m"                                       a duration with its unit
 *   ... ,"ttl":"none"                                     never expires, despite a default expiry
 *   ... ,"expiresAtMs":1790000000000                      milliseconds since 1970
 *   ... ,"siblings":[{"value":"b","expiresAtMs":...}]     further values of the key
 *   {"key":"a","deleted":true}                            deletes the key
 *
 * It also reads the lines of `list --values -o json`, which only count the siblings of a key.
 *
 * Expired values are skipped. A record with no other value deletes its key, because it replaces
 * what the key had. An `expiresAtMs` in seconds or microseconds is refused.
 *
 * Nothing is guessed: unknown or repeated members, unpaired surrogates and invalid base64 are
 * refused.
 */

import { durationExpected, isExpiryMs, parseDurationMs } from '../../base/duration.ts'
import { tryParseJson } from '../../base/json.ts'
import { suggestionFor } from '../../base/suggestion.ts'
import { keyMember, textOfBytes, valueMember } from '../../client/api/key-bytes.ts'
import type { PlainValue } from '../../client/api/results.ts'
import { isObject } from '../../client/http-response.ts'
import { Limits } from '../../config.ts'
import { closingQuoteAt, sourceOfMember } from '../../server/http/parsing/json-source.ts'

export type ImportValue = {
  readonly value: Uint8Array
  readonly contentType: string | undefined
  /** Infinity if the value never expires. Without this and `expiresAtMs`, it gets the bucket's time to live. */
  readonly ttlMs: number | undefined
  readonly expiresAtMs?: number | undefined
}

/** A key with its winning value and its other siblings. */
export type ImportRecord = ImportValue & {
  readonly key: Uint8Array
  readonly siblings?: readonly ImportValue[] | undefined
}

/** A key to delete, because its record says so or has expired. */
export type ImportDeletion = { readonly key: Uint8Array; readonly reason: 'deleted' | 'expired' }

export type Members = Readonly<Record<string, unknown>>

/** A JSON object and its source. */
export type JsonRecord = {
  readonly text: string
  readonly members: Members
  /** The number of members at all depths of `text`. `members` has fewer if a name is repeated. */
  readonly memberCount: number
}

/** What a record had in its source, and does not have in Sunwise. */
export type Loss = 'flags of Consul' | 'session of Consul' | 'lease of etcd' | 'siblings'

/** A record, a deletion, or the reason why it is invalid. */
export type ParsedRecord =
  | { readonly kind: 'record'; readonly record: ImportRecord; readonly losses?: readonly Loss[] }
  | { readonly kind: 'deletion'; readonly record: ImportDeletion }
  | { readonly kind: 'problem'; readonly problem: string }

const valueMembers = ['value', 'value64', 'contentType', 'ttl', 'expiresAtMs']
const recordMembers = ['key', 'key64', ...valueMembers, 'etag', 'modifiedAtMs', 'siblings', 'deleted']
/** Deeper nesting is refused before JSON.parse runs. DynamoDB has 32 levels, and its JSON two for each. */
const depthMax = 72

export const problem = (text: string): ParsedRecord => ({ kind: 'problem', problem: text })

/** Counts the members of all objects in JSON text. Returns undefined if it nests deeper than `depthMax`. */
function memberCountOfText(text: string): number | undefined {
  let [depth, count] = [0, 0]
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code === 0x22) at = closingQuoteAt(text, at)
    else if (code === 0x3a) count++
    else if (code === 0x7b || code === 0x5b) {
      if (++depth > depthMax) return undefined
    } else if (code === 0x7d || code === 0x5d) depth--
  }
  return count
}

function memberCountOf(parsed: unknown): number {
  if (typeof parsed !== 'object' || parsed === null) return 0
  const children = Object.values(parsed)
  return children.reduce((sum, child) => sum + memberCountOf(child), Array.isArray(parsed) ? 0 : children.length)
}

/**
 * Returns a problem for `{"value":"a","value":"b"}`, of which JSON.parse keeps only "b". Names may
 * repeat inside the member `verbatim`, because that is stored as it is written.
 */
export function repeatedFieldProblem(record: JsonRecord, verbatim?: string): ParsedRecord | undefined {
  const { text, members, memberCount } = record
  let dropped = memberCount - memberCountOf(members)
  if (dropped > 0 && verbatim !== undefined)
    dropped -= memberCountOfText(sourceOfMember(text, verbatim))! - memberCountOf(members[verbatim])
  return dropped > 0 ? problem('has two fields with the same name; remove one') : undefined
}

/** Decodes base64 in either alphabet, with or without padding. Returns undefined if the text is invalid. */
export function decodeBase64(text: string): Uint8Array | undefined {
  if (!/^[A-Za-z0-9+/_-]*={0,2}$/.test(text)) return undefined
  if (text.endsWith('=') && text.length % 4 !== 0) return undefined
  const bytes = Buffer.from(text, 'base64')
  const digits = text.replace(/=+$/, '')
  return bytes.toString('base64url') === digits.replaceAll('+', '-').replaceAll('/', '_') ? bytes : undefined
}

/** Returns the expiry of a value, or what is wrong with it. */
function expiryOf(members: Members): Pick<ImportValue, 'ttlMs' | 'expiresAtMs'> | string {
  const ttl = members['ttl'] ?? undefined
  const expiresAtMs = members['expiresAtMs'] ?? undefined
  if (ttl !== undefined && expiresAtMs !== undefined) return 'has both ttl and expiresAtMs'
  if (expiresAtMs !== undefined) {
    if (typeof expiresAtMs !== 'number') return 'expiresAtMs must be milliseconds since 1970'
    if (isExpiryMs(expiresAtMs)) return { ttlMs: undefined, expiresAtMs }
    return `expiresAtMs is ${expiresAtMs}: it must be milliseconds since 1970, not seconds or microseconds`
  }
  if (ttl === undefined) return { ttlMs: undefined }
  if (ttl === 'none') return { ttlMs: Number.POSITIVE_INFINITY }
  const ttlMs = typeof ttl === 'string' ? parseDurationMs(ttl) : undefined
  return ttlMs ? { ttlMs } : `ttl must be ${durationExpected(String(ttl))}`
}

/** Returns a value, or what is wrong with it. `text` is the source of a record, but not of a sibling. */
function valueIn(members: Members, text: string | undefined): ImportValue | string {
  const { value, value64 } = members
  if ((value === undefined) === (value64 === undefined)) return 'needs either value or value64'
  let bytes: Uint8Array | undefined
  let contentType = members['contentType'] ?? undefined
  if (value64 !== undefined) {
    bytes = typeof value64 === 'string' ? decodeBase64(value64) : undefined
    if (bytes === undefined) return 'value64 is not base64'
  } else if (typeof value === 'string') {
    if (!value.isWellFormed()) return 'the value has an unpaired surrogate'
    bytes = Buffer.from(value)
  } else {
    if (text === undefined) return 'the value of a sibling is not text'
    bytes = Buffer.from(sourceOfMember(text, 'value'))
    contentType ??= 'application/json'
  }
  if (contentType !== undefined && (typeof contentType !== 'string' || !/^[\x20-\x7e]{1,255}$/.test(contentType))) {
    return 'contentType must be 1 to 255 characters of ASCII'
  }
  const expiry = expiryOf(members)
  return typeof expiry === 'string' ? expiry : { value: bytes, contentType, ...expiry }
}

function siblingIn(sibling: unknown): ImportValue | string {
  const isValid = isObject(sibling) && Object.keys(sibling).every((name) => valueMembers.includes(name))
  return isValid ? valueIn(sibling, undefined) : `a sibling may have only the fields ${valueMembers.join(', ')}`
}

export function keyProblem(key: Uint8Array): string | undefined {
  if (key.length >= 1 && key.length <= Limits.keyBytesMax) return undefined
  return `the key has ${key.length} bytes; expected 1 to ${Limits.keyBytesMax}`
}

/** Returns the JSON object in `bytes`, or what is wrong with them. */
export function parseJsonRecord(bytes: Uint8Array): JsonRecord | string {
  const text = textOfBytes(bytes)
  if (text === undefined) return 'is not UTF-8'
  const memberCount = memberCountOfText(text)
  if (memberCount === undefined) return `is nested deeper than ${depthMax}`
  const members = tryParseJson(text)
  if (members === undefined) return 'is not JSON'
  return isObject(members) ? { text, members, memberCount } : 'is not a JSON object'
}

/** Parses a line of `export`. `nowMs` is the wall-clock time, for expiry. */
export function parseImportRecord(bytes: Uint8Array, nowMs: number): ParsedRecord {
  const record = parseJsonRecord(bytes)
  return typeof record === 'string' ? problem(record) : nativeRecordOf(record, nowMs)
}

const keyAdvice = "--key '<NAME>' takes the key from the field NAME, and stores each whole record as the value"

/** Returns whether the name of a field suggests an expiry, such as `ttl`, `cacheTtl` or `expiration_ttl`. */
export const isExpiryName = (name: string): boolean => /expir/i.test(name) || /(^|[_-])ttl|Ttl|TTL/.test(name)

/**
 * Says what to do about an unknown field. A record with a key and a value is probably an entry of
 * another store, and --key would store its wrapping as the value.
 */
function adviceFor(name: string, members: Members): string {
  const has = (pattern: RegExp): boolean => Object.keys(members).some((other) => pattern.test(other))
  if (!has(/^key(64)?$/i) || !has(/^value(64)?$/i)) return suggestionFor(name, recordMembers) || `; ${keyAdvice}`
  if (isExpiryName(name)) return '; write an expiry like "ttl":"3600s", or as "expiresAtMs" in milliseconds since 1970'
  if (/base64|encoding/i.test(name)) return '; remove it, and write a value that is in base64 as "value64"'
  return suggestionFor(name, recordMembers) || `. Rename or remove it: a record has only ${recordMembers.join(', ')}`
}

/** Whether a record is the last line of an export, or of a list, that has failed. */
const isFailureLine = (members: Members): boolean => isObject(members['problem']) && Object.keys(members).length === 1

/** Whether an object could be meant as one record, however wrong, and not as a map of keys to values. */
export const isLikeRecord = (members: Members): boolean =>
  isFailureLine(members) || Object.keys(members).some((name) => /^(key|value)(64)?$/i.test(name))

/** Returns the key of a record, or what is wrong with it. */
function keyIn({ text, members: { key, key64 } }: JsonRecord): Uint8Array | string {
  if ((key === undefined) === (key64 === undefined)) return 'needs either key or key64'
  const keyText = typeof key === 'number' ? sourceOfMember(text, 'key') : (key ?? key64)
  if (typeof keyText !== 'string') return 'the key is neither text nor a number'
  if (!keyText.isWellFormed()) return 'the key has an unpaired surrogate'
  const bytes = key === undefined ? decodeBase64(keyText) : Buffer.from(keyText)
  return bytes === undefined ? 'key64 is not base64' : (keyProblem(bytes) ?? bytes)
}

/** Reads a record in the format of `export`. */
export function nativeRecordOf(record: JsonRecord, nowMs: number): ParsedRecord {
  const { text, members } = record
  if (isFailureLine(members)) return problem('the export has failed here, so keys are missing. Repeat it')
  for (const name of Object.keys(members)) {
    if (!recordMembers.includes(name))
      return problem(`has an unknown field ${JSON.stringify(name.slice(0, 40))}${adviceFor(name, members)}`)
  }
  const repeated = repeatedFieldProblem(record, 'value')
  if (repeated !== undefined) return repeated
  const keyBytes = keyIn(record)
  if (typeof keyBytes === 'string') return problem(keyBytes)

  if ('deleted' in members) {
    if (members['deleted'] === true && Object.keys(members).length === 2)
      return { kind: 'deletion', record: { key: keyBytes, reason: 'deleted' } }
    return problem('a deletion has only its key and "deleted":true; remove "deleted" to store a value')
  }
  const { siblings = [] } = members
  const isCount = typeof siblings === 'number'
  if (!isCount && !Array.isArray(siblings)) return problem('siblings is not a list')
  const live: ImportValue[] = []
  for (const value of [valueIn(members, text), ...(isCount ? [] : siblings.map(siblingIn))]) {
    if (typeof value === 'string') return problem(value)
    if ((value.expiresAtMs ?? Number.POSITIVE_INFINITY) > nowMs) live.push(value)
  }
  const [winner, ...others] = live
  if (winner === undefined) return { kind: 'deletion', record: { key: keyBytes, reason: 'expired' } }
  const stored = { key: keyBytes, ...winner, siblings: others.length === 0 ? undefined : others }
  return { kind: 'record', record: stored, ...(isCount && siblings > 1 && { losses: ['siblings'] }) }
}

/**
 * Formats an NDJSON line, including its newline. Without values, it is a deletion. The context is
 * omitted, because it is valid only in this cluster. If the bucket has a default expiry, the line
 * marks the values that never expire, because an import would give them that default.
 */
export function exportLine(
  key: Uint8Array,
  [winner, ...others]: readonly PlainValue[],
  hasDefaultExpiry = false,
): string {
  const row = (stored: PlainValue | undefined): Record<string, unknown> => {
    if (stored === undefined) return { deleted: true }
    const { value, contentType, expiresAtMs } = stored
    const ttl = hasDefaultExpiry && expiresAtMs === undefined ? 'none' : undefined
    return { ...valueMember(value), contentType, expiresAtMs, ttl }
  }
  const siblings = others.length === 0 ? {} : { siblings: others.map(row) }
  return `${JSON.stringify({ ...keyMember(key), ...row(winner), ...siblings })}\n`
}
