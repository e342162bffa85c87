/** Turns the new value of a key into a write that keeps its expiry, and applies only to what was read. */
import { SunwiseError } from '../../../base/errors.ts'
import { lastExpiryOf } from '../../../base/key-state.ts'
import type { CallOption, WithAll } from '../../../model/request-options.ts'
import type { StoredDigits } from '../numbers/stored-digits.ts'
import { writeRequestOf } from '../operations.ts'
import { type FoundValues, type PlainValue, textOfContext } from '../results.ts'
import type { CallOptions, ExpiryOptions, Key, PutOptions, ResolveOptions, StoredValue, Value } from '../store.ts'
import type { OwnKey } from '../to-bytes.ts'
import { noOptions, StoreOperation } from '../transport.ts'
import { encodeReplacement, encodeValue } from '../value-encoding.ts'

/** A put, or a delete if `value` is undefined. */
export type Replacement = {
  readonly value: Uint8Array | undefined
  readonly contentType: string | undefined
  readonly expiry: ExpiryOptions
}

export type UpdateOption = CallOption<'update' | 'resolve'>
export type WriteOfKey = StoreOperation<'put' | 'delete'>

/** A key as a read has found it, or as it will be after some writes. */
export type UpdateKeyState = {
  /** The values of the key, the winning sibling first. */
  readonly values: readonly PlainValue[]
  /** The options with which the next write keeps the expiry. */
  readonly expiry: ExpiryOptions
  /** The options that tie the next write to the read. Only the first write needs them. */
  readonly guard: Pick<PutOptions, 'context' | 'ifMatch' | 'ifNoneMatch'>
}

export const emptyState: UpdateKeyState = { values: [], expiry: {}, guard: {} }

/** @throws BAD_CONFIG if the read lacks its ETag, because the write would then have no condition */
export function stateOf({ receipt, values, etag, context }: FoundValues): UpdateKeyState {
  const expiry = latestExpiryOf(values)
  if (receipt.linearizable === undefined) return { values, expiry, guard: { context: textOfContext(context) } }
  if (values.length === 0) return { values, expiry, guard: { ifNoneMatch: '*' } }
  if (etag === undefined) throw new SunwiseError('BAD_CONFIG', 'The response has no ETag; let the proxy pass it')
  return { values, expiry, guard: { ifMatch: etag } }
}

/** What a function has seen of a key. `winner` is the first of its values. */
type Seen = { readonly key: Key; readonly winner: StoredValue | undefined; readonly digits: StoredDigits }

/**
 * Returns the write that replaces the values of a key by `next`, and the state after it.
 *
 * @throws BAD_REQUEST if `next` cannot be stored
 */
export function replace(
  state: UpdateKeyState,
  { key, winner, digits }: Seen,
  next: Value | bigint,
  options: ResolveOptions,
): { write: Replacement; state: UpdateKeyState } {
  const { ttlMs, expiresAtMs, contentType: givenType } = options
  const { value: bytes, contentType } =
    givenType === undefined
      ? encodeReplacement(next, winner, { key, digits })
      : { value: encodeValue(next, { key, digits }), contentType: givenType }
  // The application may reuse its bytes while the functions of later calls run.
  const value = new Uint8Array(bytes)
  const expiry = (ttlMs ?? expiresAtMs) === undefined ? state.expiry : ({ ttlMs, expiresAtMs } as ExpiryOptions)
  return {
    write: { value, contentType, expiry },
    state: { values: [{ value, contentType, expiresAtMs: undefined }], expiry, guard: {} },
  }
}

/** Like the result of `replace`, for a delete. */
export const removal: { readonly write: Replacement; readonly state: UpdateKeyState } = {
  write: { value: undefined, contentType: undefined, expiry: {} },
  state: emptyState,
}

/** Returns the operation that sends a write. It names each option, because V8 is slow to merge objects. */
export function writeOfKey(
  key: OwnKey,
  { value, contentType, expiry: { ttlMs, expiresAtMs } }: Replacement,
  { context, ifMatch, ifNoneMatch }: UpdateKeyState['guard'] = emptyState.guard,
  { w, durability }: ResolveOptions = noOptions,
): WriteOfKey {
  const options = { w, durability, ttlMs, expiresAtMs, contentType, context, ifMatch, ifNoneMatch }
  options satisfies WithAll<Record<string, unknown>, UpdateOption & CallOption<'put'>, keyof CallOptions>
  return new StoreOperation(value === undefined ? 'delete' : 'put', key, value, writeRequestOf(options as PutOptions))
}

/**
 * Returns the latest expiry of the values, so that `resolve` shortens the life of no sibling. It is a
 * point in time: a remaining time to live would grow with each change, by the latency and by the
 * difference between the clocks of client and server.
 */
function latestExpiryOf(values: readonly PlainValue[]): ExpiryOptions {
  if (values.length === 0) return {}
  const expiresAtMs = lastExpiryOf(values)
  return expiresAtMs === undefined ? { ttlMs: Number.POSITIVE_INFINITY } : { expiresAtMs }
}
