/**
 * Parses and checks one operation of a batch or a transaction.
 *
 *     {"op":"put","key":"a","value":"text","ttl":"30s","contentType":"text/plain",
 *      "context":"...","ifMatch":["..."]}
 *     {"op":"put","key":"a","value":{"any":1}}
 *     {"op":"get","key64":"_w"}
 *     {"op":"delete","key":"a","ifNoneMatch":"*"}
 *     {"op":"touch","key":"a","ttl":"1h"}
 *     {"op":"edit","key":"a","add":["red"]}        only in a batch
 *     {"op":"check","key":"a","ifMatch":"..."}     only in a transaction
 *
 * `key64` and `context` are base64url, `value64` is padded base64. `key` and `value` stand for the
 * UTF-8 bytes of the text. A string with an unpaired surrogate is refused. A `value` that is not a
 * string is stored as it was written, with the content type of JSON, as in an import.
 */

import { durationExpected, isExpiryMs } from '../../../base/duration.ts'
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import { base64url, integer, listOf, named, objectOf, type Schema, text } from '../../../base/json-schema.ts'
import { quote, suggest } from '../../../base/suggestion.ts'
import { ConnectionLimits, Limits } from '../../../config.ts'
import { checkIdempotencyKey } from '../../../model/idempotency-key.ts'
import { type OperationName, optionsIn, type RequestOption } from '../../../model/request-options.ts'
import type { DataOperation, TransactOperation, WriteRequestOptions } from '../../../model/requests.ts'
import { DefaultType } from '../../../model/versions/content-types.ts'
import { editParts, incrementOperand, writeKindNames } from '../../../model/write-kinds.ts'
import { decodeBase64, decodeBase64Url } from '../parsing/base64.ts'
import { JsonElements, Oversized } from '../parsing/json-elements.ts'
import { checkContentType, parseContext } from '../parsing/request-fields.ts'
import { checkKeyBytes } from '../parsing/target.ts'
import { optionDescriptions } from '../schemas/option-descriptions.ts'
import { identityOf, isWriteId, parseTtlMs, writeIdRule } from '../schemas/query.ts'
import { base64, editMembers, ttl, writeId } from '../schemas/schemas.ts'

type FieldType = {
  /** Describes the field in the OpenAPI document. */
  readonly schema: Schema
  /** Parses a value that is not undefined. @throws SunwiseError */
  readonly parse: (value: unknown, name: string) => unknown
}

/** How JSON spells each type of option. */
const fieldTypes = {
  context: { schema: base64url, parse: (value, name) => parseContext(textOf(value, name, 'BAD_CONTEXT')!) },
  etags: { schema: { oneOf: [text, listOf(text)] }, parse: etagsOf },
  star: {
    schema: { const: '*' },
    parse: (value, name) => (value === '*' ? value : refuse(`The field ${name} is not "*"`)),
  },
  ttl: { schema: ttl, parse: ttlMsOf },
  expiry: { schema: integer, parse: expiryOf },
  contentType: { schema: text, parse: (value, name) => checkContentType(textOf(value, name, 'BAD_REQUEST')!) },
  // `incrementOperand` checks the parts of an increment together.
  counter: { schema: { oneOf: [{ type: 'integer' }, text] }, parse: (value) => value },
  idempotencyKey: { schema: text, parse: (value) => checkIdempotencyKey(value) },
  identity: {
    schema: writeId,
    parse: (value, name) => (isWriteId(value) ? value : refuse(`The field ${name} is not ${writeIdRule}`)),
  },
} satisfies Readonly<Record<string, FieldType>>

const allOptions = optionsIn('operations')
/** Omits the options that apply to a transaction as a whole. Its operations cannot set them. */
const transactionOptions = allOptions.filter(({ calls, routes }) => !(calls ?? routes)?.includes('transaction'))
const batchOperations = ['get', ...writeKindNames] as const
const transactionOperations = [...batchOperations.filter((op) => op !== 'edit'), 'check'] as const

/**
 * Returns whether a field maps directly to a write option. The fields of an increment and those of
 * a write's identity do not, because each group is combined into one value.
 */
const isWriteOption = ({ type }: RequestOption): boolean => type !== 'counter' && type !== 'identity'

/** The parsers of options by their JSON names. `option` is undefined for a field that is only checked. */
const parsers = new Map(
  allOptions.map((each) => [
    each.http,
    { option: isWriteOption(each) ? each.name : undefined, parse: fieldTypes[each.type].parse },
  ]),
)
/** Each operation's options start as a copy of this object, so that V8 gives them all one shape. */
const noWriteOptions = Object.fromEntries(
  [...allOptions.filter(isWriteOption).map(({ name }) => name), 'identity'].map((name) => [name, undefined]),
)

