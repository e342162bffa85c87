/**
 * Encodes stored values and their receipts for responses, as headers and as JSON. In JSON, a value
 * is text (`value`) only if it is valid UTF-8, so that no byte is changed, and has no control
 * characters, whose escapes would inflate it. Otherwise it is base64 (`value64`).
 */
import { isUtf8 } from 'node:buffer'
import type { ReadResponse, Receipt, ResponseValue, WriteResponse } from '../../../model/requests.ts'
import { bufferOf, encodeBase64Url } from '../parsing/base64.ts'
import { isHeaderText } from '../parsing/request-fields.ts'
import { JsonBytes, JsonFragment } from './json-bytes.ts'

/** The beginnings of frequent members. */
const openings = {
  value: new JsonFragment('"value":"'),
  etag: new JsonFragment(',"etag":"'),
  context: new JsonFragment(',"context":"'),
  expiresAtMs: new JsonFragment(',"expiresAtMs":'),
  modifiedAtMs: new JsonFragment(',"modifiedAtMs":'),
}

/** The content type of values that have none. */
export const octetStream = 'application/octet-stream'

/**
 * Appends the Content-Type of a stored value, and headers that stop browsers from executing it.
 * Otherwise a user could store HTML with a script, which would run in the origin of the web console
 * when another user opens the key. Types that browsers never execute get no sandbox policy, which
 * saves bytes.
 */
export function pushContentType(headers: string[], contentType: string): void {
  const safe = contentType.length > 0 && isHeaderText(contentType) ? contentType : octetStream
  headers.push('Content-Type', safe, 'X-Content-Type-Options', 'nosniff')
  if (!inertTypes.has(safe)) headers.push('Content-Security-Policy', 'sandbox')
}

const inertTypes: ReadonlySet<string> = new Set([
  octetStream,
  'application/json',
  'text/plain',
  'text/plain; charset=utf-8',
  'text/plain;charset=UTF-8',
  'application/x-www-form-urlencoded',
  'image/png',
  'image/jpeg',
  'image/webp',
])

/** Appends the acknowledgements that a request got. */
export function pushReceipt(headers: string[], receipt: Receipt): void {
  headers.push('Sunwise-Acks', `${receipt.acks}/${receipt.replicas}`)
  if (receipt.degraded) headers.push('Sunwise-Degraded', '1')
  if (receipt.linearizable !== undefined) headers.push('Sunwise-Linearizable', receipt.linearizable ? '1' : '0')
}

/** Like `pushReceipt`, but also appends the full receipt, which names the replicas. */
export function pushCompleteReceipt(headers: string[], receipt: Receipt): void {
  pushReceipt(headers, receipt)
  // Node ids are hexadecimal, so the JSON is valid in a header.
  headers.push('Sunwise-Receipt', JSON.stringify(receipt))
}

/**
 * Returns the acknowledgements of a batch result as JSON members, each with a leading comma.
 * `isComplete` adds the full receipt, which names the replicas.
 */
export function receiptMembers(receipt: Receipt, isComplete: boolean): string {
  const { acks, replicas, degraded, linearizable } = receipt
  let text = `,"acks":"${acks}/${replicas}"`
  if (linearizable !== undefined) text += `,"linearizable":${linearizable}`
  return `${text}${degraded ? ',"degraded":true' : ''}${isComplete ? `,"receipt":${JSON.stringify(receipt)}` : ''}`
}

/** Caches the encoded `receiptMembers`, because most responses share a few `Receipt` objects. */
const encodedReceipts = { short: new WeakMap<Receipt, JsonFragment>(), complete: new WeakMap<Receipt, JsonFragment>() }

/** Appends `receiptMembers`. */
export function appendReceipt(json: JsonBytes, receipt: Receipt, isComplete: boolean): void {
  const cache = isComplete ? encodedReceipts.complete : encodedReceipts.short
  let members = cache.get(receipt)
  if (members === undefined) {
    members = new JsonFragment(receiptMembers(receipt, isComplete))
    cache.set(receipt, members)
  }
  json.fragment(members)
}

