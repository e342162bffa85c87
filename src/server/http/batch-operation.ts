/**
 * Parses and checks one operation of a batch.
 *
 *     {"op":"put","key":"a","value":"text","ttl":"30s","contentType":"text/plain",
 *      "context":"...","ifMatch":["..."]}
 *     {"op":"get","key64":"_w"}
 *     {"op":"delete","key":"a","ifNoneMatch":"*"}
 *
 * `key64` and `context` are base64url, `value64` is padded base64. `key` and `value` stand for the
 * UTF-8 bytes of the text. A string with an unpaired surrogate is refused. An invalid operation
 * gets its own problem document and does not stop the others.
 */
import { durationExpected, isExpiryMs } from '../../base/duration.ts'
import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import { checkIdempotencyKey } from '../../base/idempotency-key.ts'
import { quote, suggest } from '../../base/suggestion.ts'
import type { BatchOperation, WriteOptions } from '../../replication/requests.ts'
import { decodeBase64, decodeBase64Url } from './base64.ts'
import { isWriteId, parseTtlMs, writeIdRule } from './query.ts'
import { checkContentType, parseContext } from './request-fields.ts'
import { checkKeyBytes } from './target.ts'

const fieldsOfKey = ['op', 'key', 'key64'] as const
const fieldsOfWrite = [...fieldsOfKey, 'context', 'ifMatch', 'ifNoneMatch', 'idempotencyKey', 'writeId'] as const
const fieldsOf: Readonly<Record<BatchOperation['op'], readonly string[]>> = {
  get: fieldsOfKey,
  put: [...fieldsOfWrite, 'value', 'value64', 'ttl', 'expiresAtMs', 'contentType'],
  delete: fieldsOfWrite,
  touch: [...fieldsOfWrite, 'ttl', 'expiresAtMs'],
}

export const operationNames: readonly string[] = Object.keys(fieldsOf)

const isOperationName = (op: unknown): op is BatchOperation['op'] => operationNames.includes(op as string)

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

function writeOptionsOf(object: Readonly<Record<string, unknown>>, isRepeat: boolean): WriteOptions {
  const context = textOf(object, 'context', 'BAD_CONTEXT')
  const contentType = textOf(object, 'contentType', 'BAD_REQUEST')
  const { ifMatch, ifNoneMatch, ttl, expiresAtMs, idempotencyKey, writeId } = object
  if (writeId !== undefined && !isWriteId(writeId)) refuse(`The field writeId is not ${writeIdRule}`)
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
    isRepeat: (isRepeat && writeId !== undefined) || undefined,
  }
}

/**
 * Returns the operation described by a parsed JSON element. `isRepeat` applies if it has an id.
 * @throws SunwiseError `UNPROCESSABLE`, or the code of a field (`BAD_KEY`, `BAD_CONTEXT`,
 * `BAD_TTL`, `VALUE_TOO_LARGE`)
 */
export function batchOperationOf(element: unknown, valueBytesMax: number, isRepeat = false): BatchOperation {
  if (typeof element !== 'object' || element === null || Array.isArray(element)) {
    refuse('The operation is not a JSON object')
  }
  const object = element as Readonly<Record<string, unknown>>
  const op = object['op']
  if (!isOperationName(op)) refuse(`The field op is not one of ${operationNames.join(', ')}`)
  for (const name in object) {
    if (!fieldsOf[op].includes(name)) {
      refuse(`The field ${quote(name)} is not valid in a ${op}${suggest(name, fieldsOf[op])}`)
    }
  }
  const key = keyOf(object)
  if (op === 'get') return { op, key }
  const options = writeOptionsOf(object, isRepeat)
  return op === 'put' ? { op, key, value: putValueOf(object, valueBytesMax), options } : { op, key, options }
}
