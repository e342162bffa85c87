/** Checks the options of every call, for the library and the client. An unknown option is refused with a suggestion. */

import { roundMs } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import { OptionValidator } from '../../base/option-validator.ts'
import { quote } from '../../base/suggestion.ts'
import { Limits } from '../../config.ts'
import { type CallName, type OperationName, type OptionNameIn, optionsIn } from '../../model/request-options.ts'
import { editParts, writeKindNames } from '../../model/write-kinds.ts'
import { guardsOfClear, guardsOfRange, guardsOfWrite, requireCondition } from './conditions.ts'
import type {
  BatchOperation,
  Bucket,
  BucketInfo,
  BucketOptions,
  BucketProperties,
  CallOptions,
  Check,
  CompactOptions,
  GetOptions,
  ListOptions,
  TransactionIncrementOptions,
  ValueOptions,
} from './store.ts'
import type { Page } from './transport.ts'

/** Maps option names from HTTP, the command line and other stores to ours, for suggestions. */
const elsewhere = { deadline: 'timeoutMs', timeout: 'timeoutMs', ttl: 'ttlMs' }

const setOf = (names: readonly string[]): Record<string, true> => Object.fromEntries(names.map((name) => [name, true]))

/** Returns the options of a call. Its type makes the compiler find an option that the table lacks. */
const namesOf = <Call extends CallName>(call: Call) =>
  setOf(optionsIn('calls', call).map(({ name }) => name)) as Record<OptionNameIn<'calls', Call>, true>

/** `ifUnchanged: null` stands for an absent key. The others are data, or have errors of their own. */
const mayBeEmpty = ['ifUnchanged', 'context', 'key', 'value', ...editParts]

/** `cursor: null` is the first page. An empty key or bound fails later, with BAD_KEY. */
const rangeValidatorOf = <Options>(known: Record<keyof Options, true>, guards = guardsOfRange) =>
  new OptionValidator<Options>(known, elsewhere, 'BAD_REQUEST', guards, ['cursor', 'key', 'gt', 'gte', 'lt', 'lte'])

const writeValidatorOf = <Options>(known: Record<keyof Options, true>) =>
  new OptionValidator<Options>(known, elsewhere, 'BAD_REQUEST', guardsOfWrite, mayBeEmpty)

const limits = { timeoutMs: true, signal: true } as const
const expiry = { ttlMs: true, expiresAtMs: true } as const

/** The last parameter of a method. */
type OptionsOf<Method extends Exclude<keyof Bucket, 'name'>> =
  Required<Parameters<Bucket[Method]>> extends [...unknown[], infer Last] ? Last : never

/** The validator of the options of each call. */
export const optionsOf = {
  get: new OptionValidator<OptionsOf<'get'>>(namesOf('get'), elsewhere),
  put: writeValidatorOf<OptionsOf<'put'>>(namesOf('put')),
  delete: writeValidatorOf<OptionsOf<'delete'>>(namesOf('delete')),
  update: new OptionValidator<OptionsOf<'update'>>(namesOf('update'), elsewhere),
  resolve: new OptionValidator<OptionsOf<'resolve'>>(namesOf('resolve'), elsewhere),
  batch: new OptionValidator<OptionsOf<'batch'>>(namesOf('batch'), elsewhere),
  touch: writeValidatorOf<OptionsOf<'touch'>>(namesOf('touch')),
  increment: writeValidatorOf<OptionsOf<'increment'>>(namesOf('increment')),
  edit: new OptionValidator<OptionsOf<'edit'>>(namesOf('edit'), elsewhere),
  transaction: writeValidatorOf<OptionsOf<'transaction'>>(namesOf('transaction')),
  transactionFunction: new OptionValidator<CallOptions>(limits, elsewhere),
  putInTransaction: new OptionValidator<ValueOptions>({ ...expiry, contentType: true }, elsewhere),
  incrementInTransaction: writeValidatorOf<TransactionIncrementOptions>({ ...expiry, min: true, max: true }),
  clear: rangeValidatorOf<OptionsOf<'clear'>>(namesOf('clear'), guardsOfClear),
  watch: rangeValidatorOf<OptionsOf<'watch'>>(namesOf('watch')),
  list: rangeValidatorOf<OptionsOf<'list'>>(namesOf('list')),
  listPage: rangeValidatorOf<OptionsOf<'listPage'>>({ ...namesOf('list'), cursor: true }),
  count: rangeValidatorOf<OptionsOf<'count'>>(namesOf('count')),
  bucket: new OptionValidator<BucketOptions>({ schema: true }, { validator: 'schema' }),
  putBucket: new OptionValidator<BucketOptions & CallOptions>(
    { schema: true, ...limits },
    { ...elsewhere, validator: 'schema' },
  ),
  admin: new OptionValidator<CallOptions>(limits, elsewhere),
  compact: new OptionValidator<CompactOptions>({ bucket: true, onProgress: true, signal: true }, {}),
} as const

/** Accepts `name`, which has no effect, so that a result of `buckets` can be changed and passed back. */
const propertiesOfBucket = new OptionValidator<BucketInfo>(
  {
    name: true,
    consistency: true,
    r: true,
    w: true,
    conflict: true,
    durability: true,
    ttlMs: true,
    valueBytesMax: true,
    nonAtomicMulti: true,
    nonExclusiveNx: true,
  },
  elsewhere,
  'BAD_REQUEST',
  {},
  // Null removes the bucket's own setting.
  ['durability', 'ttlMs'],
)

