/**
 * Session stores for express-session and @fastify/session.
 *
 * ```ts
 * app.use(session({ secret, store: expressSessionStore(store, session) }))
 * app.register(fastifySession, { secret, store: fastifySessionStore(store) })
 * ```
 *
 * A request that was running during a logout cannot bring the session back. In a strong bucket,
 * conditions prevent that. An available bucket has no conditions. There a logout leaves a record
 * without a session, which wins over all its siblings.
 */
import type { Bucket, Store, StoredValue } from '../api/store.ts'
import { type AdapterOptions, clampTtl, hasCode, ifConditionHolds, keySpaceOf, serverErrorOf } from './key-space.ts'

export type SessionOptions = AdapterOptions & {
  /** How long an unused session lives if its cookie has no expiry. Default: one day. */
  readonly ttlMs?: number | undefined
}

const dayMs = 86_400_000

type SessionData = {
  readonly cookie?: { readonly expires?: Date | string | null; readonly originalMaxAge?: number | null }
  readonly __fastifySessionMetadata?: { readonly generation?: string }
}

/** The counters order siblings: a new login wins over a change, and a change over a touch. */
type SessionRecord = { readonly session: SessionData | null; readonly logins: number; readonly changes: number }

/** Returns the winning sibling, or undefined if the session is absent or destroyed. */
function liveRecordOf(records: readonly SessionRecord[]): (SessionRecord & { session: SessionData }) | undefined {
  if (records.some(({ session }) => session === null)) return undefined
  return records.toSorted((a, b) => b.logins - a.logins || b.changes - a.changes)[0] as ReturnType<typeof liveRecordOf>
}

const recordsOf = (values: readonly StoredValue[] = []) => values.map((value) => value.json<SessionRecord>())

/** Copies a session as other stores do. The request may change it while it is written. */
const snapshotOf = (session: object): SessionData => JSON.parse(JSON.stringify(session))

const generationOf = (id: string, session: SessionData): string => session.__fastifySessionMetadata?.generation ?? id

class Sessions {
  readonly #bucket: Bucket
  readonly #prefix: string
  readonly #ttlMs: number
  #isAvailable = false

  constructor(store: Store, options: SessionOptions) {
    const { bucket, prefix } = keySpaceOf(store, options, { bucket: 'strong', prefix: 'session:' }, { ttlMs: true })
    this.#bucket = bucket
    this.#prefix = prefix
    this.#ttlMs = options.ttlMs ?? dayMs
  }

