/**
 * The default prefixes that this process uses. Two processes with one limiter must share its count,
 * but two limiters of one process must not. Only the application can give the second one a name
 * that is the same in every process, so the second one is refused until it has a `prefix`.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { Store } from '../api/store.ts'
import type { KeySpace } from './key-space.ts'

/** The key space that holds each pair of bucket and prefix. */
const holders = new WeakMap<Store, Map<string, KeySpace>>()

const nameOf = ({ bucket, prefix }: KeySpace): string => `${bucket.name} ${prefix}`

/** @throws BAD_CONFIG with the message `refusal` if another key space holds the prefix */
export function holdPrefix(store: Store, keys: KeySpace, refusal: string): void {
  const ofStore = holders.get(store) ?? new Map<string, KeySpace>()
  if ((ofStore.get(nameOf(keys)) ?? keys) !== keys) throw new SunwiseError('BAD_CONFIG', refusal)
  holders.set(store, ofStore.set(nameOf(keys), keys))
}

export function releasePrefix(store: Store, keys: KeySpace): void {
  const ofStore = holders.get(store)
  if (ofStore?.get(nameOf(keys)) === keys) ofStore.delete(nameOf(keys))
}