/** The valid fields of each operation. */
type FieldTable = ReadonlyMap<unknown, readonly string[]>

const valueFields: Partial<Record<OperationName, readonly string[]>> = { put: ['value', 'value64'], edit: editParts }

/** Limits of one operation. `membersMax` allows for its dozen fields and a list of etags. */
const operationLimits = { bytesMax: Limits.batchBytesMax, depthMax: ConnectionLimits.jsonDepthMax, membersMax: 256 }
const verbatimFields = ['value', ...editParts]

/** Returns a parser that passes each operation of a body to `take`, for `batchOperationOf` or `transactionOperationOf`. */
export function operationsParser(
  form: 'array' | 'lines',
  valueBytesMax: number,
  take: (element: unknown) => void,
): JsonElements {
  return new JsonElements(form, operationLimits, take, { names: verbatimFields, bytesMax: valueBytesMax })
}

function fieldTableOf(names: readonly OperationName[], options: typeof allOptions): FieldTable {
  const fieldsOf = (op: OperationName): string[] => [
    'op',
    'key',
    'key64',
    ...(valueFields[op] ?? []),
    ...options.filter(({ operations }) => operations!.includes(op)).map(({ http }) => http),
  ]
  return new Map(names.map((op) => [op, fieldsOf(op)]))
}

function schemaOf(id: string, names: readonly OperationName[], options: typeof allOptions): Schema {
  const fields: Record<string, Schema> = {
    op: { enum: names },
    key: text,
    key64: base64url,
    value: { description: 'A string is stored as UTF-8. Other JSON is stored as it is written, as application/json' },
    value64: base64,
    ...(names.includes('edit') && editMembers),
  }
  for (const { name, http, type } of options)
    fields[http] = { ...fieldTypes[type].schema, description: optionDescriptions[name] }
  return named(id, { ...objectOf(fields), required: ['op'] })
}

const batchFields = fieldTableOf(batchOperations, allOptions)
const transactionFields = fieldTableOf(transactionOperations, transactionOptions)

export const batchOperationSchema = schemaOf('BatchOperation', batchOperations, allOptions)
/**
 * The schema omits `context`, because strong buckets have no contexts. The parser still accepts the
 * field, so that the client gets that explanation and not an error about an unknown field.
 */
export const transactionOperationSchema = schemaOf(
  'TransactionOperation',
  transactionOperations,
  transactionOptions.filter(({ name }) => name !== 'context'),
)

function refuse(detail: string, code: ErrorCode = 'UNPROCESSABLE'): never {
  throw new SunwiseError(code, detail)
}

function textOf(value: unknown, name: string, code: ErrorCode): string | undefined {
  if (value === undefined) return undefined
  if (typeof value !== 'string') refuse(`The field ${name} is not a string`, code)
  if (!value.isWellFormed()) refuse(`The field ${name} has an unpaired surrogate, which UTF-8 cannot encode`, code)
  return value
}

function keyOf(object: Readonly<Record<string, unknown>>): Uint8Array {
  const key = textOf(object['key'], 'key', 'BAD_KEY')
  const key64 = textOf(object['key64'], 'key64', 'BAD_KEY')
  if ((key === undefined) === (key64 === undefined))
    refuse('The operation needs exactly one of key and key64', 'BAD_KEY')
  const bytes = key === undefined ? decodeBase64Url(key64!) : Buffer.from(key)
  if (bytes === undefined) refuse('The field key64 is not base64url', 'BAD_KEY')
  checkKeyBytes(bytes.length)
  return bytes
}

/** Whether the parser has left a field as its JSON source. */
const isSource = (field: unknown): field is Buffer => Buffer.isBuffer(field)

function putValueOf(object: Readonly<Record<string, unknown>>, valueBytesMax: number): Uint8Array {
  const given = object['value']
  const value = given === undefined || isSource(given) ? given : Buffer.from(textOf(given, 'value', 'UNPROCESSABLE')!)
  const value64 = textOf(object['value64'], 'value64', 'UNPROCESSABLE')
  if ((value === undefined) === (value64 === undefined)) refuse('A put needs exactly one of value and value64')
  const bytes = value ?? decodeBase64(value64!)
  if (bytes === undefined) refuse('The field value64 is not base64 with padding')
  if (bytes.length > valueBytesMax) refuseValue(bytes.length, valueBytesMax)
  return bytes
}

