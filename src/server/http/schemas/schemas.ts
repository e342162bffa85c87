/** JSON Schema fragments that several routes share. The fast path also loads this file, so it imports no validator. */
import { base64url, flag, integer, listOf, objectOf, optional, partial, text } from '../../../base/json-schema.ts'

/** Without `additionalProperties`, some generators of clients allow only an empty object. */
export const anyObject = { type: 'object', additionalProperties: true }
export const base64 = { type: 'string', contentEncoding: 'base64' }
/** A body of raw bytes. Without the format, a generated client would encode it as JSON. */
export const binary = { type: 'string', format: 'binary' }
export const writeId = { type: 'integer', minimum: 1, maximum: Number.MAX_SAFE_INTEGER } as const
/** Only the form. `parseDurationMs` knows the units. */
export const duration = { type: 'string', pattern: '^([0-9]{1,16}(\\.[0-9]{1,20})? ?[A-Za-z]{1,12} ?){1,6}$' }
export const ttl = { anyOf: [duration, { const: 'none' }] }

/** The members that describe a value in JSON. */
const storedMembers = {
  value: text,
  value64: base64,
  contentType: text,
  expiresAtMs: integer,
  modifiedAtMs: integer,
}
/** The members of a response that covers only a part of the keys, unless it is `complete`. */
export const pageMembers = { cursor: optional(base64url), complete: flag, degraded: optional(flag) }
/** The members that describe a key that was read or written. */
export const versionMembers = {
  etag: text,
  context: base64url,
  siblings: integer,
  ...storedMembers,
  values: listOf(objectOf(partial(storedMembers))),
}

/** The parts of an edit. */
export const editMembers = {
  add: { ...listOf(text), description: 'Members to add to a set' },
  remove: { ...listOf(text), description: 'Members or fields to remove' },
  set: { ...anyObject, description: 'The new values of fields of a map: any JSON values' },
  increment: { type: 'object', additionalProperties: { type: 'integer' }, description: 'Integers by field of a map' },
} as const
