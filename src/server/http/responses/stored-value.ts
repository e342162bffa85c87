/**
 * Encodes stored values and their receipts for responses, as headers and as JSON. In JSON, a value
 * is text (`value`) only if it is valid UTF-8, so that no byte is changed, and has no control
 * characters, whose escapes would inflate it. Otherwise it is base64 (`value64`).
 */
import { isUtf8 } from 'node:buffer'
import { isPlainText } from '../../../base/control-characters.ts'
import type { ReadResponse, Receipt, ResponseValue, WriteResponse } from '../../../model/requests.ts'
import { bufferOf, encodeBase64, encodeBase64Url } from '../parsing/base64.ts'
import { isHeaderText } from '../parsing/request-fields.ts'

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

/** The JSON members for small `acks/replicas` pairs, built once for the results of batches. */
const acksMembers = Array.from({ length: 8 }, (_, acks) =>
  Array.from({ length: 8 }, (_, replicas) => `,"acks":"${acks}/${replicas}"`),
)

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
  let text = acksMembers[acks]?.[replicas] ?? `,"acks":"${acks}/${replicas}"`
  if (linearizable !== undefined) text += `,"linearizable":${linearizable}`
  if (!degraded && !isComplete) return text
  return `${text}${degraded ? ',"degraded":true' : ''}${isComplete ? `,"receipt":${JSON.stringify(receipt)}` : ''}`
}

/** Returns a value as JSON member: `"value":"text"` or `"value64":"..."`. */
function valueMember(value: Uint8Array): string {
  const text = isUtf8(value) ? bufferOf(value).toString('utf8') : undefined
  return text !== undefined && isPlainText(text)
    ? `"value":${JSON.stringify(text)}`
    : `"value64":"${encodeBase64(value)}"`
}

/** Returns a key as JSON member: `"key":"text"` or `"key64":"..."` (base64url). */
export function keyMember(key: Uint8Array): string {
  const text = bufferOf(key).toString('utf8')
  // Invalid bytes are decoded as U+FFFD, so most keys need no further check.
  const isText = !text.includes('\uFFFD') || isUtf8(key)
  return isText ? `"key":${JSON.stringify(text)}` : `"key64":"${encodeBase64Url(key)}"`
}

function metadataMembers(stored: ResponseValue): string {
  const expiry = stored.expiresAtMs === undefined ? '' : `,"expiresAtMs":${stored.expiresAtMs}`
  // These types need no escaping in JSON, and most values have one of them.
  const type = inertTypes.has(stored.contentType) ? `"${stored.contentType}"` : JSON.stringify(stored.contentType)
  const modified = stored.modifiedAtMs === undefined ? '' : `,"modifiedAtMs":${stored.modifiedAtMs}`
  return `"contentType":${type}${expiry}${modified}`
}

/** Returns all values of a key as a JSON list. It always uses `value64`, so that all values have the same form. */
export function siblingsJson(values: readonly ResponseValue[]): string {
  return `[${values.map((stored) => `{"value64":"${encodeBase64(stored.value)}",${metadataMembers(stored)}}`).join(',')}]`
}

/**
 * Returns the ETag and the context as JSON members, each with a leading comma. An ETag has only
 * hexadecimal digits and needs no escaping.
 */
function versionMembers(response: ReadResponse | WriteResponse): string {
  const { etag, context } = response
  const text = etag === undefined ? '' : `,"etag":"${etag}"`
  return context === undefined ? text : `${text},"context":"${encodeBase64Url(context)}"`
}

/** Returns a read's result in a batch or list as JSON members, each with a leading comma. */
export function readMembers(response: ReadResponse): string {
  const text = versionMembers(response)
  const [first] = response.values
  if (first === undefined) return text
  if (response.values.length === 1) return `${text},${valueMember(first.value)},${metadataMembers(first)}`
  const values = response.values.map((stored) => `{${valueMember(stored.value)},${metadataMembers(stored)}}`)
  return `${text},"siblings":${values.length},"values":[${values.join(',')}]`
}

/** Returns a write's result in a batch as JSON members, each with a leading comma. */
export function writeMembers(response: WriteResponse): string {
  let text = versionMembers(response)
  if (response.value !== undefined) text += `,${valueMember(response.value)}`
  if (response.siblings > 1) text += `,"siblings":${response.siblings}`
  if (response.expiresAtMs !== undefined) text += `,"expiresAtMs":${response.expiresAtMs}`
  if (response.modifiedAtMs !== undefined) text += `,"modifiedAtMs":${response.modifiedAtMs}`
  if (response.isHedged === true) text += ',"hedged":true'
  return response.existed === undefined ? text : `${text},"existed":${response.existed}`
}

/** Returns the total size of a response's values in bytes. */
export function valueBytesOf(response: ReadResponse): number {
  let bytes = 0
  for (const stored of response.values) bytes += stored.value.length
  return bytes
}