function refuseValue(bytes: number, bytesMax: number): never {
  const message = `The value has ${bytes} bytes; the limit is ${bytesMax}`
  throw new SunwiseError('VALUE_TOO_LARGE', message, { extra: { bytesMax } })
}

function refuseOversized(op: OperationName, name: string, { bytes }: Oversized, valueBytesMax: number): never {
  if (valueFields[op]?.includes(name)) refuseValue(bytes, valueBytesMax)
  return refuse(`The field ${name} is too long: it has ${bytes} bytes`, name.startsWith('key') ? 'BAD_KEY' : undefined)
}

/** Returns the operand of an edit, which the router checks. */
function editOf(object: Readonly<Record<string, unknown>>): Uint8Array {
  const sourceOf = (field: unknown): string => (isSource(field) ? field.toString() : JSON.stringify(field))
  const parts = editParts.filter((part) => object[part] !== undefined)
  return Buffer.from(`{${parts.map((part) => `"${part}":${sourceOf(object[part])}`).join()}}`)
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
  return refuse('The field expiresAtMs is not a valid time. Send whole milliseconds since 1970', 'BAD_TTL')
}

function etagsOf(value: unknown, name: string): WriteRequestOptions['ifMatch'] {
  if (typeof value === 'string') return value === '*' ? value : [value]
  if (Array.isArray(value) && value.every((tag) => typeof tag === 'string')) return value
  return refuse(`The field ${name} is not "*", an etag or a list of etags`)
}

function writeOptionsOf(object: Readonly<Record<string, unknown>>, isRepeat: boolean): WriteRequestOptions {
  const options: Record<string, unknown> = { ...noWriteOptions }
  for (const name in object) {
    const parser = parsers.get(name)
    const value = parser?.parse(object[name], name)
    if (parser?.option !== undefined) options[parser.option] = value
  }
  if (isSource(object['value'])) options['contentType'] ??= DefaultType.json
  // The identity lets the store recognize a retry. `isRepeat` is set for a whole batch, so it is
  // dropped for an operation without a `writeId`, which `identityOf` would otherwise refuse.
  options['identity'] = identityOf(object, isRepeat && object['writeId'] !== undefined)
  return options
}

/**
 * Returns the operation described by an element of `operationsParser`. `isRepeat` says that the client is
 * retrying the batch. It applies only to operations that have a `writeId`.
 * @throws SunwiseError `UNPROCESSABLE`, or the code of a field (`BAD_KEY`, `BAD_CONTEXT`,
 * `BAD_TTL`, `VALUE_TOO_LARGE`)
 */
export function batchOperationOf(element: unknown, valueBytesMax: number, isRepeat = false): DataOperation {
  return operationOf(element, batchFields, valueBytesMax, isRepeat) as DataOperation
}

/** Returns the operation of a transaction. @throws SunwiseError as `batchOperationOf` does */
export function transactionOperationOf(element: unknown, valueBytesMax: number): TransactOperation {
  return operationOf(element, transactionFields, valueBytesMax)
}

function operationOf(element: unknown, table: FieldTable, valueBytesMax: number, isRepeat = false): TransactOperation {
  if (typeof element !== 'object' || element === null || Array.isArray(element)) {
    refuse('The operation is not a JSON object')
  }
  const object = element as Readonly<Record<string, unknown>>
  const op = object['op'] as TransactOperation['op']
  const fields = table.get(op) ?? refuse(`The field op is not one of ${[...table.keys()].join(', ')}`)
  for (const name in object) {
    if (!fields.includes(name))
      refuse(`The field ${quote(name)} is not valid in the operation ${op}${suggest(name, fields)}`)
    const field = object[name]
    if (field instanceof Oversized) refuseOversized(op, name, field, valueBytesMax)
  }
  const key = keyOf(object)
  if (op === 'get') return { op, key }
  const options = writeOptionsOf(object, isRepeat)
  if (op === 'put') return { op, key, value: putValueOf(object, valueBytesMax), options }
  if (op === 'edit') return { op, key, value: editOf(object), options }
  if (op === 'touch' && (options.ttlMs ?? options.expiresAtMs) === undefined) {
    refuse('A touch needs ttl or expiresAtMs', 'BAD_TTL')
  }
  if (op === 'check' && (options.ifMatch === undefined) === (options.ifNoneMatch === undefined)) {
    refuse('A check needs exactly one of ifMatch and ifNoneMatch')
  }
  if (op === 'check') return { op, key, options }
  return op === 'increment' ? { op, key, value: incrementOperand(object['by'], object), options } : { op, key, options }
}
