/**
 * Converts between the JSON that clients see and the states and edits of merging buckets. A set is
 * a JSON array of strings, and a map is a JSON object. Strings have the form that Redis commands
 * use in other buckets (model/redis/collection-json.ts).
 */
import { noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { quote, suggest } from '../../base/suggestion.ts'
import { BucketLimits, ConnectionLimits } from '../../config.ts'
import { textOf, toBytes } from '../../model/redis/binary-text.ts'
import { decodeItems, decodeString, encodeString, membersOf } from '../../model/redis/collection-json.ts'
import { typeOf } from '../../model/redis/values.ts'
import { hashContentType, setContentType, withoutIndex } from '../../model/versions/collection-format.ts'
import { DefaultType } from '../../model/versions/content-types.ts'
import { amountOf, decodeIncrement, safeSuffix } from '../../model/versions/counter.ts'
import {
  type Edit,
  type FieldEdit,
  fieldIncrement,
  fieldPut,
  fieldRemoval,
  jsonFieldPut,
  noEdit,
} from '../../model/versions/merging/edit.ts'
import { isExpired } from '../../model/versions/merging/expiry.ts'
import { plainCounterOf, type Siblings, stateOf } from '../../model/versions/merging/state-codec.ts'
import { StateView, valueToBytes } from '../../model/versions/merging/view.ts'
import type { Mutation } from '../../model/versions/mutation.ts'
import { noId } from '../../model/versions/stamp.ts'
import type { Version } from '../../model/versions/version-set.ts'
import { jsonOf, unlimited } from './json.ts'

/** In JSON, one byte can take this many as an escape, and each string has two quotes and a separator. */
const escapeBytes = 6
const punctuationBytes = 3
const notTooDeep = `of at most ${ConnectionLimits.jsonDepthMax} levels`
const quoteByte = 0x22
const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/**
 * Like `liveVersions`, for a merging bucket: the join of the siblings as one version, or none. Its
 * value may be a view of theirs. Returns undefined if a sibling is malformed. With `asStrings`, all
 * values of a map are strings, as Redis commands need them.
 */
export function mergedVersions(set: Siblings, nowMs: number, asStrings = false): readonly MergedVersion[] | undefined {
  // Fast path for a live counter without siblings. Building its state would double the cost of the
  // read.
  const counter = set.versions.length === 1 ? plainCounterOf(set.versions[0]!.value) : undefined
  if (counter !== undefined && (counter.expiresAtMs === 0 || counter.expiresAtMs > nowMs))
    return merged(valueToBytes(counter.total), DefaultType.json, counter.expiresAtMs, counter.stampUs)
  const state = stateOf(set, nowMs)
  if (state === undefined) return undefined
  const view = new StateView(state)
  const type = isExpired(state, nowMs) ? undefined : view.type
  if (type === undefined) return []
  if (type !== 'string') {
    const contentType = type === 'hash' ? hashContentType : setContentType
    return merged(jsonOf(state, view, type, asStrings), contentType, state.expiry.atMs, state.stampUs)
  }
  // The type `string` is any plain value or counter. Its state has one field, with an empty name.
  const [, value] = view.fieldsOf(type)[0]!
  const contentType = typeof value === 'bigint' ? DefaultType.json : value.contentType || DefaultType.bytes
  return merged(valueToBytes(value), contentType, state.expiry.atMs, state.stampUs)
}

type MergedVersion = Pick<Version, 'value' | 'contentType' | 'expiresAtMs' | 'stamp' | 'tombstone'>

function merged(value: Uint8Array, contentType: string, expiresAtMs: number, timeUs: number): MergedVersion[] {
  return [{ value, contentType, expiresAtMs, stamp: { timeUs, id: noId }, tombstone: false }]
}

/** Returns the JSON of the totals of an edit's increments, by field. */
export function totalsJsonOf(names: readonly string[], totals: readonly bigint[]): Uint8Array {
  const work = unlimited()
  return toBytes(`{${names.map((name, at) => `${encodeString(name, work)}:${totals[at]}`).join(',')}}`)
}

/**
 * Returns the edit that a client's write stands for. `hasExpiry`: the expiry is the client's, and
 * not the bucket's default. The edit has views of the operand.
 */
export function editOf(mutation: Mutation, hasExpiry: boolean): Edit | SunwiseError {
  const { kind, operand, contentType, expiresAtMs } = mutation
  if (kind === 'delete') return { ...noEdit, clears: true }
  if (kind === 'touch') return { ...noEdit, expiresAtMs, setsExpiry: true }
  if (kind === 'increment') return incrementOf(operand, expiresAtMs)
  const type = typeOf({ contentType })
  // A hash or a set may come in the stored form of Redis commands, with an index before its JSON.
  const content = withoutIndex(contentType, operand)
  // The limit applies to the decoded size of a hash or a set. Escapes can make its JSON much
  // larger, and a value that edits have built must still be restorable from that JSON.
  if (content.length > BucketLimits.mergingPutBytesMax * (type === 'string' ? 1 : escapeBytes))
    return tooLarge(content.length)
  if (kind === 'edit') {
    const edit = parseEdit(operand)
    // Only an expiry that the client gave replaces that of an existing key. Otherwise every edit
    // would extend the key's life by the bucket's default.
    return edit instanceof SunwiseError ? edit : { ...edit, expiresAtMs, setsExpiry: hasExpiry }
  }
  const put = { ...noEdit, type, clears: true, expiresAtMs, setsExpiry: true }
  if (type === 'string') return { ...put, contentType, fields: new Map([['', fieldPut(operand)]]) }
  const fields = type === 'hash' ? fieldPutsOf(content) : memberEditsOf(content, fieldPut(noBytes))
  if (fields === undefined) {
    const form =
      type === 'hash'
        ? `a map, it must be a JSON object with values ${notTooDeep}`
        : 'a set, it must be a JSON array of strings'
    return badEdit(`Cannot put the value: with the content type of ${form}`)
  }
  let bytes = 0
  for (const [name, { value }] of fields) bytes += name.length + value!.length + punctuationBytes
  return bytes > BucketLimits.mergingPutBytesMax ? tooLarge(content.length) : { ...put, fields }
}

/** Returns the same edit for each member of a JSON array of strings, or undefined for other JSON. */
function memberEditsOf(json: Uint8Array, edit: FieldEdit): Map<string, FieldEdit> | undefined {
  const members = decodeItems(json, 'set', unlimited())
  return members && new Map(members.map((member) => [member, edit]))
}

/**
 * Returns a put for each member of a JSON object, or undefined if `json` is not an object. The puts
 * may have views of `json`.
 */
function fieldPutsOf(json: Uint8Array): Map<string, FieldEdit> | undefined {
  const work = unlimited()
  const members = isObject(parsed(json)) ? membersOf(json, ConnectionLimits.jsonDepthMax, work) : undefined
  if (members === undefined) return undefined
  const fields = new Map<string, FieldEdit>()
  for (const [name, value] of members) {
    if (value[0] !== quoteByte) fields.set(name, jsonFieldPut(value))
    else {
      const text = decodeString(textOf(value.subarray(1, -1)), work)
      if (text === undefined) return undefined
      fields.set(name, fieldPut(toBytes(text)))
    }
  }
  return fields
}

/** Returns undefined if the bytes are not JSON in valid UTF-8. */
function parsed(json: Uint8Array): unknown {
  try {
    return JSON.parse(decoder.decode(json))
  } catch {
    return undefined
  }
}

function incrementOf(operand: Uint8Array, expiresAtMs: number): Edit | SunwiseError {
  const { by, min, max } = decodeIncrement(operand)
  if ((min ?? max) !== undefined) {
    const message = 'Cannot limit an increment in a merging bucket, where no node knows the total: use a strong bucket'
    return new SunwiseError('NEEDS_STRONG_BUCKET', message)
  }
  const amount = amountOf(by)
  if (amount === undefined) return badEdit(`Cannot increment by ${quote(by)}: it is not an integer`)
  const fields = new Map([['', fieldIncrement(amount)]])
  // With the suffix, the client asks for a refusal if a JavaScript number cannot hold the total.
  return { ...noEdit, type: 'string', fields, expiresAtMs, needsSafeTotals: by.endsWith(safeSuffix) }
}

const displayed = (binaryText: string): string => new TextDecoder().decode(toBytes(binaryText))
const badEdit = (message: string): SunwiseError => new SunwiseError('BAD_REQUEST', message)

function tooLarge(bytes: number): SunwiseError {
  const limit = BucketLimits.mergingPutBytesMax
  const message = `Cannot write ${bytes} bytes to a merging bucket: the limit is ${limit}`
  return new SunwiseError('VALUE_TOO_LARGE', message, { extra: { limit } })
}

const isObject = (value: unknown): value is object =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/**
 * Converts a field name to binary text, with one character for each byte. As in the JSON of a
 * value, a lone surrogate from U+DC80 on stands for one byte. Returns undefined for any other lone
 * surrogate.
 */
function binaryTextOf(text: string): string | undefined {
  return decodeString(textOf(encoder.encode(JSON.stringify(text).slice(1, -1))), unlimited())
}

function incrementsOf(json: Uint8Array): Map<string, FieldEdit> | undefined {
  const amounts = parsed(json)
  if (!isObject(amounts)) return undefined
  const fields = new Map<string, FieldEdit>()
  for (const [name, amount] of Object.entries(amounts)) {
    const text = binaryTextOf(name)
    if (text === undefined || !Number.isSafeInteger(amount)) return undefined
    fields.set(text, fieldIncrement(BigInt(amount)))
  }
  return fields
}

/** The parts of an edit's JSON: what each must be, and how it becomes edits of fields. */
const parts: Readonly<Record<string, { form: string; of(json: Uint8Array): Map<string, FieldEdit> | undefined }>> = {
  add: { form: 'an array of strings', of: (json) => memberEditsOf(json, fieldPut(noBytes)) },
  remove: { form: 'an array of strings', of: (json) => memberEditsOf(json, fieldRemoval) },
  set: { form: `an object of JSON values ${notTooDeep}`, of: fieldPutsOf },
  increment: { form: 'an object of safe integers', of: incrementsOf },
}

function parseEdit(json: Uint8Array): Edit | SunwiseError {
  const example = 'such as {"add":["red"]} or {"increment":{"pear":2}}'
  const given = parsed(json)
  if (given === undefined) return badEdit(`The edit is not JSON; expected an object ${example}`)
  const members = isObject(given) ? membersOf(json, Number.POSITIVE_INFINITY, unlimited()) : undefined
  if (members === undefined) return badEdit(`The edit is not an object; expected one ${example}`)
  const fields = new Map<string, FieldEdit>()
  const used = new Set<string>()
  for (const [name, content] of members) {
    if (!Object.hasOwn(parts, name))
      return badEdit(`An edit has no part ${quote(displayed(name))}${suggest(name, Object.keys(parts))}`)
    const own = parts[name]!.of(content)
    if (own === undefined) return badEdit(`The part "${name}" of the edit is not ${parts[name]!.form}`)
    for (const [field, edit] of own) {
      if (fields.has(field)) return badEdit(`The edit has ${quote(displayed(field))} in two parts; send two edits`)
      fields.set(field, edit)
    }
    if (own.size > 0) used.add(name)
  }
  const isOfHash = used.has('set') || used.has('increment')
  if (isOfHash && used.has('add'))
    return badEdit('An edit cannot have both "add", which is for a set, and "set" or "increment", which are for a map')
  // An edit that only removes fits a set and a map alike, so it has no type. Totals are returned as
  // JSON numbers, so they must be safe integers.
  let type: Edit['type']
  if (isOfHash) type = 'hash'
  else if (used.has('add')) type = 'set'
  return { ...noEdit, type, fields, needsSafeTotals: true }
}
