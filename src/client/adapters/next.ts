/**
 * Cache handlers for Next.js. All servers of an application share entries and revalidations.
 *
 * ```js
 * export default componentCacheHandler(store) // for `cacheHandlers` in next.config.js
 * export default incrementalCacheHandler(store) // for `cacheHandler`
 * ```
 *
 * If the store fails, a read is a miss and the page is rendered. A revalidation then applies to its
 * server at once, and is repeated until it is stored.
 *
 * @module sunwise/next
 */
import type { Store } from '../api/store.ts'
import type { AdapterOptions } from './key-space.ts'
import { type ServerContext, unsupportedVersion } from './next-build.ts'
import { type Durations, TaggedCache } from './next-cache.ts'
import { type IncrementalContext, Pages } from './next-pages.ts'

export type { AdapterOptions }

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
    if (expire > 0)
      await cache.outages.attempt('write', () => cache.set(key, { content, tags, createdAtMs: timestamp }, expire))
  }

  return {
    async get(key: string, softTags: readonly string[] = []): Promise<UseCacheEntry | undefined> {
      await writes.get(key)
      const found = await cache.outages.attempt('read', () => cache.get<Content>(key, softTags))
      if (!found) return undefined
      const { bytes, ...rest } = found.content
      // With -1, Next.js serves the entry once more and replaces it in the background.
      const revalidate = found.staleTags.length > 0 ? -1 : rest.revalidate
      return { ...rest, revalidate, value: new Response(bytes).body! }
    },

    async set(key: string, pending: Promise<UseCacheEntry>): Promise<void> {
      const written = write(key, pending)
      writes.set(key, written)
      await written
      if (writes.get(key) === written) writes.delete(key)
    },

    updateTags: (tags: readonly string[], durations?: Durations) => cache.revalidate(tags, durations),
    /** `get` reads the tags from the store. */
    refreshTags: async (): Promise<void> => {},
    /** Infinity tells Next.js that `get` checks the soft tags. */
    async getExpiration(tags: readonly string[]): Promise<number> {
      // Next.js 15 passes each tag as an argument.
      if (typeof tags === 'string') throw unsupportedVersion('15')
      return Number.POSITIVE_INFINITY
    },
    /** Only Next.js 15 calls this. */
    expireTags: (): Promise<never> => Promise.reject(unsupportedVersion('15')),
  }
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
 * `fetch`. Next.js creates an instance for each request, which throws BAD_CONFIG if the version of
 * Next.js is not supported.
 */
export function incrementalCacheHandler(
  store: Store,
  options: AdapterOptions = {},
): new (context: {
  readonly serverDistDir?: string
}) => IncrementalCacheHandler {
  const pages = new Pages(new TaggedCache(store, options))

  return class {
    readonly #server: ServerContext

    constructor(server: ServerContext) {
      pages.useBuild(server)
      this.#server = server
    }

    get(key: string, context: IncrementalContext) {
      return pages.get(key, context, this.#server)
    }

    set(key: string, value: object | null, context: IncrementalContext) {
      return pages.set(key, value, context, this.#server)
    }

    revalidateTag(tags: string | readonly string[], durations?: Durations) {
      return pages.revalidate([tags].flat(), durations)
    }

    resetRequestCache() {}
  }
}
