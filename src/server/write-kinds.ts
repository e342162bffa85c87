/**
 * The kinds of writes as clients see them. The library, the client, the HTTP API and the metrics
 * read this table, so that they agree. versions/mutation.ts says what each kind does.
 */
import type { ErrorCode } from '../base/errors.ts'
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
}

export const writeKindNames = Object.keys(writeKinds) as readonly WriteKind[]

/** The refusals of a strong key. It stores them like results, so they hold for all attempts of a write. */
export const refusalCodes: readonly ErrorCode[] = [
  'PRECONDITION_FAILED',
  ...Object.values(writeKinds).flatMap(({ refusals = [] }) => refusals),
]
