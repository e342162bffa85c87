/**
 * Stores for express-rate-limit and @fastify/rate-limit. All processes share the counts.
 *
 * ```ts
 * app.use(rateLimit({ limit: 100, windowMs: 60_000, store: expressRateLimitStore(store) }))
 * app.register(fastifyRateLimit, { max: 100, timeWindow: 60_000, store: fastifyRateLimitStore(store) })
 * ```
 *
 * A client has one counter. Its first request creates it, and it expires when the window ends.
 * The count is exact in a strong bucket. In a merging one, it lacks the requests that other sites have
 * not reported yet.
 */
import type { Bucket, Store } from '../api/store.ts'
import { Limits } from '../config.ts'
import { type AdapterOptions, clampTtl, keySpaceOf, serverErrorOf } from './key-space.ts'

const defaults = { bucket: 'strong', prefix: 'rate-limit:' }

type Count = { readonly total: number; readonly expiresAtMs: number | undefined }

async function read(bucket: Bucket, key: string): Promise<Count | undefined> {
  const entry = await bucket.get(key)
  return entry && { total: Math.max(0, Number(entry.text())), expiresAtMs: entry.expiresAtMs }
}

async function count(bucket: Bucket, key: string, windowMs: number): Promise<Count> {
  for (;;) {
    const counted = await bucket.increment(key, 1, { ttlMs: clampTtl(windowMs) })
    // Concurrent refunds can take the counter below zero. That must not allow extra requests.
    if (counted.total > 0) return counted
  }
}

/**
 * Subtracts a request from a counter. It uses no condition, because a merging bucket has none. If the
 * window ends after the read, the decrement creates a counter that has expired already.
 */
async function refund(bucket: Bucket, key: string): Promise<Count | undefined> {
  const before = await read(bucket, key)
  if (before === undefined || before.total === 0) return before
  const { expiresAtMs } = before
  const after = await bucket.increment(key, -1, expiresAtMs === undefined ? {} : { expiresAtMs })
  return { total: Math.max(0, after.total), expiresAtMs: after.expiresAtMs }
}

/** Returns a store for one limiter. Give each limiter of an application its own `prefix`. */
export function expressRateLimitStore(store: Store, options: AdapterOptions = {}) {
  const { bucket, prefix } = keySpaceOf(store, options, defaults)
  let windowMs = 60_000
  const infoOf = ({ total, expiresAtMs }: Count) => ({
    totalHits: total,
    resetTime: expiresAtMs === undefined ? undefined : new Date(expiresAtMs),
  })
  return {
    prefix,
    localKeys: false,
    init(limiter: { readonly windowMs: number }): void {
      windowMs = limiter.windowMs
    },
    async get(key: string) {
      const counted = await read(bucket, prefix + key)
      return counted && infoOf(counted)
    },
    async increment(key: string) {
      return infoOf(await count(bucket, prefix + key, windowMs).catch((error) => Promise.reject(serverErrorOf(error))))
    },
    async decrement(key: string): Promise<void> {
      await refund(bucket, prefix + key)
    },
    async resetKey(key: string): Promise<void> {
      await bucket.delete(prefix + key)
    },
    async resetAll(): Promise<void> {
      await bucket.clear({ prefix })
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
  const { bucket, prefix } = keySpaceOf(store, options, defaults)

  return class Limiter implements FastifyRateLimitStore {
    readonly #settings: FastifySettings
    readonly #prefix: string

    constructor(settings: FastifySettings) {
      this.#settings = settings
      // Braces in a route would be a tag, which puts all its counters into one partition.
      this.#prefix = `${prefix}${scopeOf(settings).replaceAll('{', '%7B')}:`
    }

    incr(key: string, callback: FastifyCallback, windowMs: number, max: number): void {
      respond(this.#count(this.#prefix + key, windowMs, max), callback)
    }

    read(key: string, callback: FastifyCallback): void {
      respond(read(bucket, this.#prefix + key), callback)
    }

    decr(key: string, callback: FastifyCallback): void {
      respond(refund(bucket, this.#prefix + key), callback)
    }

    child(settings: FastifySettings): Limiter {
      return new Limiter(settings)
    }

    async #count(key: string, windowMs: number, max: number): Promise<Count> {
      const counted = await count(bucket, key, windowMs)
      const { continueExceeding, exponentialBackoff } = this.#settings
      if (counted.total <= max || !(continueExceeding || exponentialBackoff)) return counted
      const ttlMs = continueExceeding ? windowMs : windowMs * 2 ** (counted.total - max - 1)
      const touched = await bucket.touch(key, clampTtl(Math.min(ttlMs, Limits.ttlMsMax)))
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
