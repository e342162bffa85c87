/**
 * The kinds of writes as clients see them. The library, the client, the HTTP API and the metrics
 * read this table, so that they agree. versions/mutation.ts says what each kind does.
 */
import type { WriteKind } from '../versions/mutation.ts'

export type WriteKindRow = {
  readonly method: 'PUT' | 'DELETE' | 'POST'
  /** The fields of an operation in the library, besides its key and conditions. */
  readonly fields: readonly string[]
  /** Whether a key without a value is left as it is, which HTTP reports as 404. */
  readonly needsValue?: true
}

export const writeKinds: Readonly<Record<WriteKind, WriteKindRow>> = {
  put: { method: 'PUT', fields: ['value', 'context', 'ttlMs', 'expiresAtMs', 'contentType'] },
  delete: { method: 'DELETE', fields: ['context'] },
  touch: { method: 'POST', fields: ['ttlMs', 'expiresAtMs'], needsValue: true },
}

export const writeKindNames = Object.keys(writeKinds) as readonly WriteKind[]
