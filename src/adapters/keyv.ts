/**
 * A storage adapter for keyv 5 and 6.
 *
 * ```ts
 * const keyv = new Keyv({ store: keyvAdapter(store), namespace: 'users' })
 * ```
 */
import { EventEmitter } from 'node:events'
import type { Bucket, ListedEntry, Store, Value } from '../api/store.ts'
import { type AdapterOptions, clampTtl, type KeySpace, keySpaceOf, runBatch } from './key-space.ts'

// biome-ignore lint/suspicious/noExplicitAny: the two versions of keyv declare different results
type KeyvResult = any

/** Returns an adapter for one Keyv instance. `keyv.disconnect()` leaves the store open. */
export function keyvAdapter(store: Store, options: AdapterOptions = {}): KeyvAdapter {
  return new KeyvAdapter(keySpaceOf(store, options, { bucket: 'default', prefix: 'keyv:' }))
}

/** Implements the interface of keyv 5, which keyv 6 accepts too. */
class KeyvAdapter extends EventEmitter {
  /** Keyv 5 offers `iterator()` only for the dialects that it knows, and treats them all alike. */
  readonly opts = { dialect: 'etcd' }
  /** Keyv assigns this field when it is given the adapter. */
  namespace: string | undefined
  readonly #bucket: Bucket
  readonly #prefix: string
  #isKeyv6 = false

  constructor({ bucket, prefix }: KeySpace) {
    super()
    this.#bucket = bucket
    this.#prefix = prefix
  }

  /** Only keyv 6 reads this. It expects one result for each key from `deleteMany`. */
  get capabilities(): KeyvResult {
    this.#isKeyv6 = true
    return undefined
  }

  async get(key: string): Promise<KeyvResult> {
    return dataOf(await this.#bucket.get(this.#keyOf(key)))
  }

  async getMany(keys: string[]): Promise<KeyvResult[]> {
    return (await this.#bucket.getMany(keys.map((key) => this.#keyOf(key)))).map(dataOf)
  }

  async has(key: string): Promise<boolean> {
    return await this.#bucket.has(this.#keyOf(key))
  }

  async hasMany(keys: string[]): Promise<boolean[]> {
    return (await this.getMany(keys)).map((data) => data !== undefined)
  }

  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    await this.#bucket.put(this.#keyOf(key), value as Value, expiryOf(ttl))
    return true
  }

  async setMany(entries: { key: string; value: unknown; ttl?: number }[]): Promise<KeyvResult> {
    const puts = entries.map(
      ({ key, value, ttl }) => ({ op: 'put', key: this.#keyOf(key), value: value as Value, ...expiryOf(ttl) }) as const,
    )
    return (await runBatch(this.#bucket, puts)).map(() => true)
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#bucket.delete(this.#keyOf(key))).existed
  }

  async deleteMany(keys: string[]): Promise<KeyvResult> {
    const deletes = keys.map((key) => ({ op: 'delete', key: this.#keyOf(key) }) as const)
    const existed = (await runBatch(this.#bucket, deletes)).map(({ written }) => written!.existed === true)
    return this.#isKeyv6 ? existed : existed.every(Boolean)
  }

  async clear(): Promise<void> {
    await this.#bucket.clear({ prefix: this.#keyOf('') })
  }

  async *iterator(): AsyncGenerator<[string, KeyvResult], void> {
    const prefix = this.#keyOf('')
    for await (const entry of this.#bucket.list({ prefix })) yield [entry.key.slice(prefix.length), dataOf(entry)]
  }

  /**
   * Returns the key in the store. The namespace is escaped, so that clearing the namespace `a` does
   * not delete the keys of `a:b`.
   */
  #keyOf(key: string): string {
    return `${this.#prefix}${encodeURIComponent(this.namespace ?? '')}:${key}`
  }
}

export type { KeyvAdapter }

const expiryOf = (ttl: number | undefined) => (typeof ttl === 'number' ? { ttlMs: clampTtl(ttl) } : {})

/**
 * Returns the first sibling, which is enough for a cache. Keyv stores text, or an object if its
 * serialization is turned off.
 */
function dataOf(entry: ListedEntry | undefined): unknown {
  const stored = entry?.values[0]
  return stored?.contentType === 'application/json' ? stored.json() : stored?.text()
}
