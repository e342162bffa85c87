/**
 * The default prefixes that this process uses. Two processes with one limiter must share its count,
 * but two limiters of one process must not. Only the application can give the second one a name
 * that is the same in every process, so the second one is refused until it has a `prefix`.
 */
import { SunwiseError } from '../../base/errors.ts'
import { isSameStore } from '../api/same-store.ts'
import type { Store } from '../api/store.ts'
import type { KeySpace } from './key-space.ts'

/** A pair of bucket and prefix in a store. The references are weak, so that a hold keeps no store alive. */
type Hold = { readonly store: WeakRef<Store>; readonly name: string; readonly keys: WeakRef<KeySpace> }

let holds: readonly Hold[] = []

/** @throws BAD_CONFIG with the message `refusal` if another key space holds the prefix */
export function holdPrefix(store: Store, keys: KeySpace, refusal: string): void {
  if (holds.some((hold) => hold.keys.deref() === keys)) return
  const name = `${keys.bucket.name} ${keys.prefix}`
  holds = holds.filter((hold) => hold.store.deref() !== undefined)
  if (holds.some((hold) => hold.name === name && isSameStore(hold.store.deref()!, store)))
    throw new SunwiseError('BAD_CONFIG', refusal)
  holds = [...holds, { store: new WeakRef(store), name, keys: new WeakRef(keys) }]
}

export function releasePrefix(keys: KeySpace): void {
  holds = holds.filter((hold) => hold.keys.deref() !== keys)
}
