/** The fields that a write has both alone and in a batch. */
import type { WriteRequest } from '../api/transport.ts'
import { roundMs } from '../base/round-ms.ts'

/**
 * Returns a new id for a write that may be repeated after an unknown outcome, else undefined. The
 * first attempt of a conditional write can make its repeat fail, so it needs an idempotency key.
 */
export function writeIdOf({ ifMatch, ifNoneMatch, idempotencyKey }: WriteRequest): number | undefined {
  if (idempotencyKey === undefined && (ifMatch !== undefined || ifNoneMatch !== undefined)) return undefined
  return 1 + Math.floor(Math.random() * (Number.MAX_SAFE_INTEGER - 1))
}

/** Formats a time to live. Passes on anything that is not a number, for the server to refuse. */
export function ttlOf(ttlMs: number | undefined): string | undefined {
  if (typeof ttlMs !== 'number') return ttlMs
  return ttlMs === Number.POSITIVE_INFINITY ? 'none' : `${roundMs(ttlMs)}ms`
}
