/**
 * Cache handlers for Next.js. All servers of an application share entries and revalidations.
 *
 * ```js
 * export default componentCacheHandler(store) // for `cacheHandlers` in next.config.js
 * export default incrementalCacheHandler(store) // for `cacheHandler`
 * ```
 *
 * A revalidation deletes nothing. It stores its time under the tag, and each read compares the
 * entry's time with that of its tags.
 *
 * @module sunwise/next
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { deserialize, serialize } from 'node:v8'
import type { Store, StoredValue } from '../api/store.ts'
import { type AdapterOptions, clampTtl, type KeySpace, keySpaceOf } from './key-space.ts'

export type { AdapterOptions }

const dayMs = 86_400_000
/** Maximum time to live of an entry. Next.js never deletes entries, not even those of old builds. */
const entryMsMax = 30 * dayMs
/** Time to live of a revalidation, which must outlive all entries that were created before it. */
const tagMs = entryMsMax + dayMs

/** The clock that Next.js uses for its entries. */
const nowMs = (): number => performance.timeOrigin + performance.now()

/** `expire` is the time in seconds for which stale entries may still be served. */
type Durations = { readonly expire?: number | undefined }

/**
 * Entries created up to `staleAtMs` are stale, and expire at `deadlineMs`. Entries created up to
 * `expiredAtMs` have already expired.
 */
type Revalidation = { readonly staleAtMs: number; readonly deadlineMs: number; readonly expiredAtMs: number }

type Stored<Content> = { readonly content: Content; readonly tags: readonly string[]; readonly createdAtMs: number }

/** Merges the revalidations of a tag. Their order does not matter. */
function merge(all: readonly Revalidation[]): Revalidation {
  const [latest] = all.toSorted((a, b) => b.staleAtMs - a.staleAtMs || a.deadlineMs - b.deadlineMs)
  const expired = all.map((each) => (each.deadlineMs <= nowMs() ? each.staleAtMs : each.expiredAtMs))
  return { ...latest!, expiredAtMs: Math.max(...expired) }
}

const revalidationsOf = (values: readonly StoredValue[]) => values.map((value) => value.json<Revalidation>())

/** Entries with tags. If the store fails, a read is a miss and the page is rendered. */
class TaggedCache {
  readonly #keys: KeySpace
  /**
   * Runs calls to the store outside of the render's context. The store may read the time or a
   * random number, and Next.js aborts a prerender that does so.
   */
  readonly #outsideRender = AsyncLocalStorage.snapshot()

  constructor(store: Store, options: AdapterOptions) {
    this.#keys = keySpaceOf(store, options, { bucket: 'default', prefix: 'next:' })
  }

  /** Returns an entry, unless one of its tags or of `moreTags` has expired it. */
  get<Content>(key: string, moreTags: readonly string[]) {
    return this.#orWarn('read', async () => {
      const { bucket, limits } = this.#keys
      const entry = await bucket.get(this.#keyOf('entry', key), limits)
      if (entry === undefined) return undefined
      const stored = deserialize(entry.values[0]!.value) as Stored<Content>
      const keys = [...new Set([...stored.tags, ...moreTags])].map((tag) => this.#keyOf('tag', tag))
      const tags = (await bucket.getMany(keys, limits)).flatMap((tag) =>
        tag ? merge(revalidationsOf(tag.values)) : [],
      )
      if (tags.some(({ expiredAtMs }) => stored.createdAtMs <= expiredAtMs)) return undefined
      return { ...stored, isStale: tags.some(({ staleAtMs }) => stored.createdAtMs <= staleAtMs) }
    })
  }

  async set<Content>(key: string, stored: Stored<Content>, expireSeconds = Number.POSITIVE_INFINITY): Promise<void> {
    const ttlMs = clampTtl(Math.min(expireSeconds * 1000, entryMsMax))
    const { bucket, limits } = this.#keys
    await this.#orWarn('write', () => bucket.put(this.#keyOf('entry', key), serialize(stored), { ...limits, ttlMs }))
  }

  /** Rejects if the store fails, because other servers would go on serving the old entries. */
  async revalidate(tags: readonly string[], durations: Durations = { expire: 0 }): Promise<void> {
    const staleAtMs = nowMs()
    const deadlineMs = staleAtMs + Math.min((durations.expire ?? Number.POSITIVE_INFINITY) * 1000, tagMs)
    const added = { staleAtMs, deadlineMs, expiredAtMs: 0 }
    const add = (earlier: readonly Revalidation[]) => merge([...earlier, added])
    const { bucket, limits } = this.#keys
    await Promise.all(tags.map((tag) => bucket.resolve(this.#keyOf('tag', tag), add, { ...limits, ttlMs: tagMs })))
  }

  #keyOf(kind: 'entry' | 'tag', name: string): string {
    return this.#keys.storedKey(`${kind}:${name}`)
  }

  #orWarn<Result>(verb: string, call: () => Promise<Result>): Promise<Result | undefined> {
    return this.#outsideRender(() =>
      call().catch((error: unknown) => {
        console.warn(`Sunwise could not ${verb} an entry of the Next.js cache: ${String(error)}`)
        return undefined
      }),
    )
  }
}

