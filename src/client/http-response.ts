/**
 * Parses the server's responses: entries, receipts, and errors with the code and outcome of their
 * problem document. Checks every field, because the response may come from another program.
 */

import { plainBytes } from '../base/bytes.ts'
import { type ErrorCode, ErrorTable, type Outcome, SunwiseError } from '../base/errors.ts'
import { plainETag } from '../base/etag.ts'
import { tryParseJson } from '../base/json.ts'
import type { Receipt } from '../model/requests.ts'
import { textOfBytes } from './api/key-bytes.ts'
import type { FoundValues, PlainValue, TransportWriteResponse } from './api/results.ts'
import { TextEncoder } from './api/text-codecs.ts'
import type { HttpResponse } from './response-parser.ts'

/** A JSON object with unchecked members. */
export type Json = Readonly<Record<string, unknown>>

/** Whether `value` is a JSON object and not null or an array. */
export function isObject(value: unknown): value is Json {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Returns the member `name` if it is a string. */
export function stringIn(json: Json, name: string): string | undefined {
  const value = json[name]
  return typeof value === 'string' ? value : undefined
}

const encoder = new TextEncoder()

/** Returns the bytes of the member `name64` (base64 or base64url), or else of the text member `name`. */
export function bytesIn(json: Json, name: string): Uint8Array | undefined {
  const encoded = stringIn(json, `${name}64`)
  if (encoded !== undefined) return plainBytes(Buffer.from(encoded, 'base64'))
  const text = stringIn(json, name)
  return text === undefined ? undefined : encoder.encode(text)
}

export const etagOf = (text: string | undefined): string | undefined =>
  text === undefined ? undefined : plainETag(text)

function timeIn(json: Json, name: 'expiresAtMs' | 'modifiedAtMs'): number | undefined {
  const timeMs = json[name]
  return typeof timeMs === 'number' ? timeMs : undefined
}

function existedIn(json: Json): boolean | undefined {
  if (typeof json['existed'] === 'boolean') return json['existed']
  return json['status'] === 404 ? false : undefined
}

function valueIn(json: Json): PlainValue | undefined {
  const value = bytesIn(json, 'value')
  if (value === undefined) return undefined
  const contentType = stringIn(json, 'contentType') ?? 'application/octet-stream'
  return { value, contentType, expiresAtMs: timeIn(json, 'expiresAtMs'), modifiedAtMs: timeIn(json, 'modifiedAtMs') }
}

/** Parses a list of siblings. Returns undefined if one of them is invalid. */
export function valuesIn(list: unknown): PlainValue[] | undefined {
  if (!Array.isArray(list)) return undefined
  const values = list.map((item: unknown) => (isObject(item) ? valueIn(item) : undefined))
  return values.every((value) => value !== undefined) ? values : undefined
}

/**
 * Parses an entry of a batch response or a list page. `siblingsDefault` is for writes, whose
 * responses have no values.
 */
export function entryIn(json: Json, siblingsDefault?: number): FoundValues & TransportWriteResponse {
  const single = valueIn(json)
  const values = valuesIn(json['values']) ?? valuesIn(json['siblings']) ?? (single === undefined ? [] : [single])
  return {
    receipt: receiptIn(json['receipt']) ?? unknownReceipt,
    existed: existedIn(json),
    expiresAtMs: timeIn(json, 'expiresAtMs') ?? values[0]?.expiresAtMs,
    modifiedAtMs: timeIn(json, 'modifiedAtMs'),
    values,
    value: single?.value,
    isHedged: json['hedged'] === true,
    siblings: typeof json['siblings'] === 'number' ? json['siblings'] : (siblingsDefault ?? values.length),
    etag: etagOf(stringIn(json, 'etag')),
    context: stringIn(json, 'context'),
  }
}

/**
 * @throws SunwiseError `INTERNAL` if the bytes are not JSON in UTF-8
 */
export function parseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(textOfBytes(bytes) ?? '')
  } catch (cause) {
    throw new SunwiseError('INTERNAL', 'The server returned a response that is not JSON', { cause, outcome: 'unknown' })
  }
}

