/**
 * The entries and the tags of the Next.js handlers.
 *
 * A revalidation deletes nothing. It stores its time under the tag, and each read compares the
 * entry's time with that of its tags. Until it is stored, it applies to all entries of the tag that
 * this server reads.
 */
import { deserialize, serialize } from 'node:v8'
import type { Store } from '../api/store.ts'
import { type AdapterOptions, clampTtl, type KeySpace, keySpaceOf } from './key-space.ts'
import { LargeValues } from './large-values.ts'
import { Outages } from './next-outages.ts'

const dayMs = 86_400_000
/** Maximum time to live of an entry. Next.js never deletes entries, not even those of old builds. */
export const entryMsMax = 30 * dayMs
/** How long the pages that a build has rendered count as fresh, unless they are revalidated. */
export const buildMsMax = 365 * dayMs
/** Time to live of a revalidation, which must outlive all entries and builds that came before it. */
const tagMs = buildMsMax + dayMs

/** The clock that Next.js uses for its entries. */
export const nowMs = (): number => performance.timeOrigin + performance.now()

/** `expire` is the time in seconds for which stale entries may still be served. */
export type Durations = { readonly expire?: number | undefined }

/**
 * Entries created up to `staleAtMs` are stale, and expire at `deadlineMs`. Entries created up to
 * `expiredAtMs` have already expired.
 */
type Revalidation = { readonly staleAtMs: number; readonly deadlineMs: number; readonly expiredAtMs: number }

export type Stored<Content> = {
  readonly content: Content
  readonly tags: readonly string[]
  readonly createdAtMs: number
}

/** An entry that may be served. It is stale if it has `staleTags`. */
export type CheckedEntry<Content> = Stored<Content> & { readonly staleTags: readonly string[] }

/** When a build was made, and when the first of its servers used the store. */
export type BuildTimes = { readonly builtAtMs: number; readonly startedAtMs: number }

/** Merges the revalidations of a tag. Their order does not matter. */
function merge(all: readonly Revalidation[]): Revalidation {
  const [latest] = all.toSorted((a, b) => b.staleAtMs - a.staleAtMs || a.deadlineMs - b.deadlineMs)
  const expired = all.map((each) => (each.deadlineMs <= nowMs() ? each.staleAtMs : each.expiredAtMs))
  return { ...latest!, expiredAtMs: Math.max(...expired) }
}

export class TaggedCache {
  readonly outages: Outages
  readonly #keys: KeySpace
  readonly #entries: LargeValues

  constructor(store: Store, options: AdapterOptions) {
    this.#keys = keySpaceOf(store, options, { bucket: 'default', prefix: 'next:' })
    this.#entries = new LargeValues(this.#keys)
    this.outages = new Outages(() => this.#keys.bucket.get(this.#keys.storedKey('probe'), this.#keys.limits))
  }

  /**
   * Returns undefined if there is no entry, and null if there is one that must not be served, as
   * when one of its tags or of `moreTags` has expired it.
   */
  async get<Content>(key: string, moreTags: readonly string[]): Promise<CheckedEntry<Content> | undefined | null> {
    if (this.outages.pending(`entry:${key}`)) return null
    const bytes = await this.#entries.get(`entry:${key}`)
    return bytes && (await this.check(deserialize(bytes) as Stored<Content>, moreTags))
  }

  /** Returns null if one of the entry's tags or of `moreTags` has expired it. */
  async check<Content>(stored: Stored<Content>, moreTags: readonly string[]): Promise<CheckedEntry<Content> | null> {
    const { bucket, limits } = this.#keys
    const tags = [...new Set([...stored.tags, ...moreTags])]
    const keys = tags.map((tag) => this.#keys.storedKey(`tag:${tag}`))
    // A revalidation may be stored during the read, and would then be in neither.
    const deadlines = tags.map((tag) => this.pendingDeadlineOf(tag))
    const staleTags: string[] = []
    for (const [index, entry] of (await bucket.getMany(keys, limits)).entries()) {
      const all = entry?.values.map((value) => value.json<Revalidation>()) ?? []
      const deadlineMs = deadlines[index]
      if (deadlineMs !== undefined) all.push({ staleAtMs: Number.MAX_VALUE, deadlineMs, expiredAtMs: 0 })
      if (all.length === 0) continue
      const { expiredAtMs, staleAtMs } = merge(all)
      if (stored.createdAtMs <= expiredAtMs) return null
      if (stored.createdAtMs <= staleAtMs) staleTags.push(tags[index]!)
    }
    return { ...stored, staleTags }
  }

  async set<Content>(key: string, stored: Stored<Content>, expireSeconds = Number.POSITIVE_INFINITY): Promise<void> {
    await this.#entries.set(`entry:${key}`, serialize(stored), clampTtl(Math.min(expireSeconds * 1000, entryMsMax)))
  }

  /** Deletes an entry, now or when the store is back. Any parts of it are left to expire. */
  discard(key: string): Promise<void> {
    const write = () => this.#keys.bucket.delete(this.#keys.storedKey(`entry:${key}`), this.#keys.limits)
    return this.outages.persist(`entry:${key}`, { deadlineMs: 0, write })
  }

  /** Stores a revalidation, now or when the store is back. */
  async revalidate(tags: readonly string[], durations: Durations = { expire: 0 }): Promise<void> {
    const latestMs = nowMs() + Math.min((durations.expire ?? Number.POSITIVE_INFINITY) * 1000, tagMs)
    const persist = (tag: string): Promise<void> => {
      const deadlineMs = Math.min(latestMs, this.pendingDeadlineOf(tag) ?? latestMs)
      return this.outages.persist(`tag:${tag}`, { deadlineMs, write: () => this.#storeRevalidation(tag, deadlineMs) })
    }
    await Promise.all(tags.map(persist))
  }

  /** Returns undefined unless this server has a revalidation of the tag that is not stored yet. */
  pendingDeadlineOf(tag: string): number | undefined {
    return this.outages.pending(`tag:${tag}`)?.deadlineMs
  }

  /** Each attempt has a new time, because other servers render from outdated data until one succeeds. */
  #storeRevalidation(tag: string, deadlineMs: number): Promise<unknown> {
    const added = { staleAtMs: nowMs(), deadlineMs, expiredAtMs: 0 }
    const add = (earlier: readonly Revalidation[]) => merge([...earlier, added])
    return this.#keys.bucket.resolve(this.#keys.storedKey(`tag:${tag}`), add, { ...this.#keys.limits, ttlMs: tagMs })
  }

  /**
   * Returns the earliest times that any server of a build has reported. A later copy of the build
   * has newer files, and its pages would otherwise seem newer than the revalidations before it.
   */
  async recordBuild(id: string, builtAtMs: number): Promise<BuildTimes> {
    const earliest = (all: readonly BuildTimes[]): BuildTimes => ({
      builtAtMs: Math.min(builtAtMs, nowMs(), ...all.map((each) => each.builtAtMs)),
      startedAtMs: Math.min(nowMs(), ...all.map((each) => each.startedAtMs)),
    })
    const options = { ...this.#keys.limits, ttlMs: Number.POSITIVE_INFINITY }
    const entry = await this.#keys.bucket.resolve(this.#keys.storedKey(`build:${id}`), earliest, options)
    return earliest(entry.values.map((value) => value.json<BuildTimes>()))
  }
}
