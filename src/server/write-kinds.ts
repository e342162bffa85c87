/**
 * The kinds of writes as clients see them. The library, the client, the HTTP API and the metrics
 * read this table, so that they agree. versions/mutation.ts says what each kind does.
 */
import { type ErrorCode, SunwiseError } from '../base/errors.ts'
import { quote } from '../base/suggestion.ts'
import { amountOf } from '../versions/counter.ts'
import type { WriteKind } from '../versions/mutation.ts'

/**
 * The short ASCII text that a POST takes instead of a value. Its query parameter has the name of the
 * kind, and so selects it.
 */
export type Operand = {
  /** Its name in an operation of a batch or a transaction, and its value if that lacks it. */
  readonly field: string
  readonly fallback: string
  /** Completes "The operand is not ...". */
  readonly rule: string
  readonly accepts: (text: string) => boolean
}

export type WriteKindRow = {
  readonly method: 'PUT' | 'DELETE' | 'POST'
  /** The fields of an operation in the library, besides its key and conditions. */
  readonly fields: readonly string[]
  readonly operand?: Operand
  /** Whether two such writes of a key without conditions may run in any order. */
  readonly isCommutative?: true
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
    fields: ['by', 'ttlMs', 'expiresAtMs'],
    operand: {
      field: 'by',
      fallback: '1',
      rule: 'a signed 64-bit integer, optionally followed by ",safe" to limit the total to 53 bits',
      accepts: (text) => amountOf(text) !== undefined,
    },
    isCommutative: true,
    refusals: ['NOT_AN_INTEGER', 'INTEGER_OVERFLOW'],
  },
}

export const writeKindNames = Object.keys(writeKinds) as readonly WriteKind[]

/** The kinds that have an operand. */
export const operands: ReadonlyMap<WriteKind, Operand> = new Map(
  writeKindNames.flatMap((op) => (writeKinds[op].operand === undefined ? [] : [[op, writeKinds[op].operand]])),
)

/** Returns the bytes of an operand. JSON may give an exact integer as a number. @throws BAD_REQUEST */
export function operandOf(op: WriteKind, given: unknown): Uint8Array {
  const { fallback, rule, accepts } = operands.get(op)!
  const text = given === undefined ? fallback : Number.isSafeInteger(given) ? String(given) : given
  if (typeof text === 'string' && accepts(text)) return Buffer.from(text, 'latin1')
  throw new SunwiseError('BAD_REQUEST', `The operand ${quote(String(given))} of ${op} is not ${rule}`)
}

/** The refusals of a strong key. It stores them like results, so they hold for all attempts of a write. */
export const refusalCodes: readonly ErrorCode[] = [
  'PRECONDITION_FAILED',
  ...Object.values(writeKinds).flatMap(({ refusals = [] }) => refusals),
]
