import { AsyncLocalStorage } from 'node:async_hooks'

/**
 * Makes a call as if it came from another part of the application. With it, the function of an update
 * or a transaction can play a second writer, although the store refuses its own writes.
 */
export const outside = AsyncLocalStorage.snapshot()
