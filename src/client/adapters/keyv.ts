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
import { Namespace } from './keyv-namespace.ts'

export type { AdapterOptions }

// biome-ignore lint/suspicious/noExplicitAny: the two versions of keyv declare different results
type KeyvResult = any

/** Returns an adapter for one Keyv instance. `keyv.disconnect()` leaves the store open. */
export function keyvAdapter(store: Store, options: AdapterOptions = {}): KeyvAdapter {
  return new KeyvAdapter(new Items(keySpaceOf(store, options, { bucket: 'default', prefix: 'keyv:' })))
}

/** Implements the interface of keyv 5, which keyv 6 accepts too. */
class KeyvAdapter extends EventEmitter {
  readonly #items: Items
  readonly #opts = { dialect: 'etcd' }
  readonly #namespace = new Namespace()

  constructor(items: Items) {
    super()
    this.#items = items
  }

  /** Keyv assigns this when it is given the adapter, and when its own namespace is changed. */
  get namespace(): string | undefined {
    return this.#namespace.name
  }

  set namespace(name: string | undefined) {
    this.#namespace.assign(name)
  }

  /** Keyv 5 offers `iterator()` only for the dialects that it knows, and treats them all alike. */
  get opts(): { dialect: string } {
    this.#namespace.addKeyv5()
    return this.#opts
  }

  /** Only keyv 6 reads this. It expects one result for each key from `deleteMany`. */
  get capabilities(): KeyvResult {
    this.#namespace.addKeyv6()
    return undefined
  }

  async get(key: string): Promise<KeyvResult> {
    try {
      return dataOf(await this.#items.get(this.#keyOf(key)))
    } catch (error) {
      // Keyv 5 turns this failure into a miss, and reports only the errors that its adapter emits.
      if (!this.#namespace.hasKeyv6 && this.listenerCount('error') > 0) this.emit('error', error)
      throw error
    }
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
    return this.#namespace.hasKeyv6 ? existed : existed.every(Boolean)
  }

  async clear(): Promise<void> {
    await this.#items.clear(startOf(this.#namespace.ofClear()))
  }

  async *iterator(): AsyncGenerator<[string, KeyvResult], void> {
    const start = startOf(this.#namespace.ofIterator())
    for await (const item of this.#items.list(start)) yield [item.key.slice(start.length), dataOf(item)]
  }

  #keyOf(key: string): string {
    return startOf(this.#namespace.ofKey(key)) + key
  }

  #itemOf(key: string, value: unknown, ttl: number | undefined): NewItem {
    return { key: this.#keyOf(key), value: value as Value, ttlMs: typeof ttl === 'number' ? ttl : undefined }
  }
}

export type { KeyvAdapter }

/** Escapes the namespace, so that clearing the namespace `a` does not delete the keys of `a:b`. */
const startOf = (namespace: string | undefined): string => `${encodeURIComponent(namespace ?? '')}:`

/** Keyv stores text, or an object if its serialization is turned off. */
function dataOf(item: StoredItem | undefined): unknown {
  return item?.isJson ? JSON.parse(item.bytes.toString()) : item?.bytes.toString()
}
