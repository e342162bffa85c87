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
 * A limiter has no name that is the same in every process, so its keys have a hash of its settings.
 *
 * @module sunwise/rate-limit
 */

import { createHash } from 'node:crypto'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Store } from '../api/store.ts'
import { type AdapterOptions, clampTtl, KeySpace, keySpaceOf, serverErrorOf } from './key-space.ts'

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

/**
 * Returns a hash of the named settings, in which a function counts by its source. The names leave
 * out what may differ between the processes of one application, such as a logger.
 */
function hashOf(settings: object, names: readonly string[]): string {
  const textOf = (_name: string, value: unknown): unknown =>
    typeof value === 'function' || value instanceof RegExp ? String(value).replace(/\s+/g, '') : value
  const values = names.map((name): unknown => Reflect.get(settings, name))
  return createHash('sha256').update(JSON.stringify(values, textOf)).digest('hex').slice(0, 12)
}

const expressSettings = [
  ...['windowMs', 'limit', 'keyGenerator', 'ipv6Subnet', 'identifier', 'requestPropertyName'],
  ...['skip', 'skipFailedRequests', 'skipSuccessfulRequests', 'requestWasSuccessful'],
  ...['message', 'statusCode', 'handler'],
]

/** By store and hash of the settings: the number of each function that has been given as `limit`. */
const limitFunctions = new WeakMap<Store, Map<string, { readonly numbers: WeakMap<object, number>; count: number }>>()

/**
 * Returns the name of a limiter's count. A factory such as `(n) => rateLimit({ limit: () => n })`
 * gives different limits the same source, so these are numbered in the order of their creation.
 */
function countNameOf(store: Store, settings: object): string {
  const hash = hashOf(settings, expressSettings)
  const limit: unknown = Reflect.get(settings, 'limit')
  if (typeof limit !== 'function') return hash
  const ofStore = limitFunctions.get(store) ?? new Map()
  const known = ofStore.get(hash) ?? { numbers: new WeakMap(), count: 0 }
  limitFunctions.set(store, ofStore.set(hash, known))
  if (!known.numbers.has(limit)) known.numbers.set(limit, known.count++)
  return `${hash}.${known.numbers.get(limit)}`
}

/**
 * Returns a store for one limiter. Limiters share their counts if they have the same settings, or
 * if you give them the same `prefix`.
 */
export function expressRateLimitStore(store: Store, options: AdapterOptions = {}) {
  const all = keySpaceOf(store, options, defaults)
  let keys = all
  let windowMs = 60_000
  const limiters = new Set<string>()
  const infoOf = ({ total, expiresAtMs }: Count) => ({
    totalHits: total,
    resetTime: expiresAtMs === undefined ? undefined : new Date(expiresAtMs),
  })
  /** express-rate-limit only logs an error of `init`, and would then let requests pass. */
  function checkUnshared(): void {
    if (limiters.size <= 1) return
    const message = 'Limiters with different settings use one store; call expressRateLimitStore() for each limiter'
    throw new SunwiseError('BAD_CONFIG', message)
  }
  return {
    get prefix(): string {
      return keys.prefix
    },
    localKeys: false,
    init(limiter: { readonly windowMs: number }): void {
      windowMs = limiter.windowMs
      if (options.prefix === undefined)
        keys = new KeySpace(all.bucket, `${all.prefix}${countNameOf(store, limiter)}:`, all.limits)
      limiters.add(`${keys.prefix} ${windowMs}`)
      checkUnshared()
    },
    async get(key: string) {
      const counted = await read(keys, key)
      return counted && infoOf(counted)
    },
    async increment(key: string) {
      try {
        checkUnshared()
        return infoOf(await count(keys, key, windowMs))
      } catch (error) {
        throw serverErrorOf(error)
      }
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
  readonly routeInfo?: {
    readonly method?: string | readonly string[]
    readonly url?: string
    readonly constraints?: object
  }
}

type FastifyCallback = (error: Error | null, result?: { current: number; ttl: number }) => void

/** The methods that `@fastify/rate-limit` calls on its store. */
export interface FastifyRateLimitStore {
  incr(key: string, callback: FastifyCallback, windowMs: number, max: number): void
  read(key: string, callback: FastifyCallback): void
  decr(key: string, callback: FastifyCallback): void
  child(settings: object): FastifyRateLimitStore
}

/** Returns the class that the option `store` expects. Limiters with different routes or settings count apart. */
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

const fastifySettings = [
  ...['timeWindow', 'max', 'keyGenerator', 'ipv6Subnet', 'hook'],
  ...['continueExceeding', 'exponentialBackoff', 'ban', 'errorResponseBuilder'],
]

/** Returns a name for a limiter that is the same in every process. */
function scopeOf(settings: FastifySettings): string {
  const { routeInfo, groupId } = settings
  if (routeInfo === undefined) return `global ${hashOf(settings, fastifySettings)}`
  // `fastify.rateLimit(options)` and `createRateLimit(options)` have no route.
  if (routeInfo.url === undefined)
    return `custom ${hashOf(settings, groupId ? ['groupId', 'timeWindow', 'max'] : fastifySettings)}`
  // A counter has one window, so even the routes of a group share it only if their windows are equal.
  if (groupId) return `group ${groupId} ${hashOf(settings, ['timeWindow'])}`
  const route = { ...settings, constraints: routeInfo.constraints }
  return `${routeInfo.method} ${routeInfo.url} ${hashOf(route, [...fastifySettings, 'constraints'])}`
}

function respond(work: Promise<Count | undefined>, callback: FastifyCallback): void {
  work.then(
    (counted) => {
      callback(null, { current: counted?.total ?? 0, ttl: Math.max(0, (counted?.expiresAtMs ?? 0) - Date.now()) })
    },
    (error) => callback(serverErrorOf(error)),
  )
}
