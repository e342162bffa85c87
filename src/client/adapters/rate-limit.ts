/**
 * Stores for express-rate-limit and @fastify/rate-limit. All processes share the counts.
 *
 * ```ts
 * app.use(rateLimit({ limit: 100, windowMs: 60_000, store: expressRateLimitStore(store) }))
 * app.register(fastifyRateLimit, { max: 100, timeWindow: 60_000, store: fastifyRateLimitStore(store) })
 * ```
 *
 * A client has one counter. Its first request creates it, and it expires when the window ends. The
 * count is exact in a strong bucket. In a merging one, it lacks the requests that other sites have
 * not reported yet.
 *
 * @module sunwise/rate-limit
 */

import { Limits } from '../../config.ts'
import type { Store } from '../api/store.ts'
import { type AdapterOptions, clampTtl, type KeySpace, keySpaceOf, serverErrorOf } from './key-space.ts'

export type { AdapterOptions }

const defaults = { bucket: 'strong', prefix: 'rate-limit:', queues: 'rate limits' }

type Count = { readonly total: number; readonly expiresAtMs: number | undefined }

async function read(keys: KeySpace, key: string): Promise<Count | undefined> {
  const entry = await keys.bucket.get(keys.storedKey(key), keys.limits)
  return entry && { total: Math.max(0, Number(entry.text())), expiresAtMs: entry.expiresAtMs }
}

async function count(keys: KeySpace, key: string, windowMs: number): Promise<Count> {
  for (;;) {
    const counted = await keys.bucket.increment(keys.storedKey(key), 1, { ...keys.limits, ttlMs: clampTtl(windowMs) })
    // Concurrent refunds can take the counter below zero. That must not allow extra requests.
    if (counted.total > 0) return counted
  }
}

/**
 * Subtracts a request from a counter. It uses no condition, because a merging bucket has none. If
 * the window ends after the read, the decrement creates a counter that has expired already.
 */
async function refund(keys: KeySpace, key: string): Promise<Count | undefined> {
  const before = await read(keys, key)
  if (before === undefined || before.total === 0) return before
  const { expiresAtMs } = before
  const expiry = expiresAtMs === undefined ? {} : { expiresAtMs }
  const after = await keys.bucket.increment(keys.storedKey(key), -1, { ...keys.limits, ...expiry })
  return { total: Math.max(0, after.total), expiresAtMs: after.expiresAtMs }
}

/** Returns a store for one limiter. Give each limiter of an application its own `prefix`. */
export function expressRateLimitStore(store: Store, options: AdapterOptions = {}) {
  const keys = keySpaceOf(store, options, defaults)
  let windowMs = 60_000
  const infoOf = ({ total, expiresAtMs }: Count) => ({
    totalHits: total,
    resetTime: expiresAtMs === undefined ? undefined : new Date(expiresAtMs),
  })
  return {
    prefix: keys.prefix,
    localKeys: false,
    init(limiter: { readonly windowMs: number }): void {
      windowMs = limiter.windowMs
    },
    async get(key: string) {
      const counted = await read(keys, key)
      return counted && infoOf(counted)
    },
    async increment(key: string) {
      return infoOf(await count(keys, key, windowMs).catch((error) => Promise.reject(serverErrorOf(error))))
    },
    async decrement(key: string): Promise<void> {
      await refund(keys, key)
    },
    async resetKey(key: string): Promise<void> {
      await keys.bucket.delete(keys.storedKey(key), keys.limits)
    },
    async resetAll(): Promise<void> {
      await keys.clear(keys.prefix)
    },
  }
}

/** The settings of the plugin or of a route. */
type FastifySettings = {
  readonly continueExceeding?: boolean
  readonly exponentialBackoff?: boolean
  readonly groupId?: string
  readonly max?: unknown
  readonly timeWindow?: unknown
  readonly routeInfo?: { readonly method?: string | readonly string[]; readonly url?: string }
}

type FastifyCallback = (error: Error | null, result?: { current: number; ttl: number }) => void

/** The methods that `@fastify/rate-limit` calls on its store. */
export interface FastifyRateLimitStore {
  incr(key: string, callback: FastifyCallback, windowMs: number, max: number): void
  read(key: string, callback: FastifyCallback): void
  decr(key: string, callback: FastifyCallback): void
  child(settings: object): FastifyRateLimitStore
}

/** Returns the class that the option `store` expects. Routes with their own limit count separately. */
export function fastifyRateLimitStore(
  store: Store,
  options: AdapterOptions = {},
): new (
  settings: object,
) => FastifyRateLimitStore {
  const keys = keySpaceOf(store, options, defaults)

  return class Limiter implements FastifyRateLimitStore {
    readonly #settings: FastifySettings
    readonly #scope: string

    constructor(settings: FastifySettings) {
      this.#settings = settings
      this.#scope = `${scopeOf(settings)}:`
    }

    incr(key: string, callback: FastifyCallback, windowMs: number, max: number): void {
      respond(this.#count(this.#scope + key, windowMs, max), callback)
    }

    read(key: string, callback: FastifyCallback): void {
      respond(read(keys, this.#scope + key), callback)
    }

    decr(key: string, callback: FastifyCallback): void {
      respond(refund(keys, this.#scope + key), callback)
    }

    child(settings: FastifySettings): Limiter {
      return new Limiter(settings)
    }

    async #count(key: string, windowMs: number, max: number): Promise<Count> {
      const counted = await count(keys, key, windowMs)
      const { continueExceeding, exponentialBackoff } = this.#settings
      if (counted.total <= max || !(continueExceeding || exponentialBackoff)) return counted
      const ttlMs = continueExceeding ? windowMs : windowMs * 2 ** (counted.total - max - 1)
      const touched = await keys.bucket.touch(
        keys.storedKey(key),
        clampTtl(Math.min(ttlMs, Limits.ttlMsMax)),
        keys.limits,
      )
      return { total: counted.total, expiresAtMs: touched?.expiresAtMs }
    }
  }
}

/** Returns a name for a limiter that is the same in every process. */
function scopeOf({ routeInfo, groupId, max, timeWindow }: FastifySettings): string {
  if (routeInfo === undefined) return 'global'
  if (routeInfo.url !== undefined) return groupId ? `group ${groupId}` : `${routeInfo.method} ${routeInfo.url}`
  // `fastify.rateLimit(options)` and `createRateLimit(options)` have no route.
  return [groupId, max, timeWindow].map((part) => (typeof part === 'function' ? '' : part)).join('/')
}

function respond(work: Promise<Count | undefined>, callback: FastifyCallback): void {
  work.then(
    (counted) => {
      callback(null, { current: counted?.total ?? 0, ttl: Math.max(0, (counted?.expiresAtMs ?? 0) - Date.now()) })
    },
    (error) => callback(serverErrorOf(error)),
  )
}
