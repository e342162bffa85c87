/**
 * The kinds of writes as clients see them. The library, the client, the HTTP API and the metrics
 * read this table, so that they agree. model/versions/mutation.ts says what each kind does.
 */
import { type ErrorCode, SunwiseError } from '../base/errors.ts'
import { quote } from '../base/suggestion.ts'
import { amountOf, amountRule, encodeIncrement, integerRule, parseCounter } from './versions/counter.ts'
import type { WriteMutationKind } from './versions/mutation.ts'

export type WriteKindRow = {
  readonly method: 'PUT' | 'DELETE' | 'POST' | 'PATCH'
  /** Whether a key without a value is left as it is, which HTTP reports as 404. */
  readonly needsValue?: true
  /** The errors with which the key's value can refuse the write, besides a failed condition. */
  readonly refusals?: readonly ErrorCode[]
}

export const writeKinds: Readonly<Record<WriteMutationKind, WriteKindRow>> = {
  put: { method: 'PUT' },
  delete: { method: 'DELETE' },
  touch: { method: 'POST', needsValue: true },
  increment: {
    method: 'POST',
    refusals: ['NOT_AN_INTEGER', 'INTEGER_OVERFLOW', 'OUT_OF_BOUNDS'],
  },
  edit: { method: 'PATCH' },
}

/** The parts of an edit. In a batch, they are fields of its operation. */
export const editParts = ['add', 'remove', 'set', 'increment'] as const

export const writeKindNames = Object.keys(writeKinds) as readonly WriteMutationKind[]

/**
 * Checks the fields of an increment, and returns its operand. Each field is text or a safe integer.
 * The default amount is 1.
 * @throws BAD_REQUEST
 */
export function incrementOperand(
  amount: unknown,
  given: { readonly min?: unknown; readonly max?: unknown },
): Uint8Array {
  const by = integerText('amount', amount, amountOf, amountRule) ?? '1'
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
  if (Number.isInteger(given) && !Number.isSafeInteger(given))
    throw new SunwiseError('BAD_REQUEST', `The ${name} of an increment is a number beyond 2^53. Send it as a string`)
  const shown = typeof given === 'string' ? given : JSON.stringify(given)
  throw new SunwiseError('BAD_REQUEST', `The ${name} of an increment is ${quote(shown)}; expected ${rule}`)
}

/**
 * The errors with which a key in a strong bucket refuses a write. The key's reply cache stores them
 * like results, so every attempt of the write gets the same error.
 */
export const refusalCodes: readonly ErrorCode[] = [
  'PRECONDITION_FAILED',
  ...Object.values(writeKinds).flatMap(({ refusals = [] }) => refusals),
]
