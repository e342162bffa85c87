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
  /** Marks a `fetch` without cache options, whose result only the workers of `next build` share. */
  readonly isImplicitBuildTimeCache?: boolean | undefined
  readonly revalidate?: number | false | undefined
  readonly cacheControl?: Durations | undefined
}

export type Served = Cached & { readonly lastModified: number }

/** The tags that Next.js derives from the path of a page begin with this. */
const pathTagPrefix = '_N_T_'
const outdatedMax = 10_000
/** Next.js stores an infinite `revalidate` as this. */
const yearSeconds = 365 * 86_400
/** Time to live of the result of a plain `fetch`. A longer build would repeat it. */
const runSeconds = 86_400

const isFetch = ({ kind, fetchCache }: IncrementalContext): boolean => kind === 'FETCH' || fetchCache === true

/**
 * A read does not say whether its `fetch` is plain, and a plain one has the key of one with
 * `next.revalidate`. So a build takes shared data only if it was fetched with the same lifetime.
 */
function isForAnotherFetch({ value }: Cached, { revalidate }: IncrementalContext): boolean {
  const secondsOf = (seconds: number | false | undefined): number => Math.min(seconds || yearSeconds, yearSeconds)
  return (
    secondsOf(value?.revalidate) !== secondsOf(revalidate) && process.env['NEXT_PHASE'] === 'phase-production-build'
  )
}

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
  /** The latest keys and tags of paths of which this server knows that the build's page is outdated. */
  readonly #outdated = new Set<string>()

  constructor(cache: TaggedCache) {
    this.#cache = cache
  }

  /** @throws BAD_CONFIG if the version of Next.js is not supported */
  useBuild({ serverDistDir }: ServerContext): void {
    if (serverDistDir !== undefined) this.#build ??= new NextBuild(serverDistDir)
  }

  async get(key: string, context: IncrementalContext, server: ServerContext): Promise<Served | null> {
    const requestTags = [...(context.tags ?? []), ...(context.softTags ?? [])]
    const found = await this.#cache.outages.attempt('read', async () => {
      if (isFetch(context)) return await this.#fetched(key, context, requestTags)
      const stored = await this.#cache.get<Cached>(this.#keyOf(key, context), requestTags)
      if (stored === undefined) return await this.#builtPage(key, context, server)
      this.#noteOutdated(key)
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
    if (!isFetch(context)) this.#noteOutdated(key)
    const isStored = await this.#cache.outages.attempt('write', async () => {
      await this.#cache.set(
        this.#keyOf(key, context),
        stored,
        context.isImplicitBuildTimeCache ? runSeconds : undefined,
      )
      return true
    })
    if (isFetch(context)) return
    // `res.revalidate()` revalidates by rendering, so the old page must go even if the new one is lost.
    const isLostRevalidation = !isStored && server._requestHeaders?.['x-prerender-revalidate'] !== undefined
    const kind = value?.kind ?? 'PAGES'
    const writes = isLostRevalidation ? [this.#cache.discard(this.#keyOf(key, context))] : []
    if (isStored || isLostRevalidation) {
      // Other renders than those of the Pages Router must not expire the page of a newer build at once.
      const expireMs = kind === 'PAGES' || isLostRevalidation ? 0 : entryMsMax - 60_000
      writes.push(this.#expireBuiltPage(key, { ...context, kind }, server, expireMs))
    }
    await Promise.all(writes)
  }

  async revalidate(tags: readonly string[], durations: Durations | undefined): Promise<void> {
    for (const tag of tags) if (tag.startsWith(pathTagPrefix)) this.#noteOutdated(tag)
    const recorded = this.#cache.outages.persist('build', { deadlineMs: 0, write: () => this.#buildTimes() })
    await Promise.all([this.#cache.revalidate(tags, durations), recorded])
  }

  /** A page names the scripts of its build, so builds share only data that the application asks to cache. */
  #keyOf(key: string, context: IncrementalContext): string {
    if (!isFetch(context)) return `build ${this.#build?.id} ${key}`
    return context.isImplicitBuildTimeCache ? `run ${this.#build?.runId} ${key}` : `data ${key}`
  }

  async #fetched(
    key: string,
    context: IncrementalContext,
    tags: readonly string[],
  ): Promise<CheckedEntry<Cached> | null> {
    const read = (isImplicitBuildTimeCache: boolean) =>
      this.#cache.get<Cached>(this.#keyOf(key, { ...context, isImplicitBuildTimeCache }), tags)
    const shared = await read(false)
    return shared && !isForAnotherFetch(shared.content, context) ? shared : ((await read(true)) ?? null)
  }

  async #expireBuiltPage(
    key: string,
    context: IncrementalContext,
    server: ServerContext,
    afterMs: number,
  ): Promise<void> {
    if (await this.#build?.page(key, context, server))
      await this.#cache.revalidate([replacementTagOf(key)], { expire: afterMs / 1000 })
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
      this.#noteOutdated(key)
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
    const content = this.#outdated.has(key) ? null : await this.#build?.page(key, context, server)
    const mayBeRevalidated = (tag: string): boolean =>
      !tag.startsWith(pathTagPrefix) || this.#outdated.has(tag) || this.#cache.pendingDeadlineOf(tag) !== undefined
    if (!content || headerTagsOf(content.value).some(mayBeRevalidated)) return null
    return { ...content, lastModified: this.#build?.builtAtMs() ?? 0 }
  }

  #noteOutdated(key: string): void {
    this.#outdated.delete(key)
    if (this.#outdated.add(key).size > outdatedMax) this.#outdated.delete(this.#outdated.values().next().value!)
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
