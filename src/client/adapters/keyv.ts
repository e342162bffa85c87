/**
 * A storage adapter for keyv 5 and 6.
 *
 * ```ts
 * const keyv = new Keyv({ store: keyvAdapter(store), namespace: 'users' })
 * ```
 *
 * @module sunwise/keyv
 */
import { EventEmitter } from 'node:events'
import type { Store, Value } from '../api/store.ts'
import { Items, type NewItem, type StoredItem } from './items.ts'
import { type AdapterOptions, keySpaceOf } from './key-space.ts'

export type { AdapterOptions }

// biome-ignore lint/suspicious/noExplicitAny: the two versions of keyv declare different results
type KeyvResult = any

/** Returns an adapter for one Keyv instance. `keyv.disconnect()` leaves the store open. */
export function keyvAdapter(store: Store, options: AdapterOptions = {}): KeyvAdapter {
  return new KeyvAdapter(new Items(keySpaceOf(store, options, { bucket: 'default', prefix: 'keyv:' })))
}

/** Implements the interface of keyv 5, which keyv 6 accepts too. */
class KeyvAdapter extends EventEmitter {
  /** Keyv 5 offers `iterator()` only for the dialects that it knows, and treats them all alike. */
  readonly opts = { dialect: 'etcd' }
  /** Keyv assigns this field when it is given the adapter. */
  namespace: string | undefined
  readonly #items: Items
  #isKeyv6 = false

  constructor(items: Items) {
    super()
    this.#items = items
  }

  /** Only keyv 6 reads this. It expects one result for each key from `deleteMany`. */
  get capabilities(): KeyvResult {
    this.#isKeyv6 = true
    return undefined
  }

  async get(key: string): Promise<KeyvResult> {
    return dataOf(await this.#items.get(this.#keyOf(key)))
  }

  async getMany(keys: string[]): Promise<KeyvResult[]> {
    return (await this.#items.getMany(keys.map((key) => this.#keyOf(key)))).map(dataOf)
  }

  async has(key: string): Promise<boolean> {
    return await this.#items.has(this.#keyOf(key))
  }

  async hasMany(keys: string[]): Promise<boolean[]> {
    return (await this.getMany(keys)).map((data) => data !== undefined)
  }

  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    await this.#items.set(this.#itemOf(key, value, ttl))
    return true
  }

  async setMany(entries: { key: string; value: unknown; ttl?: number }[]): Promise<KeyvResult> {
    await this.#items.setMany(entries.map(({ key, value, ttl }) => this.#itemOf(key, value, ttl)))
    return entries.map(() => true)
  }

  async delete(key: string): Promise<boolean> {
    return await this.#items.delete(this.#keyOf(key))
  }

  async deleteMany(keys: string[]): Promise<KeyvResult> {
    const existed = await this.#items.deleteMany(keys.map((key) => this.#keyOf(key)))
    return this.#isKeyv6 ? existed : existed.every(Boolean)
  }

  async clear(): Promise<void> {
    await this.#items.clear(this.#keyOf(''))
  }

  async *iterator(): AsyncGenerator<[string, KeyvResult], void> {
    const start = this.#keyOf('')
    for await (const item of this.#items.list(start)) yield [item.key.slice(start.length), dataOf(item)]
  }

  /**
   * Returns the key with its namespace. The namespace is escaped, so that clearing the namespace
   * `a` does not delete the keys of `a:b`.
   */
  #keyOf(key: string): string {
    return `${encodeURIComponent(this.namespace ?? '')}:${key}`
  }

  #itemOf(key: string, value: unknown, ttl: number | undefined): NewItem {
    return { key: this.#keyOf(key), value: value as Value, ttlMs: typeof ttl === 'number' ? ttl : undefined }
  }
}

export type { KeyvAdapter }

/** Keyv stores text, or an object if its serialization is turned off. */
function dataOf(item: StoredItem | undefined): unknown {
  return item?.isJson ? JSON.parse(item.bytes.toString()) : item?.bytes.toString()
}