/** Returns a key as JSON member: `"key":"text"` or `"key64":"..."` (base64url). */
export function keyMember(key: Uint8Array): string {
  const text = bufferOf(key).toString('utf8')
  // Invalid bytes are decoded as U+FFFD, so most keys need no further check.
  const isText = !text.includes('\uFFFD') || isUtf8(key)
  return isText ? `"key":${JSON.stringify(text)}` : `"key64":"${encodeBase64Url(key)}"`
}

/** Appends a value as JSON member: `"value":"text"` or `"value64":"..."`. */
function appendValue(json: JsonBytes, value: Uint8Array): void {
  if (json.plainText(openings.value, value)) json.character('"')
  else appendValue64(json, value)
}

function appendValue64(json: JsonBytes, value: Uint8Array): void {
  json.text('"value64":"')
  json.base64(value)
  json.character('"')
}

const typeMemberOf = (type: string): string => `,"contentType":${JSON.stringify(type)}`
/** The members for the types that most values have. */
const typeMembers = new Map(['', ...inertTypes].map((type) => [type, new JsonFragment(typeMemberOf(type))]))

function appendMetadata(json: JsonBytes, stored: ResponseValue): void {
  const known = typeMembers.get(stored.contentType)
  if (known === undefined) json.text(typeMemberOf(stored.contentType))
  else json.fragment(known)
  appendTimes(json, stored)
}

function appendTimes(json: JsonBytes, { expiresAtMs, modifiedAtMs }: ResponseValue | WriteResponse): void {
  if (expiresAtMs !== undefined) {
    json.fragment(openings.expiresAtMs)
    json.number(expiresAtMs)
  }
  if (modifiedAtMs === undefined) return
  json.fragment(openings.modifiedAtMs)
  json.number(modifiedAtMs)
}

function appendSiblings(json: JsonBytes, values: readonly ResponseValue[], append: typeof appendValue): void {
  json.character('[')
  for (const [index, stored] of values.entries()) {
    json.text(index === 0 ? '{' : ',{')
    append(json, stored.value)
    appendMetadata(json, stored)
    json.character('}')
  }
  json.character(']')
}

/** Returns all values of a key as a JSON list. It always uses `value64`, so that all values have the same form. */
export function siblingsJson(values: readonly ResponseValue[]): string {
  const json = new JsonBytes()
  appendSiblings(json, values, appendValue64)
  return json.takeText()
}

/** Appends the ETag and the context. An ETag has only hexadecimal digits and needs no escaping. */
function appendVersion(json: JsonBytes, { etag, context }: ReadResponse | WriteResponse): void {
  if (etag !== undefined) {
    json.fragment(openings.etag)
    json.text(etag)
    json.character('"')
  }
  if (context === undefined) return
  json.fragment(openings.context)
  json.base64Url(context)
  json.character('"')
}

/** Appends a read's result in a batch or list as JSON members, each with a leading comma. */
export function appendRead(json: JsonBytes, response: ReadResponse): void {
  appendVersion(json, response)
  const { values } = response
  if (values.length === 1) {
    json.character(',')
    appendValue(json, values[0]!.value)
    appendMetadata(json, values[0]!)
  } else if (values.length > 1) {
    json.text(`,"siblings":${values.length},"values":`)
    appendSiblings(json, values, appendValue)
  }
}

/** Returns the members of `appendRead` as text. */
export function readMembers(response: ReadResponse): string {
  const json = new JsonBytes()
  appendRead(json, response)
  return json.takeText()
}

/** Appends a write's result in a batch as JSON members, each with a leading comma. */
export function appendWrite(json: JsonBytes, response: WriteResponse): void {
  appendVersion(json, response)
  if (response.value !== undefined) {
    json.character(',')
    appendValue(json, response.value)
  }
  if (response.siblings > 1) json.text(`,"siblings":${response.siblings}`)
  appendTimes(json, response)
  if (response.isHedged === true) json.text(',"hedged":true')
  if (response.existed !== undefined) json.text(response.existed ? ',"existed":true' : ',"existed":false')
}

/** Returns the total size of a response's values in bytes. */
export function valueBytesOf(response: ReadResponse): number {
  let bytes = 0
  for (const stored of response.values) bytes += stored.value.length
  return bytes
}
