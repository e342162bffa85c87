/** Builds the options of the requests that Redis commands send to the router. */
import { isUtf8 } from 'node:buffer'
import type { ClientSignal } from '../../model/requests.ts'
import { DefaultType } from '../../model/versions/content-types.ts'

/** The fields of `RedisClient` (client.ts) that this file needs. */
type Sender = {
  readonly caller: { readonly name: string } | undefined
  readonly signal: ClientSignal
  readonly timeoutMs: number | undefined
}

/** Reads hashes and sets in the form that commands need, and not as the JSON that HTTP returns. */
export const readOptionsOf = ({ caller, timeoutMs }: Sender) => ({ isStoredForm: true, user: caller?.name, timeoutMs })

/** For a read whose value is used only during its callback, whatever its size. */
export const borrowingOptionsOf = ({ caller, timeoutMs }: Sender) => ({
  isStoredForm: true,
  user: caller?.name,
  timeoutMs,
  borrows: true,
  borrowsLarge: true,
})

export const writeOptionsOf = ({ caller, signal, timeoutMs }: Sender) => ({ signal, user: caller?.name, timeoutMs })

/**
 * Returns the options that give a key exactly this expiry. 0 means never, and Infinity then keeps
 * the router from applying the bucket's default time to live.
 */
export const expiryOptionsOf = (expiresAtMs = 0) =>
  expiresAtMs === 0 ? { ttlMs: Number.POSITIVE_INFINITY } : { expiresAtMs }

/** Like `stringTypeOf`, which is in the core and so cannot use Node's faster check. */
export const contentTypeOf = (value: Uint8Array): string => (isUtf8(value) ? DefaultType.text : DefaultType.bytes)
