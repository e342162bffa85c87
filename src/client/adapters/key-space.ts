/**
 * What the adapters share: where they keep their keys, and how they pass on time limits.
 *
 * Other packages allow any string as a key, so the stored key is the prefix and an escaped form:
 *
 *     {  }  ~                 ~(  ~)  ~-     braces would be a tag, which selects one partition
 *     an unpaired surrogate   ~d800          it has no UTF-8 form
 *     a key that is too long  HEAD~#HASH     its first characters, escaped, and its SHA-256
 *
 * Different keys have different stored keys. A hash cannot be reversed, so an adapter that lists
 * its keys also keeps a hashed key in the value (items.ts, session.ts).
 */
import { createHash } from 'node:crypto'
import { SunwiseError } from '../../base/errors.ts'
import { OptionValidator } from '../../base/option-validator.ts'
import { Limits } from '../../config.ts'
import { type InternalBucketOptions, ownQueues } from '../api/back-pressure/own-queues.ts'
import type { Bucket, CallOptions, Store } from '../api/store.ts'

/** The options that all adapters share. */
export type AdapterOptions = {
  /** The name of the bucket. Default: `strong` for sessions, limits and locks, else `default`. */
  readonly bucket?: string
  /** The start of every key, of 1 to 512 bytes. Default: the name of the adapter and a colon, such as `session:`. */
  readonly prefix?: string
  /** Time limit of each request to the store, in milliseconds. Default: that of the store. */
  readonly timeoutMs?: number | undefined
}

/** Leaves space for the head and the hash of a long key. */
const prefixBytesMax = 512
/** A tenant whose setting is missing must not share the default keys with others, and clear theirs. */
const guards = { bucket: 'leave it out for the default', prefix: 'leave it out for the default' }
const hashMark = '~#'
const escapes: Readonly<Record<string, string>> = { '{': '(', '}': ')', '~': '-' }
const unescapes: Readonly<Record<string, string>> = { '(': '{', ')': '}', '-': '~' }

const escapeKey = (key: string): string =>
  key.replace(/[{}~\p{Surrogate}]/gu, (found) => `~${escapes[found] ?? found.charCodeAt(0).toString(16)}`)

const unescapeKey = (text: string): string =>
  text.replace(/~([()-]|d[\da-f]{3})/g, (_, code) => unescapes[code] ?? String.fromCharCode(Number.parseInt(code, 16)))

/** Returns the characters that a hashed key keeps, so that a list by prefix finds it. */
const headOf = (key: string): string => /^.{0,256}/su.exec(key)![0]

/** The keys of one adapter. */
export class KeySpace {
  readonly bucket: Bucket
  readonly prefix: string
  /** The options for every request. */
  readonly limits: CallOptions

  constructor(bucket: Bucket, prefix: string, limits: CallOptions) {
    this.bucket = bucket
    this.prefix = prefix
    this.limits = limits
  }

  /** Deletes the keys with a stored prefix. Unlike in `Bucket.clear`, each step has the whole time limit. */
  async clear(prefix: string): Promise<void> {
    const { bucket, limits } = this
    const deletes: { op: 'delete'; key: Uint8Array }[] = []
    const flush = (): Promise<unknown> => bucket.batch(deletes.splice(0), limits)
    for await (const { keyBytes } of bucket.list({ ...limits, prefix, values: false })) {
      if (deletes.push({ op: 'delete', key: keyBytes }) === Limits.batchOperationsMax) await flush()
    }
    if (deletes.length > 0) await flush()
  }

  /** Returns the key in the store for a key of the application. */
  storedKey(key: string): string {
    // The key generators of rate limiters also return numbers and undefined.
    const text = String(key)
    const whole = this.prefix + escapeKey(text)
    if (Buffer.byteLength(whole) <= Limits.keyBytesMax) return whole
    return this.storedPrefix(text) + hashMark + createHash('sha256').update(text, 'utf16le').digest('base64url')
  }

  /** Reverses `storedKey`. Returns undefined for a hashed key. */
  applicationKey(storedKey: string): string | undefined {
    return this.isHashed(storedKey) ? undefined : unescapeKey(storedKey.slice(this.prefix.length))
  }

