/**
 * Checks the options of every call, for the library and the client. An unknown option is refused
 * with a suggestion.
 */
import { SunwiseError } from '../base/errors.ts'
import { OptionValidator } from '../base/option-validator.ts'
import { roundMs } from '../base/round-ms.ts'
import { quote } from '../base/suggestion.ts'
import { Limits } from '../config.ts'
import type {
  BatchOperation,
  BatchOptions,
  BucketInfo,
  DeleteOptions,
  GetOptions,
  ListOptions,
  PutOptions,
  UpdateOptions,
} from './store.ts'

/** Maps option names from HTTP, the command line and other stores to ours, for suggestions. */
const elsewhere = { deadline: 'timeoutMs', timeout: 'timeoutMs', ttl: 'ttlMs' }
const call = { timeoutMs: true, signal: true } as const
const write = { ...call, r: true, w: true, sloppy: true, durability: true } as const
const value = { ttlMs: true, contentType: true } as const
const preconditions = { context: true, ifMatch: true, idempotencyKey: true } as const
const remove = { ...write, ...preconditions } as const

export const optionsOfGet = new OptionValidator<GetOptions>({ ...call, r: true }, elsewhere)
export const optionsOfPut = new OptionValidator<PutOptions>({ ...remove, ...value, ifNoneMatch: true }, elsewhere)
export const optionsOfDelete = new OptionValidator<DeleteOptions>(remove, elsewhere)
export const optionsOfUpdate = new OptionValidator<UpdateOptions>({ ...write, ...value }, elsewhere)
export const optionsOfBatch = new OptionValidator<BatchOptions>(write, elsewhere)
export const optionsOfList = new OptionValidator<ListOptions>(
  { ...call, r: true, prefix: true, limit: true, values: true },
  elsewhere,
)
/**
 * Accepts `name`, which has no effect, so that a result of `buckets` can be changed and passed
 * back.
 */
export const propertiesOfBucket = new OptionValidator<BucketInfo>(
  {
    name: true,
    n: true,
    r: true,
    w: true,
    sloppy: true,
    conflict: true,
    durability: true,
    ttlMs: true,
    valueBytesMax: true,
  },
  elsewhere,
)

const operation = { op: true, key: true } as const
const fieldsOf: Readonly<Record<BatchOperation['op'], OptionValidator<object>>> = {
  get: new OptionValidator<object>(operation, elsewhere),
  put: new OptionValidator<object>(
    { ...operation, ...preconditions, ...value, value: true, ifNoneMatch: true },
    elsewhere,
  ),
  delete: new OptionValidator<object>({ ...operation, ...preconditions }, elsewhere),
}

/**
 * @throws BAD_REQUEST if the operation or one of its fields is unknown
 */
export function checkOperation(input: BatchOperation): void {
  if (!Object.hasOwn(fieldsOf, input.op)) {
    throw new SunwiseError('BAD_REQUEST', `The operation ${quote(String(input.op))} is not get, put or delete`)
  }
  fieldsOf[input.op].check(input)
}

/** Returns the maximum number of keys of a list. @throws BAD_REQUEST */
export function keysMaxOf({ limit = Number.POSITIVE_INFINITY }: ListOptions): number {
  if (limit === Number.POSITIVE_INFINITY || (Number.isSafeInteger(limit) && limit > 0)) return limit
  throw new SunwiseError('BAD_REQUEST', `The option 'limit' is ${limit}; expected a positive integer`)
}

export function isTimeout(timeoutMs: number): boolean {
  return typeof timeoutMs === 'number' && timeoutMs > 0 && roundMs(timeoutMs) <= Limits.timeoutMsMax
}

/** @throws BAD_TIMEOUT */
export function checkTimeout(timeoutMs: number): void {
  if (isTimeout(timeoutMs)) return
  const message = `The timeout is ${timeoutMs}; expected a number of milliseconds up to ${Limits.timeoutMsMax}`
  throw new SunwiseError('BAD_TIMEOUT', message)
}
