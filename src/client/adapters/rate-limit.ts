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
 * A limiter has no name, so its keys begin with its window and its limit. Texts and functions are
 * left out, because they can differ between the processes of one application.
 *
 * @module sunwise/rate-limit
 */

import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Store } from '../api/store.ts'
import { holdPrefix } from './default-prefixes.ts'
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

type ExpressSettings = { readonly windowMs: number; readonly limit?: unknown }

const partOf = (setting: unknown): string => (typeof setting === 'function' ? 'function' : String(setting))

/** Returns a name for a count that is the same in every process, such as `60000/5`. */
const nameOf = (window: unknown, limit: unknown): string => `${partOf(window)}/${partOf(limit)}`

const sharedCount = (name: string, advice: string): string =>
  `Two rate limiters have the same window and limit (${name}), and would share one count; ${advice}`

/**
 * Returns a store for one limiter. Its window and its limit name its count, unless it has a
 * `prefix`. So `rateLimit()` throws BAD_CONFIG for a second limiter with the same ones and no prefix.
 */
export function expressRateLimitStore(store: Store, options: AdapterOptions = {}) {
  const all = keySpaceOf(store, options, defaults)
  let keys = all
  let windowMs = 60_000
  let isStarted = false
  let refusal: unknown
  const infoOf = ({ total, expiresAtMs }: Count) => ({
    totalHits: total,
    resetTime: expiresAtMs === undefined ? undefined : new Date(expiresAtMs),
  })
  function start(limiter: ExpressSettings): void {
    if (isStarted && (options.prefix === undefined || limiter.windowMs !== windowMs))
      throw new SunwiseError(
        'BAD_CONFIG',
        'Two rate limiters use one store; call expressRateLimitStore() for each limiter',
      )
    isStarted = true
    windowMs = limiter.windowMs
    if (options.prefix !== undefined) return
    const name = nameOf(windowMs, limiter.limit)
    keys = new KeySpace(all.bucket, `${all.prefix}${name}:`, all.limits)
    holdPrefix(
      store,
      keys,
      sharedCount(name, "give one a prefix, as in expressRateLimitStore(store, { prefix: 'login:' })"),
    )
  }
  return {
    get prefix(): string {
      return keys.prefix
    },
    localKeys: false,
    init(limiter: ExpressSettings): void {
      try {
        start(limiter)
      } catch (error) {
        refusal = error
        throw error
      }
    },
    async get(key: string) {
      const counted = await read(keys, key)
      return counted && infoOf(counted)
    },
    async increment(key: string) {
      try {
        if (refusal !== undefined) throw refusal
        return infoOf(await count(keys, key, windowMs))
      } catch (error) {
        throw serverErrorOf(error)
      }
    },
    async decrement(key: string): Promise<void> {
      await refund(keys, key)
    },
    /** `rateLimit()` only logs an error of `init`. But it reads this property next, and so fails with that error. */
    get resetKey(): (key: string) => Promise<void> {
      if (refusal !== undefined) throw refusal
      return async (key) => void (await keys.bucket.delete(keys.storedKey(key), keys.limits))
    },
    async resetAll(): Promise<void> {
      await keys.clear(keys.prefix)
    },
  }
}

/** The settings of the plugin or of a route. */
type FastifySettings = {
  readonly timeWindow?: unknown
  readonly max?: unknown
  readonly continueExceeding?: boolean
  readonly exponentialBackoff?: boolean
  readonly groupId?: string
  readonly routeInfo?: {
    readonly method?: string | readonly string[]
    readonly url?: string
    readonly constraints?: object
  }
}

/** One registration of the plugin. `unnamed` has the counts of its limiters without a route or a group. */
type FastifyPlugin = { readonly name: string; readonly unnamed: Set<string> }

type FastifyCallback = (error: Error | null, result?: { current: number; ttl: number }) => void

/** The methods that `@fastify/rate-limit` calls on its store. */
export interface FastifyRateLimitStore {
  incr(key: string, callback: FastifyCallback, windowMs: number, max: number): void
  read(key: string, callback: FastifyCallback): void
  decr(key: string, callback: FastifyCallback): void
  child(settings: object): FastifyRateLimitStore
}

/**
 * Returns the class that the option `store` expects. A limiter's route, window and limit name its
 * count. If two limiters without a route would share one, the second throws BAD_CONFIG: a plugin
 * then needs a `prefix`, and a limiter from `rateLimit()` or `createRateLimit()` a `groupId`.
 */
export function fastifyRateLimitStore(
  store: Store,
  options: AdapterOptions = {},
): new (
  settings: object,
) => FastifyRateLimitStore {
  const keys = keySpaceOf(store, options, defaults)

  function register({ timeWindow, max }: FastifySettings): FastifyPlugin {
    const name = `fastify ${nameOf(timeWindow, max)}`
    const advice = "give one a prefix, as in fastifyRateLimitStore(store, { prefix: 'admin:' })"
    if (options.prefix === undefined)
      holdPrefix(store, new KeySpace(keys.bucket, keys.prefix + name, keys.limits), sharedCount(name, advice))
    return { name, unnamed: new Set() }
  }

  return class Limiter implements FastifyRateLimitStore {
    readonly #settings: FastifySettings
    readonly #plugin: FastifyPlugin
    readonly #scope: string

    constructor(settings: FastifySettings, plugin?: FastifyPlugin) {
      this.#settings = settings
      this.#plugin = plugin ?? register(settings)
      this.#scope = `${plugin === undefined ? this.#plugin.name : scopeOf(settings, plugin)}:`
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
      return new Limiter(settings, this.#plugin)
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

/** Returns the name of the count of a limiter with its own settings. @throws BAD_CONFIG if another has it */
function scopeOf({ routeInfo = {}, groupId, timeWindow, max }: FastifySettings, plugin: FastifyPlugin): string {
  const { method, url, constraints = {} } = routeInfo
  const name = nameOf(timeWindow, max)
  // A counter has one window, so even the routes of a group share it only if their windows are equal.
  if (groupId) return `group ${groupId} ${url === undefined ? name : partOf(timeWindow)}`
  if (url !== undefined) {
    const route = JSON.stringify([method, url, constraints], (_, part) => (part instanceof RegExp ? `${part}` : part))
    return `${plugin.name} ${route} ${name}`
  }
  // `fastify.rateLimit(options)` and `createRateLimit(options)` have no route.
  if (plugin.unnamed.has(name)) throw new SunwiseError('BAD_CONFIG', sharedCount(name, 'give one a groupId'))
  plugin.unnamed.add(name)
  return `${plugin.name} ${name}`
}

function respond(work: Promise<Count | undefined>, callback: FastifyCallback): void {
  work.then(
    (counted) => {
      callback(null, { current: counted?.total ?? 0, ttl: Math.max(0, (counted?.expiresAtMs ?? 0) - Date.now()) })
    },
    (error) => callback(serverErrorOf(error)),
  )
}
