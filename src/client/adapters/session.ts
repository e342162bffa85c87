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
 * without a session, which wins over all its siblings. In a merging bucket a session is a map, and
 * a logout sets a field that no write removes.
 *
 * @module sunwise/session
 */

import { SunwiseError } from '../../base/errors.ts'
import type { Bucket, ListedEntry, Store, StoredValue } from '../api/store.ts'
import {
  type AdapterOptions,
  clampTtl,
  ifConditionHolds,
  type KeySpace,
  keySpaceOf,
  serverErrorOf,
} from './key-space.ts'

/** The options of both session stores. @interface */
export type SessionOptions = AdapterOptions & {
  /** How long an unused session lives if its cookie has no expiry. Default: one day. */
  readonly ttlMs?: number | undefined
}

const dayMs = 86_400_000

type SessionData = {
  readonly cookie?: { readonly expires?: Date | string | null; readonly originalMaxAge?: number | null }
  readonly __fastifySessionMetadata?: { readonly generation?: string }
  /** The id of a session whose key is hashed, for `all`. Applications never see this field. */
  readonly __sunwiseId?: string
}

/** The counters order siblings: a new login wins over a change, and a change over a touch. */
type SessionRecord = { readonly session: SessionData | null; readonly logins: number; readonly changes: number }

/** Returns the winning sibling, or undefined if the session is absent or destroyed. */
function liveRecordOf(records: readonly SessionRecord[]): (SessionRecord & { session: SessionData }) | undefined {
  if (records.some(({ session }) => session === null)) return undefined
  return records.toSorted((a, b) => b.logins - a.logins || b.changes - a.changes)[0] as ReturnType<typeof liveRecordOf>
}

/**
 * The fields of a session in a merging bucket. Each login has its own field, so that a concurrent
 * change of an earlier login cannot replace it. An extension of its cookie goes into a second
 * field.
 */
const logoutField = 'logout'
const loginPrefix = 'login:'
const expiryPrefix = 'expires:'
const mapContentType = 'application/vnd.sunwise.hash+json'
const fieldOf = ({ session, logins }: SessionRecord): string => (session === null ? logoutField : loginPrefix + logins)

const logoutRecord: SessionRecord = { session: null, logins: 0, changes: 0 }

const expiryMsOf = ({ cookie }: SessionData): number => new Date(cookie?.expires ?? 0).getTime()

function recordsOfMap(fields: Record<string, string>): SessionRecord[] {
  return Object.entries(fields).flatMap(([field, json]) => {
    if (field === logoutField) return logoutRecord
    if (!field.startsWith(loginPrefix)) return []
    const session = JSON.parse(json)
    const logins = Number(field.slice(loginPrefix.length))
    const extendedMs = Number(fields[expiryPrefix + logins])
    if (session.cookie?.expires && extendedMs > expiryMsOf(session))
      session.cookie.expires = new Date(extendedMs).toISOString()
    return { session, logins, changes: 0 }
  })
}

/**
 * Whether a save at most extends the cookie, as @fastify/session does at each request. Such a save
 * must not replace a change that another site has made meanwhile.
 */
function onlyExtends(old: SessionData, session: SessionData): boolean {
  const textOf = ({ cookie, ...data }: SessionData): string =>
    JSON.stringify([data, { ...cookie, expires: Boolean(cookie?.expires), originalExpires: undefined }])
  return expiryMsOf(session) >= expiryMsOf(old) && textOf(session) === textOf(old)
}

/** Returns a record for each sibling, or for each field of a map. */
const recordsOf = (values: readonly StoredValue[] = []): SessionRecord[] =>
  values.flatMap((value) =>
    value.contentType === mapContentType
      ? recordsOfMap(value.json<Record<string, string>>())
      : value.json<SessionRecord>(),
  )

const isUnmodified = (data: { isModified?: unknown }): boolean =>
  typeof data.isModified === 'function' && !data.isModified()

const withoutId = ({ __sunwiseId, ...session }: SessionData): SessionData => session

const generationOf = (id: string, session: SessionData): string => session.__fastifySessionMetadata?.generation ?? id

/** Returns the record that follows `old` when the application stores `session`. */
function successorOf(id: string, old: SessionRecord & { session: SessionData }, session: SessionData): SessionRecord {
  const newLogins = generationOf(id, session) === generationOf(id, old.session) ? 0 : 1
  return { session, logins: old.logins + newLogins, changes: old.changes + (onlyExtends(old.session, session) ? 0 : 1) }
}

/**
 * Returns a session whose cookie has the expiry of its key, which a touch extends without writing
 * the session. A difference below a second is only the latency of the write.
 */