/** The result of a function with `'use cache'`. Durations are in seconds. */
export type UseCacheEntry = {
  value: ReadableStream<Uint8Array>
  tags: string[]
  stale: number
  timestamp: number
  expire: number
  revalidate: number
}

/** Returns a handler for the option `cacheHandlers`, which stores the results of `'use cache'`. */
export function componentCacheHandler(store: Store, options: AdapterOptions = {}) {
  type Content = Omit<UseCacheEntry, 'value'> & { readonly bytes: Uint8Array<ArrayBuffer> }
  const cache = new TaggedCache(store, options)
  const writes = new Map<string, Promise<void>>()

  async function write(key: string, pending: Promise<UseCacheEntry>): Promise<void> {
    let content: Content
    try {
      const { value, ...rest } = await pending
      content = { ...rest, bytes: new Uint8Array(await new Response(value).arrayBuffer()) }
    } catch {
      // The render failed. Next.js reports that, and a part of a result must not be served.
      return
    }
    const { tags, timestamp, expire } = content
    if (expire > 0) await cache.set(key, { content, tags, createdAtMs: timestamp }, expire)
  }

  return {
    async get(key: string, softTags: readonly string[] = []): Promise<UseCacheEntry | undefined> {
      await writes.get(key)
      const found = await cache.get<Content>(key, softTags)
      if (found === undefined) return undefined
      const { bytes, ...rest } = found.content
      // With -1, Next.js serves the entry once more and replaces it in the background.
      return { ...rest, revalidate: found.isStale ? -1 : rest.revalidate, value: new Response(bytes).body! }
    },

    async set(key: string, pending: Promise<UseCacheEntry>): Promise<void> {
      const written = write(key, pending)
      writes.set(key, written)
      await written
      if (writes.get(key) === written) writes.delete(key)
    },

    updateTags: (tags: readonly string[], durations?: Durations) => cache.revalidate(tags, durations),
    /** There is no local copy of the tags. */
    refreshTags: async (): Promise<void> => {},
    /** Infinity tells Next.js that `get` checks the soft tags. */
    getExpiration: async (_tags: readonly string[]): Promise<number> => Number.POSITIVE_INFINITY,
  }
}

type IncrementalContext = {
  readonly kind?: string
  readonly tags?: readonly string[] | undefined
  readonly softTags?: readonly string[] | undefined
  readonly fetchCache?: boolean
  readonly cacheControl?: Durations | undefined
}

/** The methods that Next.js calls on its `cacheHandler`. */
export interface IncrementalCacheHandler {
  // biome-ignore lint/suspicious/noExplicitAny: only Next.js knows the types of its values
  get(key: string, context: IncrementalContext): Promise<any>
  set(key: string, value: object | null, context: IncrementalContext): Promise<void>
  revalidateTag(tags: string | readonly string[], durations?: Durations): Promise<void>
  resetRequestCache(): void
}

/**
 * Returns a class for the option `cacheHandler`, which stores pages, routes and the results of
 * `fetch`. Next.js creates an instance for each request.
 */
export function incrementalCacheHandler(
  store: Store,
  options: AdapterOptions = {},
): new (context: {
  readonly serverDistDir?: string
}) => IncrementalCacheHandler {
  const cache = new TaggedCache(store, options)
  let buildId: string | undefined

  /** A page names the scripts of its build, so builds share only fetched data. */
  const keyOf = (key: string, { kind, fetchCache }: IncrementalContext): string =>
    kind === 'FETCH' || fetchCache ? `fetch ${key}` : `build ${buildId} ${key}`

  return class {
    constructor({ serverDistDir }: { readonly serverDistDir?: string }) {
      if (buildId !== undefined || serverDistDir === undefined) return
      const path = join(serverDistDir, '..', 'BUILD_ID')
      if (existsSync(path)) buildId = readFileSync(path, 'utf8')
    }

    async get(key: string, context: IncrementalContext) {
      const found = await cache.get<object>(keyOf(key, context), [...(context.tags ?? []), ...(context.softTags ?? [])])
      // This interface cannot say that an entry is stale.
      return found === undefined || found.isStale ? null : { ...found.content, lastModified: found.createdAtMs }
    }

    async set(key: string, value: { headers?: Record<string, unknown> } | null, context: IncrementalContext) {
      const header = value?.headers?.['x-next-cache-tags']
      const tags = [...(context.tags ?? []), ...(typeof header === 'string' ? header.split(',') : [])]
      const { cacheControl } = context
      const stored = { content: { value, cacheControl }, tags, createdAtMs: nowMs() }
      await cache.set(keyOf(key, context), stored, cacheControl?.expire)
    }

    revalidateTag(tags: string | readonly string[], durations?: Durations) {
      return cache.revalidate([tags].flat(), durations)
    }

    resetRequestCache() {}
  }
}