/** Checks the arguments of `putBucket`. @throws BAD_REQUEST */
export function checkPutBucket(properties: BucketProperties, options: BucketOptions & CallOptions): void {
  const misplaced = optionsOf.putBucket.names.find((name) => Object(properties)[name] !== undefined)
  if (misplaced !== undefined) {
    const message = `'${misplaced}' is not a property of a bucket; use putBucket(name, properties, { ${misplaced} })`
    throw new SunwiseError('BAD_REQUEST', message)
  }
  propertiesOfBucket.check(properties as BucketInfo)
  optionsOf.putBucket.check(options)
}

function validatorOf(op: OperationName, ownFields: readonly string[]): OptionValidator<object> {
  // The client gives each write its identity.
  const options = optionsIn('operations', op).filter(({ type }) => type !== 'identity')
  const names = [...ownFields, ...options.map(({ name }) => name)]
  // Only the library has `ifUnchanged`. It travels as one of the other conditions.
  return writeValidatorOf<object>(setOf(names.includes('ifMatch') ? [...names, 'ifUnchanged'] : names))
}

const valueFields: Partial<Record<OperationName, readonly string[]>> = { put: ['value'], edit: editParts }
const checkValidator = validatorOf('check', ['key'])
const operationValidators: ReadonlyMap<string, OptionValidator<object>> = new Map(
  (['get', ...writeKindNames] as const).map((op) => [op, validatorOf(op, ['op', 'key', ...(valueFields[op] ?? [])])]),
)

/**
 * @throws BAD_REQUEST if the operation or one of its fields is unknown
 */
export function checkOperation(input: BatchOperation): void {
  const validator = operationValidators.get(input.op)
  if (validator === undefined) {
    const names = [...operationValidators.keys()].join(', ')
    throw new SunwiseError('BAD_REQUEST', `The operation ${quote(String(input.op))} is not one of ${names}`)
  }
  validator.check(input)
  if (input.op === 'touch' && (input as ValueOptions).expiresAtMs === undefined) checkTouchTtl(input.ttlMs)
}

/** @throws BAD_REQUEST */
export function checkFunction(call: 'update' | 'resolve', next: unknown): void {
  if (typeof next === 'function') return
  const message = `The second argument of ${call} is of type ${typeof next}; expected a function that returns the next value`
  throw new SunwiseError('BAD_REQUEST', message)
}

/**
 * Returns the result of an application's function, unless it is a generator, whose body has not run.
 * Checking the result also finds a generator function that is wrapped in another function.
 * @throws BAD_REQUEST
 */
export function refuseGenerator<Result>(call: 'update' | 'resolve' | 'transaction', result: Result): Result {
  const tag = (result as Partial<Record<symbol, unknown>> | undefined)?.[Symbol.toStringTag]
  if (tag !== 'Generator' && tag !== 'AsyncGenerator') return result
  const message = `Cannot run the function of ${call}: it is a generator, or returns one. Use an ordinary or async function`
  throw new SunwiseError('BAD_REQUEST', message)
}

/**
 * Returns a function that calls `onDegraded` for a degraded response. The check is early, because
 * the first call may come only with an outage.
 * @throws BAD_REQUEST
 */
export function degradedReporterOf({ onDegraded }: GetOptions): (response: Pick<Page, 'receipt'>) => void {
  if (onDegraded !== undefined && typeof onDegraded !== 'function') {
    const message = `The option 'onDegraded' is of type ${typeof onDegraded}; expected a function`
    throw new SunwiseError('BAD_REQUEST', message)
  }
  return (response) => {
    if (onDegraded !== undefined && response.receipt?.degraded === true) onDegraded()
  }
}

/** @throws BAD_TTL */
export function checkTouchTtl(ttlMs: number): void {
  if (typeof ttlMs === 'number') return
  const message = `The ttlMs of a touch is of type ${typeof ttlMs}; expected milliseconds or Infinity`
  throw new SunwiseError('BAD_TTL', message)
}

/** Checks the options of a transaction that is a function. @throws BAD_REQUEST */
export function checkFunctionOptions(options: CallOptions): void {
  if (Object(options).idempotencyKey !== undefined) {
    const advice = 'Let the function read and put a key that marks its work as done'
    throw new SunwiseError('BAD_REQUEST', `Only transaction(checks, operations) takes an idempotencyKey. ${advice}`)
  }
  optionsOf.transactionFunction.check(options)
}

/** Checks the arguments of a transaction. @throws BAD_REQUEST */
export function checkTransaction(checks: readonly Check[], operations: readonly BatchOperation[]): void {
  if (!Array.isArray(checks) || !Array.isArray(operations)) {
    throw new SunwiseError('BAD_REQUEST', 'A transaction takes a function, or an array of checks and one of operations')
  }
  for (const [index, check] of checks.entries()) {
    checkValidator.check(check)
    requireCondition(check, index)
  }
  if (operations.some((operation) => 'idempotencyKey' in operation && operation.idempotencyKey !== undefined)) {
    throw new SunwiseError('BAD_REQUEST', 'Pass idempotencyKey in the options of a transaction, not in an operation')
  }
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
