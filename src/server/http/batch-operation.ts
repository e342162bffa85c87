/**
 * Parses and checks one operation of a batch or a transaction.
 *
 *     {"op":"put","key":"a","value":"text","ttl":"30s","contentType":"text/plain",
 *      "context":"...","ifMatch":["..."]}
 *     {"op":"get","key64":"_w"}
 *     {"op":"delete","key":"a","ifNoneMatch":"*"}
 *     {"op":"touch","key":"a","ttl":"1h"}
 *     {"op":"check","key":"a","ifMatch":"..."}     only in a transaction
 *
 * `key64` and `context` are base64url, `value64` is padded base64. `key` and `value` stand for the
 * UTF-8 bytes of the text. A string with an unpaired surrogate is refused.
 */

import { checkIdempotencyKey } from '../../api/idempotency-key.ts'
import { incrementOperand, writeKindNames, writeKinds } from '../../api/write-kinds.ts'
import { durationExpected, isExpiryMs } from '../../base/duration.ts'
import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import { quote, suggest } from '../../base/suggestion.ts'
import type { BatchOperation, TransactionOperation, WriteOptions } from '../../replication/requests.ts'
import { decodeBase64, decodeBase64Url } from './base64.ts'
import { checkNumbering, isWriteId, parseTtlMs, writeIdRule } from './query.ts'
import { checkContentType, parseContext } from './request-fields.ts'
import { checkKeyBytes } from './target.ts'

const fieldsOfKey = ['op', 'key', 'key64'] as const
const fieldsOfCheck = [...fieldsOfKey, 'ifMatch', 'ifNoneMatch']
/** The fields that JSON spells differently from the library. */
const jsonNames: Readonly<Record<string, readonly string[]>> = { value: ['value', 'value64'], ttlMs: ['ttl'] }

/** The valid fields of each operation. */
type FieldTable = ReadonlyMap<unknown, readonly string[]>

const fieldsOfWrites = (common: readonly string[]) =>
  writeKindNames.map(
    (op) => [op, [...common, ...writeKinds[op].fields.flatMap((name) => jsonNames[name] ?? name)]] as const,
  )
const batchFields: FieldTable = new Map<string, readonly string[]>([
  ['get', fieldsOfKey],
  ...fieldsOfWrites([...fieldsOfCheck, 'idempotencyKey', 'writeId', 'sequence', 'openFrom', 'issuedAtMs']),
])
const transactionFields: FieldTable = new Map<string, readonly string[]>([
  ['get', fieldsOfKey],
  ...fieldsOfWrites(fieldsOfCheck),
  ['check', fieldsOfCheck],
])

export const operationNames: readonly string[] = ['get', ...writeKindNames]

function refuse(detail: string, code: ErrorCode = 'UNPROCESSABLE'): never {
  throw new SunwiseError(code, detail)
}

function textOf(object: Readonly<Record<string, unknown>>, name: string, code: ErrorCode): string | undefined {
  const value = object[name]
  if (value === undefined) return undefined
  if (typeof value !== 'string') refuse(`The field ${name} is not a string`, code)
  if (!value.isWellFormed()) refuse(`The field ${name} has an unpaired surrogate, which UTF-8 cannot encode`, code)
  return value
}

function keyOf(object: Readonly<Record<string, unknown>>): Uint8Array {
  const key = textOf(object, 'key', 'BAD_KEY')
  const key64 = textOf(object, 'key64', 'BAD_KEY')
  if ((key === undefined) === (key64 === undefined))
    refuse('The operation needs exactly one of key and key64', 'BAD_KEY')
  const bytes = key === undefined ? decodeBase64Url(key64!) : Buffer.from(key)
  if (bytes === undefined) refuse('The field key64 is not base64url', 'BAD_KEY')
  checkKeyBytes(bytes.length)
  return bytes
}

function putValueOf(object: Readonly<Record<string, unknown>>, valueBytesMax: number): Uint8Array {
  const value = textOf(object, 'value', 'UNPROCESSABLE')
  const value64 = textOf(object, 'value64', 'UNPROCESSABLE')
  if ((value === undefined) === (value64 === undefined)) refuse('A put needs exactly one of value and value64')
  const bytes = value === undefined ? decodeBase64(value64!) : Buffer.from(value)
  if (bytes === undefined) refuse('The field value64 is not base64 with padding')
  if (bytes.length > valueBytesMax) {
    throw new SunwiseError('VALUE_TOO_LARGE', `The value has ${bytes.length} bytes; the limit is ${valueBytesMax}`, {
      extra: { bytesMax: valueBytesMax },
    })
  }
  return bytes
}

/**
 * Returns a JSON time to live in milliseconds. It has the same form as in the query.
 * @throws SunwiseError `BAD_TTL`
 */