/**
 * Converts a problem document to an error. For a code of a later release, the HTTP status decides
 * the code. But the outcome stays, because a status such as 409 does not prove that nothing was
 * written.
 */
export function errorOfProblem(problem: Json, status: number, isRead: boolean): SunwiseError {
  const { code, detail, title, outcome, ...extra } = problem
  const known = typeof code === 'string' && Object.hasOwn(ErrorTable, code)
  const knownOutcome = outcome === 'none' || outcome === 'partial' || outcome === 'unknown' ? outcome : undefined
  const text = [detail, title].find((part) => typeof part === 'string' && part !== '') ?? `HTTP status ${status}`
  if (known) return new SunwiseError(code as ErrorCode, `${text}`, { extra, outcome: knownOutcome })
  const guessed = errorOfStatus(status, `${text}`, isRead)
  return new SunwiseError(guessed.code, guessed.message, { outcome: knownOutcome ?? guessed.outcome })
}

const codeOfStatus: Readonly<Record<number, ErrorCode>> = {
  401: 'UNAUTHENTICATED',
  403: 'FORBIDDEN',
  404: 'ROUTE_NOT_FOUND',
  412: 'PRECONDITION_FAILED',
  413: 'REQUEST_TOO_LARGE',
  429: 'NOT_READY',
  502: 'NOT_READY',
  503: 'NOT_READY',
  504: 'TIMEOUT',
}

/** Returns the error for a response without a problem document, for example from a proxy. */
export function errorOfStatus(status: number, detail: string, isRead: boolean): SunwiseError {
  const code = codeOfStatus[status] ?? (status >= 400 && status < 500 ? 'BAD_REQUEST' : 'INTERNAL')
  const outcome: Outcome = isRead || (status >= 400 && status < 500) ? 'none' : 'unknown'
  return new SunwiseError(code, detail, { outcome })
}

/** Returns the error that a response describes. */
export function errorOfResponse(response: HttpResponse, isRead: boolean): SunwiseError {
  const type = response.header('content-type') ?? ''
  const problem = /^application\/(problem\+)?json\b/.test(type) ? tryParseJson(response.body.toString()) : undefined
  if (isObject(problem)) return errorOfProblem(problem, response.status, isRead)
  const advice = response.status === 401 ? '; give a valid token, or a user and its password' : ''
  return errorOfStatus(response.status, `The server returned HTTP status ${response.status}${advice}`, isRead)
}

/** Parses a header value as a finite number. */
export function numberIn(text: string | undefined): number | undefined {
  const value = Number(text)
  return text === undefined || text === '' || !Number.isFinite(value) ? undefined : value
}

/** The receipt for responses without one, for example from another program. It claims nothing. */
const unknownReceipt: Receipt = { acks: 0, replicas: 0, degraded: false, durable: false, epoch: 0 }

/** Returns `receipt` if it is valid. */
function receiptIn(receipt: unknown): Receipt | undefined {
  if (!isObject(receipt)) return undefined
  const { acks, replicas, epoch, degraded, durable, nodes } = receipt
  const areNumbers = typeof acks === 'number' && typeof replicas === 'number' && typeof epoch === 'number'
  const areFlags = typeof degraded === 'boolean' && typeof durable === 'boolean'
  const areNodes = nodes === undefined || (Array.isArray(nodes) && nodes.every(isObject))
  return areNumbers && areFlags && areNodes ? (receipt as Receipt) : undefined
}

/** Parses the receipt header. Returns a receipt that claims nothing if it is missing or invalid. */
export function receiptInField(text: string | undefined): Receipt {
  return receiptIn(tryParseJson(text)) ?? unknownReceipt
}