function withExpiry(session: SessionData, expiresAtMs: number | undefined): SessionData {
  if (!session.cookie?.expires || expiresAtMs === undefined) return session
  const storedMs = expiryMsOf(session)
  if (storedMs > Date.now() && Math.abs(expiresAtMs - storedMs) < 1_000) return session
  return { ...session, cookie: { ...session.cookie, expires: new Date(expiresAtMs).toISOString() } }
}

/**
 * Returns the data of a request's session, with a cookie that lasts for its `originalMaxAge` from
 * now. express-session renews the date once, with the response's headers, so it is outdated in an
 * earlier save, and at the end of a long response. Other objects keep their date.
 */
function renewed(id: string, session: object): object {
  if ((session as { id?: string }).id !== id) return session
  const { cookie } = session as SessionData
  if (!cookie?.expires || typeof cookie.originalMaxAge !== 'number') return session
  const expires = new Date(Date.now() + cookie.originalMaxAge)
  return { ...session, cookie: { ...JSON.parse(JSON.stringify(cookie)), expires } }
}

type BucketKind = 'strong' | 'available' | 'merging'

/** Every role may list the buckets that it has access to. @throws BUCKET_NOT_FOUND */
async function kindOf(store: Store, name: string): Promise<BucketKind> {
  const bucket = (await store.buckets()).find((each) => each.name === name)
  if (bucket !== undefined) return bucket.conflict === 'merge' ? 'merging' : bucket.consistency
  const message = `Cannot store sessions: there is no bucket "${name}" for this user. Create it, or grant access to it`
  throw new SunwiseError('BUCKET_NOT_FOUND', message)
}