function ttlMsOf(value: unknown): number {
  if (typeof value === 'string') return parseTtlMs(value)
  return refuse(`The field ttl is not ${durationExpected(String(value))}`, 'BAD_TTL')
}

/** @throws SunwiseError `BAD_TTL` */
function expiryOf(value: unknown): number {
  if (typeof value === 'number' && isExpiryMs(value)) return value
  return refuse('The field expiresAtMs is not a number of milliseconds since 1970', 'BAD_TTL')
}

function numberOf(object: Readonly<Record<string, unknown>>, name: string): number | undefined {
  const value = object[name]
  return value === undefined || isWriteId(value) ? value : refuse(`The field ${name} is not ${writeIdRule}`)
}

function writeOptionsOf(object: Readonly<Record<string, unknown>>, isRepeat: boolean): WriteOptions {
  const context = textOf(object, 'context', 'BAD_CONTEXT')
  const contentType = textOf(object, 'contentType', 'BAD_REQUEST')
  const { ifMatch, ifNoneMatch, ttl, expiresAtMs, idempotencyKey } = object
  const writeId = numberOf(object, 'writeId')
  const sequence = numberOf(object, 'sequence')
  const openFrom = numberOf(object, 'openFrom')
  checkNumbering({ writeId, sequence, openFrom, isRepeat: false })
  if (ifNoneMatch !== undefined && ifNoneMatch !== '*') refuse('The field ifNoneMatch is not "*"')
  let tags: readonly string[] | '*' | undefined
  if (ifMatch === '*') tags = '*'
  else if (typeof ifMatch === 'string') tags = [ifMatch]
  else if (Array.isArray(ifMatch) && ifMatch.every((tag): tag is string => typeof tag === 'string')) tags = ifMatch
  else if (ifMatch !== undefined) refuse('The field ifMatch is not "*", an etag or a list of etags')
  return {
    context: context === undefined ? undefined : parseContext(context),
    ifMatch: tags,
    ifNoneMatch: ifNoneMatch === undefined ? undefined : '*',
    ttlMs: ttl === undefined ? undefined : ttlMsOf(ttl),
    ...(expiresAtMs === undefined ? {} : { expiresAtMs: expiryOf(expiresAtMs) }),
    contentType: contentType === undefined ? undefined : checkContentType(contentType),
    idempotencyKey: checkIdempotencyKey(idempotencyKey),
    id: writeId,
    sequence,
    openFrom,
    issuedAtMs: numberOf(object, 'issuedAtMs'),
    isRepeat: (isRepeat && writeId !== undefined) || undefined,
  }
}

/**
 * Returns the operation described by a parsed JSON element. `isRepeat` applies if it has an id.
 * @throws SunwiseError `UNPROCESSABLE`, or the code of a field (`BAD_KEY`, `BAD_CONTEXT`,
 * `BAD_TTL`, `VALUE_TOO_LARGE`)
 */
export function batchOperationOf(element: unknown, valueBytesMax: number, isRepeat = false): BatchOperation {
  return operationOf(element, batchFields, valueBytesMax, isRepeat) as BatchOperation
}

/** Returns the operation of a transaction. @throws SunwiseError as `batchOperationOf` does */
export function transactionOperationOf(element: unknown, valueBytesMax: number): TransactionOperation {
  return operationOf(element, transactionFields, valueBytesMax, false)
}

function operationOf(
  element: unknown,
  table: FieldTable,
  valueBytesMax: number,
  isRepeat: boolean,
): TransactionOperation {
  if (typeof element !== 'object' || element === null || Array.isArray(element)) {
    refuse('The operation is not a JSON object')
  }
  const object = element as Readonly<Record<string, unknown>>
  const op = object['op'] as TransactionOperation['op']
  const fields = table.get(op) ?? refuse(`The field op is not one of ${[...table.keys()].join(', ')}`)
  for (const name in object) {
    if (!fields.includes(name)) refuse(`The field ${quote(name)} is not valid in a ${op}${suggest(name, fields)}`)
  }
  const key = keyOf(object)
  if (op === 'get') return { op, key }
  const options = writeOptionsOf(object, isRepeat)
  if (op === 'put') return { op, key, value: putValueOf(object, valueBytesMax), options }
  if (op === 'touch' && (options.ttlMs ?? options.expiresAtMs) === undefined) {
    refuse('A touch needs ttl or expiresAtMs', 'BAD_TTL')
  }
  if (op === 'check' && (options.ifMatch === undefined) === (options.ifNoneMatch === undefined)) {
    refuse('A check needs exactly one of ifMatch and ifNoneMatch')
  }
  if (op === 'check') return { op, key, options }
  return op === 'increment' ? { op, key, value: incrementOperand(object), options } : { op, key, options }
}
