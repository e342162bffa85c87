/**
 * The options that limit what a call may read or change. With `ifMatch: entry?.etag`, two callers
 * that both find a seat free would both book it, if undefined meant "no condition". So these
 * options must have a value when they are present.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { ClearOptions, PutOptions } from './store.ts'
import type { WriteRequest } from './transport.ts'

const conditionAdvice =
  "use ifUnchanged: entry, which also covers an absent key, or ifMatch: etag, or ifNoneMatch: '*' for an absent key"
const boundAdvice = 'leave it out if there is no bound'
const prefixAdvice = 'pass a prefix that is not empty, or only { all: true } to delete all keys'

/** The options of writes and checks that need a value, each with the advice for its error. */
export const guardsOfWrite = {
  ifMatch: conditionAdvice,
  ifNoneMatch: conditionAdvice,
  context:
    'use resolve if the key may be absent, or ifUnchanged in a strong bucket. Leave it out to replace all values',
  idempotencyKey: 'leave it out if a repeated call may count again',
  min: boundAdvice,
  max: boundAdvice,
}

/** With `prefix: tenant.prefix`, a tenant without a prefix must not see the keys of all others. */
export const guardsOfRange = {
  key: 'pass the key to watch',
  prefix: 'pass a prefix that is not empty, or leave it out for all keys',
  gt: boundAdvice,
  gte: boundAdvice,
  lt: boundAdvice,
  lte: boundAdvice,
}

export const guardsOfClear = { ...guardsOfRange, prefix: prefixAdvice }

type Condition = Pick<WriteRequest, 'ifMatch' | 'ifNoneMatch'>

const noCondition: Condition = { ifMatch: undefined, ifNoneMatch: undefined }

function refuse(problem: string, advice = conditionAdvice): never {
  throw new SunwiseError('BAD_REQUEST', `${problem}; ${advice}`)
}

/** Returns the condition of a write or a check, in the form that transports take. @throws BAD_REQUEST */
export function conditionOf(options: PutOptions): Condition {
  const { ifMatch, ifNoneMatch } = options
  const hasNeither = ifMatch === undefined && ifNoneMatch === undefined
  if ('ifUnchanged' in options) {
    if (!hasNeither) refuse("The option 'ifUnchanged' excludes other conditions")
    const entry = options.ifUnchanged
    if (entry === undefined || entry === null) return { ifMatch: undefined, ifNoneMatch: '*' }
    if (typeof entry.etag !== 'string') refuse("The option 'ifUnchanged' has no etag", 'pass the awaited result of get')
    return { ifMatch: [entry.etag], ifNoneMatch: undefined }
  }
  if (hasNeither) return noCondition
  if (ifNoneMatch !== undefined && ifNoneMatch !== '*') refuse("The option 'ifNoneMatch' is not '*'")
  if (ifMatch === undefined || ifMatch === '*') return { ifMatch, ifNoneMatch }
  const etags = Array.isArray(ifMatch) ? [...ifMatch] : [ifMatch]
  if (etags.length === 0 || etags.some((etag) => typeof etag !== 'string' || etag === ''))
    refuse("The option 'ifMatch' is not an etag or a list of etags")
  return { ifMatch: etags, ifNoneMatch }
}

/** @throws BAD_REQUEST unless the check at `index` of a transaction has exactly one condition */
export function requireCondition(check: PutOptions, index: number): void {
  const { ifMatch, ifNoneMatch } = conditionOf(check)
  if ((ifMatch === undefined) === (ifNoneMatch === undefined)) refuse(`Check ${index} needs exactly one condition`)
}

/** @throws BAD_REQUEST unless the options have either a prefix or `all: true` */
export function requireSelection({ prefix, all }: ClearOptions): void {
  const isExplicit = prefix === undefined ? all === true : !all
  if (!isExplicit) refuse('Cannot tell which keys to clear', prefixAdvice)
}
