/** Turns the keys that WATCH has seen into the conditions of a transaction. */
import { toBytes } from '../../model/redis/binary-text.ts'
import type { CheckOperation, ETag, TransactRead } from '../../model/requests.ts'

/** `etag` is undefined if the key had no value, and the cluster version gives an absence no ETag. */
export type WatchedKey = { readonly key: string; readonly etag: ETag | undefined }

/** Returns the condition that fails a transaction if a key no longer has this ETag, or has got one. */
export function unchangedSince(etag: ETag | undefined): CheckOperation['options'] {
  return etag === undefined ? { ifNoneMatch: '*' } : { ifMatch: [etag] }
}

/** Returns the operations that read keys, and fail if a watched one among them has changed. */
export function readsOf(keys: readonly string[], watched: readonly WatchedKey[]): TransactRead[] {
  return keys.map((key) => {
    const own = watched.find((each) => each.key === key)
    return { op: 'get', key: toBytes(key), options: own && unchangedSince(own.etag) }
  })
}