  async get(id: string): Promise<SessionData | null> {
    return liveRecordOf(recordsOf((await this.#bucket.get(this.#prefix + id))?.values))?.session ?? null
  }

  async create(id: string, data: object): Promise<void> {
    const session = snapshotOf(data)
    await this.#bucket.put(this.#prefix + id, { session, logins: 0, changes: 0 }, { ttlMs: this.#ttlOf(session) })
  }

  /** Replaces a session, unless it has ended. */
  async save(id: string, data: object): Promise<void> {
    const session = snapshotOf(data)
    const options = { ttlMs: this.#ttlOf(session), ifMatch: '*' }
    await this.#byConsistency(
      () => ifConditionHolds(this.#bucket.put(this.#prefix + id, { session, logins: 0, changes: 0 }, options)),
      () => this.replace(id, generationOf(id, session), session),
    )
  }

  /** Replaces a session of this generation. Returns false if there is none. */
  async replace(id: string, generation: string, data: object): Promise<boolean> {
    const session = snapshotOf(data)
    const newLogins = generationOf(id, session) === generation ? 0 : 1
    let isReplaced = false
    const merge = (records: readonly SessionRecord[]): SessionRecord | undefined => {
      const old = liveRecordOf(records)
      isReplaced = old !== undefined && generationOf(id, old.session) === generation
      return isReplaced ? { session, logins: old!.logins + newLogins, changes: old!.changes + 1 } : undefined
    }
    await this.#bucket.merge(this.#prefix + id, merge, { ttlMs: this.#ttlOf(session) })
    return isReplaced
  }

  async touch(id: string, session: SessionData): Promise<void> {
    const ttlMs = this.#ttlOf(session)
    await this.#byConsistency(
      () => this.#bucket.touch(this.#prefix + id, ttlMs),
      () => this.#bucket.merge(this.#prefix + id, liveRecordOf, { ttlMs }),
    )
  }

  async destroy(id: string): Promise<void> {
    const key = this.#prefix + id
    await this.#byConsistency(
      // The condition is only there to detect an available bucket, which refuses conditions.
      () => ifConditionHolds(this.#bucket.delete(key, { ifMatch: '*' })),
      async () => {
        const session = (await this.get(id)) ?? {}
        // The record must outlive a sibling that another site extends for up to a day.
        const ttlMs = clampTtl(Math.max(this.#ttlOf(session), session.cookie?.originalMaxAge ?? 0) + dayMs)
        await this.#bucket.merge(key, (): SessionRecord => ({ session: null, logins: 0, changes: 0 }), { ttlMs })
      },
    )
  }

  async all(): Promise<Record<string, SessionData>> {
    const all: Record<string, SessionData> = Object.create(null)
    for await (const { key, values } of this.#bucket.list({ prefix: this.#prefix })) {
      const record = liveRecordOf(recordsOf(values))
      if (record !== undefined) all[key.slice(this.#prefix.length)] = record.session
    }
    return all
  }

  async clear(): Promise<void> {
    const ids = Object.keys(await this.all())
    while (ids.length > 0) await Promise.all(ids.splice(-100).map((id) => this.destroy(id)))
  }

  #ttlOf({ cookie }: SessionData): number {
    return clampTtl(cookie?.expires ? new Date(cookie.expires).getTime() - Date.now() : this.#ttlMs)
  }

  /**
   * Runs the function that fits the bucket's consistency. Assumes a strong bucket until a call
   * fails with NEEDS_STRONG_BUCKET.
   */
  async #byConsistency(strong: () => Promise<unknown>, available: () => Promise<unknown>): Promise<unknown> {
    try {
      if (!this.#isAvailable) return await strong()
    } catch (error) {
      if (!hasCode(error, 'NEEDS_STRONG_BUCKET')) throw error
      this.#isAvailable = true
    }
    return await available()
  }
}

// biome-ignore lint/suspicious/noExplicitAny: applications declare the type of their sessions
type Callback = (error: any, result?: any) => void

const warn: Callback = (error) => error && process.emitWarning(error)

function settle(work: Promise<unknown>, callback = warn): void {
  work.then(
    (result) => callback(null, result),
    (error) => callback(serverErrorOf(error)),
  )
}

/** The methods that express-session leaves optional. */
export interface ExpressSessionMethods {
  touch(id: string, session: object, callback?: Callback): void
  all(callback: Callback): void
  length(callback: Callback): void
  clear(callback?: Callback): void
}

/** Returns a store for express-session. Pass that module: a store must extend its class. */
export function expressSessionStore<Base extends object>(
  store: Store,
  expressSession: { readonly Store: abstract new () => Base },
  options: SessionOptions = {},
): Base & ExpressSessionMethods {
  const sessions = new Sessions(store, options)
  /** The session objects that were in the store. Saving them must not create the key again. */
  const stored = new WeakSet<object>()
  const Parent = expressSession.Store as new () => unknown as new () => {
    createSession(request: object, data: object): object
  }

  class SunwiseSessionStore extends Parent implements ExpressSessionMethods {
    override createSession(request: object, data: object): object {
      const session = super.createSession(request, data)
      stored.add(session)
      return session
    }
    get(id: string, callback: Callback): void {
      settle(sessions.get(id), callback)
    }
    set(id: string, session: object, callback?: Callback): void {
      // Applications also copy a session object to another id, which creates a new session.
      const isKnown = stored.has(session) && (session as { id?: string }).id === id
      const write = isKnown ? sessions.save(id, session) : sessions.create(id, session)
      settle(
        write.then(() => void stored.add(session)),
        callback,
      )
    }
    touch(id: string, session: object, callback?: Callback): void {
      settle(sessions.touch(id, session), callback)
    }
    destroy(id: string, callback?: Callback): void {
      settle(sessions.destroy(id), callback)
    }
    all(callback: Callback): void {
      settle(sessions.all(), callback)
    }
    length(callback: Callback): void {
      settle(
        sessions.all().then((all) => Object.keys(all).length),
        callback,
      )
    }
    clear(callback?: Callback): void {
      settle(sessions.clear(), callback)
    }
  }
  return new SunwiseSessionStore() as unknown as Base & ExpressSessionMethods
}

/** Returns a store for @fastify/session. */
export function fastifySessionStore(store: Store, options: SessionOptions = {}) {
  const sessions = new Sessions(store, options)
  return {
    get: (id: string, callback: Callback) => settle(sessions.get(id), callback),
    set: (id: string, session: object, callback: Callback) => settle(sessions.create(id, session), callback),
    compareAndSet: (id: string, generation: string, session: object, callback: Callback) =>
      settle(sessions.replace(id, generation, session), (error, isReplaced) => {
        if (error || isReplaced) return callback(error)
        callback(
          Object.assign(new Error('The session was destroyed or regenerated, or has expired'), { code: 'ENOENT' }),
        )
      }),
    destroy: (id: string, callback: Callback) => settle(sessions.destroy(id), callback),
  }
}
