/**
 * The kinds of writes as clients see them. The library, the client, the HTTP API and the metrics
 * read this table, so that they agree. versions/mutation.ts says what each kind does.
 */
import { type ErrorCode, SunwiseError } from '../base/errors.ts'
import { quote } from '../base/suggestion.ts'
import { amountOf, encodeIncrement, type IncrementFields, parseCounter } from '../versions/counter.ts'
import type { WriteKind } from '../versions/mutation.ts'

export type WriteKindRow = {
  readonly method: 'PUT' | 'DELETE' | 'POST'
  /** The fields of an operation in the library, besides its key and conditions. */
  readonly fields: readonly string[]
  /** Whether a key without a value is left as it is, which HTTP reports as 404. */
  readonly needsValue?: true
  /** The errors with which the key's value can refuse the write, besides a failed condition. */
  readonly refusals?: readonly ErrorCode[]
}

export const writeKinds: Readonly<Record<WriteKind, WriteKindRow>> = {
  put: { method: 'PUT', fields: ['value', 'context', 'ttlMs', 'expiresAtMs', 'contentType'] },
  delete: { method: 'DELETE', fields: ['context'] },
  touch: { method: 'POST', fields: ['ttlMs', 'expiresAtMs'], needsValue: true },
  increment: {
    method: 'POST',
    fields: ['by', 'min', 'max', 'ttlMs', 'expiresAtMs'],
    refusals: ['NOT_AN_INTEGER', 'INTEGER_OVERFLOW', 'OUT_OF_BOUNDS'],
  },
}

export const writeKindNames = Object.keys(writeKinds) as readonly WriteKind[]

const integerRule = 'a signed 64-bit integer'
const amountRule = `${integerRule}, optionally followed by ",safe" to limit the total to 53 bits`

/** Describes the fields of an increment in the OpenAPI document. */
export const incrementDescriptions: Readonly<Record<keyof IncrementFields, string>> = {
  by: `The amount of an increment: ${amountRule}`,
  min: `An increment that would lower the total below this fails with OUT_OF_BOUNDS. It is ${integerRule}`,
  max: `An increment that would raise the total above this fails with OUT_OF_BOUNDS. It is ${integerRule}`,
}

/**
 * Checks the fields of an increment, and returns its operand. Each field is text or a safe integer.
 * The default amount is 1.
 * @throws BAD_REQUEST
 */
export function incrementOperand(given: { readonly [Name in keyof IncrementFields]?: unknown }): Uint8Array {
  const by = integerText('amount', given.by, amountOf, amountRule) ?? '1'
  const min = integerText('min', given.min, parseCounter, integerRule)
  const max = integerText('max', given.max, parseCounter, integerRule)
  if (min !== undefined && max !== undefined && BigInt(min) > BigInt(max)) {
    throw new SunwiseError('BAD_REQUEST', `The min of an increment is ${min}; expected at most its max, ${max}`)
  }
  return encodeIncrement({ by, min, max })
}

function integerText(name: string, given: unknown, parse: typeof parseCounter, rule: string): string | undefined {
  if (given === undefined) return undefined
  const text = Number.isSafeInteger(given) ? String(given) : given
  if (typeof text === 'string' && parse(text) !== undefined) return text
  const shown = typeof given === 'string' ? given : JSON.stringify(given)
  throw new SunwiseError('BAD_REQUEST', `The ${name} of an increment is ${quote(shown)}; expected ${rule}`)
}

/** The refusals of a strong key. It stores them like results, so they hold for all attempts of a write. */
export const refusalCodes: readonly ErrorCode[] = [
  'PRECONDITION_FAILED',
  ...Object.values(writeKinds).flatMap(({ refusals = [] }) => refusals),
]
