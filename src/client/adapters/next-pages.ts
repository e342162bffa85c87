/**
 * The pages, routes and fetched data of one Next.js server. A page comes from the store or, until
 * a server renders it again, from the files of the build. Revalidations apply to both.
 */
import { type Cached, NextBuild, type ServerContext } from './next-build.ts'
import {
  type BuildTimes,
  buildMsMax,
  type CheckedEntry,
  type Durations,
  entryMsMax,
  nowMs,
  type TaggedCache,
} from './next-cache.ts'

/** What Next.js passes with a key. */
export type IncrementalContext = {
  readonly kind?: string
  readonly tags?: readonly string[] | undefined
  readonly softTags?: readonly string[] | undefined
  readonly fetchCache?: boolean
  readonly cacheControl?: Durations | undefined
}

export type Served = Cached & { readonly lastModified: number }

/** The tags that Next.js derives from the path of a page begin with this. */
const pathTagPrefix = '_N_T_'
const replacedPagesMax = 10_000

const isFetch = ({ kind, fetchCache }: IncrementalContext): boolean => kind === 'FETCH' || fetchCache === true

function headerTagsOf(value: Cached['value']): string[] {
  const header = value?.headers?.['x-next-cache-tags']
  return typeof header === 'string' ? header.split(',') : []
}

/**
 * Returns a tag that expires only the build's copy of a page. Without it, that copy would return
 * when the entry that has replaced it expires. All builds share it, so that its keys do not pile up.
 */
const replacementTagOf = (key: string): string => `${pathTagPrefix} replaced ${key}`

export class Pages {
  readonly #cache: TaggedCache
  #build: NextBuild | undefined
  #times: Promise<BuildTimes | undefined> | undefined
  /** The latest pages of which this server knows that the build's copy is outdated. */
  readonly #replaced = new Set<string>()

  constructor(cache: TaggedCache) {
    this.#cache = cache
  }

  /** @throws BAD_CONFIG if the version of Next.js is not supported */
  useBuild({ serverDistDir }: ServerContext): void {
    if (serverDistDir !== undefined) this.#build ??= new NextBuild(serverDistDir)
  }

  async get(key: string, context: IncrementalContext, server: ServerContext): Promise<Served | null> {
    const requestTags = [...(context.tags ?? []), ...(context.softTags ?? [])]
    const found = await this.#cache.orWarn('read', async () => {
      const stored = await this.#cache.get<Cached>(this.#keyOf(key, context), requestTags)
      if (isFetch(context)) return stored ?? null
      if (stored === undefined) return await this.#builtPage(key, context, server)
      this.#noteReplaced(key)
      return stored
    })
    if (found === undefined) return isFetch(context) ? null : await this.#pageWithoutStore(key, context, server)
    if (found === null) return null
    const { content, staleTags, createdAtMs } = found
    if (staleTags.length > 0) {
      // Next.js looks only at these tags. If it cannot learn that the entry is stale, it gets none.
      const tag = (isFetch(context) ? requestTags : headerTagsOf(content.value)).find((each) =>
        staleTags.includes(each),
      )
      if (tag === undefined || !this.#build?.markStale(tag, createdAtMs)) return null
    }
    return { ...content, lastModified: createdAtMs }
  }

  async set(key: string, value: Cached['value'], context: IncrementalContext, server: ServerContext): Promise<void> {
    const tags = [...(context.tags ?? []), ...headerTagsOf(value)]
    const stored = { content: { value, cacheControl: context.cacheControl }, tags, createdAtMs: nowMs() }
    if (!isFetch(context)) this.#noteReplaced(key)
    await this.#cache.orWarn('write', async () => {
      await this.#cache.set(this.#keyOf(key, context), stored)
      const kind = value?.kind ?? 'PAGES'
      if (isFetch(context) || !(await this.#build?.page(key, { ...context, kind }, server))) return
      // The Pages Router revalidates by rendering. Other renders must not expire the page of a newer build at once.
      const expireMs = kind === 'PAGES' ? 0 : entryMsMax - 60_000
      await this.#cache.revalidate([replacementTagOf(key)], { expire: expireMs / 1000 })
    })
  }

  async revalidate(tags: readonly string[], durations: Durations | undefined): Promise<void> {
    await Promise.all([this.#cache.revalidate(tags, durations), this.#buildTimes()])
  }

  /** A page names the scripts of its build, so builds share only fetched data. */
  #keyOf(key: string, context: IncrementalContext): string {
    return isFetch(context) ? `fetch ${key}` : `build ${this.#build?.id} ${key}`
  }

  async #builtPage(
    key: string,
    context: IncrementalContext,
    server: ServerContext,
  ): Promise<CheckedEntry<Cached> | null> {
    const times = await this.#buildTimes()
    const content = await this.#build?.page(key, context, server)
    if (!times || !content) return null
    const tags = headerTagsOf(content.value)
    const found = await this.#cache.check({ content, tags, createdAtMs: times.builtAtMs }, [replacementTagOf(key)])
    if (found === null) {
      this.#noteReplaced(key)
      return null
    }
    // The revalidations of such an old build may have expired.
    if (nowMs() > times.startedAtMs + buildMsMax) return tags.length > 0 ? { ...found, staleTags: tags } : null
    return { ...found, staleTags: found.staleTags.filter((tag) => tags.includes(tag)) }
  }

  /**
   * Returns the build's page while revalidations cannot be read, because some pages can be rendered
   * only by the build. A page that the application is known to revalidate is rendered instead.
   */
  async #pageWithoutStore(key: string, context: IncrementalContext, server: ServerContext): Promise<Served | null> {
    const content = this.#replaced.has(key) ? null : await this.#build?.page(key, context, server)
    if (!content || headerTagsOf(content.value).some((tag) => !tag.startsWith(pathTagPrefix))) return null
    return { ...content, lastModified: this.#build?.builtAtMs() ?? 0 }
  }

  #noteReplaced(key: string): void {
    this.#replaced.delete(key)
    if (this.#replaced.add(key).size > replacedPagesMax) this.#replaced.delete(this.#replaced.values().next().value!)
  }

  /** Asks the store once, and again after a failure. */
  #buildTimes(): Promise<BuildTimes | undefined> {
    const record = async (): Promise<BuildTimes | undefined> => {
      const builtAtMs = this.#build?.builtAtMs()
      return builtAtMs === undefined ? undefined : await this.#cache.recordBuild(this.#build!.id, builtAtMs)
    }
    this.#times ??= record().catch((error: unknown) => {
      this.#times = undefined
      throw error
    })
    return this.#times
  }
}
