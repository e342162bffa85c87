/** Turns the arguments of a call into the operations and requests that a transport takes. */
import { copyOf } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { checkIdempotencyKey } from '../../model/idempotency-key.ts'
import type { CallOption, IdentityOption, OptionNameIn, WithAll } from '../../model/request-options.ts'
import { DefaultType } from '../../model/versions/content-types.ts'
import { safeSuffix } from '../../model/versions/counter.ts'
import { incrementOperand } from '../../model/write-kinds.ts'
import { conditionOf } from './conditions.ts'
import { checkOperation } from './option-checks.ts'
import type { BatchOperation, IncrementOptions, Key, PutOptions } from './store.ts'
import { ownKeyOf } from './to-bytes.ts'
import { noOptions, StoreOperation, type WriteKind, type WriteRequest } from './transport.ts'
import { contentTypeOf, encodeValue } from './value-encoding.ts'

type WriteOption = CallOption<WriteKind> | Exclude<OptionNameIn<'operations'>, IdentityOption>

/** `contentType` applies if `options` has none. */
export function writeRequestOf(options: PutOptions & { readonly key?: Key }, contentType?: string): WriteRequest {
  if (options === noOptions && contentType === undefined) return noOptions
  const { ifMatch, ifNoneMatch } = conditionOf(options)
  const request: WithAll<WriteRequest, WriteOption, 'by' | 'min' | 'max'> = {
    timeoutMs: options.timeoutMs,
    signal: options.signal,
    w: options.w,
    durability: options.durability,
    context: options.context,
    ifMatch,
    ifNoneMatch,
    ttlMs: options.ttlMs,
    expiresAtMs: options.expiresAtMs,
    contentType: options.contentType ?? contentType,
    idempotencyKey: checkIdempotencyKey(options.idempotencyKey),
  }
  // Most operations of a batch have no options, and the transports have less to do for `noOptions`.
  for (const name in request) if (request[name as keyof WriteRequest] !== undefined) return request
  return noOptions
}

/** Encodes an operation. With `isDelayed`, copies the bytes that belong to the application. */
export function operationOf(operation: BatchOperation, isDelayed = false): StoreOperation {
  checkOperation(operation)
  const key = ownKeyOf(operation.key)
  if (operation.op === 'get') return new StoreOperation('get', key, undefined, noOptions)
  if (operation.op === 'edit') {
    const { add, remove, set, increment } = operation
    return new StoreOperation('edit', key, jsonOf({ add, remove, set, increment }), writeRequestOf(operation))
  }
  if (operation.op !== 'put') {
    const operand = operation.op === 'increment' ? operandOf(operation.by, operation) : undefined
    return new StoreOperation(operation.op, key, operand, writeRequestOf(operation))
  }
  const value = encodeValue(operation.value)
  const write = writeRequestOf(operation, contentTypeOf(operation.value))
  return new StoreOperation('put', key, isDelayed ? copyOf(value) : value, write)
}

/** Returns the operand of an increment whose total is a number. @throws BAD_REQUEST */
export function operandOf(by: number | undefined, { min, max }: IncrementOptions): Uint8Array {
  checkInteger('amount', by)
  checkInteger('min', min)
  checkInteger('max', max)
  return incrementOperand(`${by ?? 1}${safeSuffix}`, { min, max })
}

/** Returns the operand of an edit, which the server checks. @throws BAD_REQUEST */
export function jsonOf(changes: object): Uint8Array {
  if (contentTypeOf(changes) === DefaultType.json) return encodeValue(changes)
  const message = "The changes of an edit are not an object; expected one such as { add: ['red'] }"
  throw new SunwiseError('BAD_REQUEST', message)
}

/** @throws BAD_REQUEST */
export function checkInteger(name: string, value: number | undefined): void {
  if (value === undefined || Number.isSafeInteger(value)) return
  const given = typeof value === 'number' ? value : `of type ${typeof value}`
  throw new SunwiseError('BAD_REQUEST', `The ${name} of an increment is ${given}; expected a safe integer, such as 1`)
}