/** Rejects with TIMEOUT if `work` takes longer than `timeoutMs`. The list of buckets has no such option. */
function withinLimit<Result>(work: Promise<Result>, timeoutMs: number | undefined): Promise<Result> {
  if (timeoutMs === undefined) return work
  return new Promise((resolve, reject) => {
    const message = `The store did not list its buckets within ${timeoutMs} ms; try again, or raise timeoutMs`
    const timer = setTimeout(() => reject(new SunwiseError('TIMEOUT', message, { outcome: 'none' })), timeoutMs)
    work.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}

class Sessions {
  readonly #store: Store
  readonly #bucket: Bucket
  readonly #keys: KeySpace
  readonly #ttlMs: number
  /** Whether the package calls `touch`, so that the date in a stored cookie can be outdated. */
  readonly #isTouched: boolean
  #knownKind: Promise<BucketKind> | undefined

  constructor(store: Store, options: SessionOptions, { isTouched }: { readonly isTouched: boolean }) {
    this.#keys = keySpaceOf(
      store,
      options,
      { bucket: 'strong', prefix: 'session:', queues: 'sessions' },
      { ttlMs: true },
    )
    this.#store = store
    this.#bucket = this.#keys.bucket
    this.#ttlMs = options.ttlMs ?? dayMs
    this.#isTouched = isTouched
    if (!(this.#ttlMs > 0)) {
      const expected = 'expected a positive number of milliseconds'
      throw new SunwiseError('BAD_TTL', `The option 'ttlMs' is ${this.#ttlMs}; ${expected}`)
    }
  }

  async get(id: string): Promise<SessionData | null> {
    const session = this.#sessionOf(await this.#bucket.get(this.#keys.storedKey(id), this.#keys.limits))
    return session === undefined ? null : withoutId(session)
  }

  async create(id: string, data: object): Promise<void> {
    const session = this.#snapshotOf(id, data)
    const first = { session, logins: 0, changes: 0 }
    const ttlMs = this.#ttlOf(session)
    if ((await this.#kind()) !== 'merging') {
      return void (await this.#bucket.put(this.#keys.storedKey(id), first, { ...this.#keys.limits, ttlMs }))
    }
    await this.#change(id, ttlMs, (records) => {
      if (records.length === 0) return first
      const old = liveRecordOf(records)
      return old && successorOf(id, old, session)
    })
  }

  /** Replaces a session, unless it has ended. */
  async save(id: string, data: object): Promise<void> {
    const session = this.#snapshotOf(id, data)
    if ((await this.#kind()) !== 'strong') return void (await this.replace(id, generationOf(id, session), session))
    const options = { ...this.#keys.limits, ttlMs: this.#ttlOf(session), ifMatch: '*' }
    await ifConditionHolds(this.#bucket.put(this.#keys.storedKey(id), { session, logins: 0, changes: 0 }, options))
  }

  /** Replaces a session of this generation. Returns false if there is none. */
  async replace(id: string, generation: string, data: object): Promise<boolean> {
    const session = this.#snapshotOf(id, data)
    // @fastify/session also saves after a request that has only read. Its copy may be outdated by then.
    const hasOnlyRead = generationOf(id, session) === generation && isUnmodified(data)
    let isReplaced = false
    await this.#change(id, this.#ttlOf(session), (records) => {
      const old = liveRecordOf(records)
      isReplaced = old !== undefined && generationOf(id, old.session) === generation
      if (!isReplaced) return undefined
      return successorOf(id, old!, hasOnlyRead ? { ...old!.session, cookie: session.cookie! } : session)
    })
    return isReplaced
  }

  async touch(id: string, session: SessionData): Promise<void> {
    const ttlMs = this.#ttlOf(session)
    const kind = await this.#kind()
    if (kind === 'available') await this.#change(id, ttlMs, liveRecordOf)
    // A touch must not shorten the life of a logout.
    else if (kind === 'strong' || (await this.get(id)) !== null) {
      await this.#bucket.touch(this.#keys.storedKey(id), ttlMs, this.#keys.limits)
    }
  }

  async destroy(id: string): Promise<void> {
    if ((await this.#kind()) === 'strong') {
      return void (await this.#bucket.delete(this.#keys.storedKey(id), this.#keys.limits))
    }
    const session = (await this.get(id)) ?? {}
    // The logout must outlive a session that another site extends for up to a day.
    const ttlMs = clampTtl(Math.max(this.#ttlOf(session), session.cookie?.originalMaxAge ?? 0) + dayMs)
    await this.#change(id, ttlMs, () => logoutRecord)
  }

  async all(): Promise<Record<string, SessionData>> {
    const all: Record<string, SessionData> = Object.create(null)
    for await (const entry of this.#bucket.list({ ...this.#keys.limits, prefix: this.#keys.prefix })) {
      const session = this.#sessionOf(entry)
      if (session !== undefined) all[this.#keys.applicationKey(entry.key) ?? session.__sunwiseId!] = withoutId(session)
    }
    return all
  }

  async clear(): Promise<void> {
    const ids = Object.keys(await this.all())
    while (ids.length > 0) await Promise.all(ids.splice(-100).map((id) => this.destroy(id)))
  }

  #sessionOf(entry: ListedEntry | undefined): SessionData | undefined {
    const session = liveRecordOf(recordsOf(entry?.values))?.session
    return session && this.#isTouched ? withExpiry(session, entry!.expiresAtMs) : session
  }

  /** Copies a session as other stores do. The request may change it while it is written. */
  #snapshotOf(id: string, data: object): SessionData {
    const session: SessionData = JSON.parse(JSON.stringify(data))
    return this.#keys.isHashed(this.#keys.storedKey(id)) ? { ...session, __sunwiseId: id } : session
  }

  #ttlOf({ cookie }: SessionData): number {
    return clampTtl(cookie?.expires ? new Date(cookie.expires).getTime() - Date.now() : this.#ttlMs)
  }

  async #read(id: string): Promise<SessionRecord[]> {
    return recordsOf((await this.#bucket.get(this.#keys.storedKey(id), this.#keys.limits))?.values)
  }

  /** Replaces the records of a session with the result of `next`, unless that is undefined. */
  async #change(
    id: string,
    ttlMs: number,
    next: (records: readonly SessionRecord[]) => SessionRecord | undefined,
  ): Promise<void> {
    const key = this.#keys.storedKey(id)
    const options = { ...this.#keys.limits, ttlMs }
    if ((await this.#kind()) !== 'merging') return void (await this.#bucket.resolve(key, next, options))
    const records = await this.#read(id)
    const record = next(records)
    if (record === undefined) return
    const { session, logins } = record
    const old = liveRecordOf(records)
    if (old !== undefined && session !== null && onlyExtends(old.session, session))
      return void (await this.#bucket.edit(
        key,
        { set: { [expiryPrefix + logins]: `${expiryMsOf(session)}` } },
        options,
      ))
    // A put would also remove a logout that has arrived since the read.
    const field = fieldOf(record)
    const remove = new Set(records.flatMap((each) => [fieldOf(each), expiryPrefix + each.logins]))
    remove.delete(field)
    await this.#bucket.edit(key, { set: { [field]: JSON.stringify(session) }, remove: [...remove] }, options)
  }

  /** Asks the store once, and again after a failure. */
  #kind(): Promise<BucketKind> {
    const { timeoutMs } = this.#keys.limits
    this.#knownKind ??= withinLimit(kindOf(this.#store, this.#bucket.name), timeoutMs).catch((error: unknown) => {
      this.#knownKind = undefined
      throw error
    })
    return this.#knownKind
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
  const sessions = new Sessions(store, options, { isTouched: true })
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
      const data = renewed(id, session)
      const write = isKnown ? sessions.save(id, data) : sessions.create(id, data)
      settle(
        write.then(() => void stored.add(session)),
        callback,
      )
    }
    touch(id: string, session: object, callback?: Callback): void {
      settle(sessions.touch(id, renewed(id, session)), callback)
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
  const sessions = new Sessions(store, options, { isTouched: false })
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