  isHashed(storedKey: string): boolean {
    return storedKey.includes(hashMark, this.prefix.length)
  }

  /**
   * Returns a prefix of the stored keys of all keys that begin with `start`. It matches other keys
   * too, unless `isExactPrefix(start)`.
   */
  storedPrefix(start: string): string {
    return this.prefix + escapeKey(headOf(start))
  }

  isExactPrefix(start: string): boolean {
    return headOf(start) === start
  }

  /** Returns a space for further records about the same keys. No key of this space is in it. */
  companion(name: 'next'): KeySpace {
    return new KeySpace(this.bucket, `${this.prefix}~${name}:`, this.limits)
  }
}

/**
 * Returns the key space of an adapter. `others` lists the adapter's own additional options. An
 * adapter whose calls are urgent names its own `queues` (client/api/back-pressure/own-queues.ts).
 *
 * @throws BAD_CONFIG if `store` is not a store, or an option is unknown or invalid
 */
export function keySpaceOf(
  store: Store,
  options: AdapterOptions,
  defaults: { readonly bucket: string; readonly prefix: string; readonly queues?: string },
  others: Readonly<Record<string, true>> = {},
): KeySpace {
  if (typeof (store as Partial<Store> | undefined)?.bucket !== 'function') {
    const advice = "pass the result of connect() or of await open(), and name a bucket with the option 'bucket'"
    throw new SunwiseError('BAD_CONFIG', `The first argument is not a store; ${advice}`)
  }
  const known = { bucket: true, prefix: true, timeoutMs: true, ...others } as const
  new OptionValidator<AdapterOptions>(known, { ttl: 'ttlMs', timeout: 'timeoutMs' }, 'BAD_CONFIG', guards).check(
    options,
  )
  const { bucket = defaults.bucket, prefix = defaults.prefix, timeoutMs } = options
  if (typeof prefix !== 'string' || Buffer.byteLength(prefix) > prefixBytesMax) {
    throw new SunwiseError('BAD_CONFIG', `The option 'prefix' is not a string of 1 to ${prefixBytesMax} bytes`)
  }
  if (timeoutMs !== undefined && !(timeoutMs > 0 && timeoutMs <= Limits.timeoutMsMax)) {
    const expected = `expected a positive number up to ${Limits.timeoutMsMax}`
    throw new SunwiseError('BAD_CONFIG', `The option 'timeoutMs' is ${timeoutMs}; ${expected}`)
  }
  return new KeySpace(bucketOf(store, bucket, defaults.queues), prefix, timeoutMs === undefined ? {} : { timeoutMs })
}

/** Returns a bucket whose calls wait in `queues`, or else with those of the application. */
export function bucketOf(store: Store, name: string, queues: string | undefined): Bucket {
  const options: InternalBucketOptions = { [ownQueues]: queues }
  return store.bucket(name, options)
}

/** Limits a time to live to the range that a store accepts. Other packages may pass any number. */
export function clampTtl(ttlMs: number): number {
  return ttlMs > Limits.ttlMsMax ? Number.POSITIVE_INFINITY : Math.max(1, Math.ceil(ttlMs))
}

/** Returns undefined if the condition of the write does not hold. */
export async function ifConditionHolds<Result>(write: Promise<Result>): Promise<Result | undefined> {
  try {
    return await write
  } catch (error) {
    // Unlike `instanceof`, this works if a bundler has loaded the package twice.
    if ((error as Partial<SunwiseError> | undefined)?.code === 'PRECONDITION_FAILED') return undefined
    throw error
  }
}

/**
 * Returns the error to pass to a web framework. Frameworks respond with the `status` of an error,
 * and the store's 401 or 404 must not look like the application's.
 */
export function serverErrorOf(cause: unknown): Error {
  const { message, retryable } = cause as Partial<SunwiseError>
  return Object.assign(new Error(`Sunwise failed: ${message}`, { cause }), { status: retryable ? 503 : 500 })
}
