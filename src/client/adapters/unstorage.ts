/**
 * A driver for unstorage.
 *
 * ```ts
 * const storage = createStorage({ driver: unstorageDriver(store) })
 * ```
 *
 * @module sunwise/unstorage
 */
import type { Store, Value } from '../api/store.ts'
import { Items, type NewItem, type StoredItem } from './items.ts'
import { type AdapterOptions, bucketOf, keySpaceOf } from './key-space.ts'

export type { AdapterOptions }

/** `ttl` is in seconds. */
type ItemOptions = { readonly ttl?: number | undefined }

/** Returns a driver. `storage.dispose()` stops its watch, and leaves the store open. */
export function unstorageDriver(store: Store, options: AdapterOptions = {}) {
  const keys = keySpaceOf(store, options, { bucket: 'default', prefix: 'unstorage:' })
  const items = new Items(keys)
  let disposal = new AbortController()
  const setItem = (key: string, value: Value, options?: ItemOptions) => items.set(newItemOf(key, value, options))
  return {
    name: 'sunwise',
    flags: { ttl: true },
    options,
    getInstance: () => keys.bucket,
    hasItem: (key: string) => items.has(key),
    setItem,
    setItemRaw: setItem,

    async getItem(key: string) {
      return textOf(await items.get(key))
    },

    async getItemRaw(key: string) {
      return (await items.get(key))?.bytes ?? null
    },

    async getItems(wanted: readonly { key: string }[]) {
      const found = await items.getMany(wanted.map(({ key }) => key))
      return wanted.map(({ key }, index) => ({ key, value: textOf(found[index]) }))
    },

    async setItems(added: readonly { key: string; value: string; options?: ItemOptions }[]) {
      await items.setMany(added.map(({ key, value, options }) => newItemOf(key, value, options)))
    },

    async removeItem(key: string) {
      await items.delete(key)
    },

    async getMeta(key: string) {
      const item = await items.get(key)
      if (item === undefined) return null
      const { modifiedAtMs, expiresAtMs, bytes } = item
      const expiry = expiresAtMs === undefined ? {} : { ttl: Math.max(0, Math.ceil((expiresAtMs - Date.now()) / 1000)) }
      return { mtime: new Date(modifiedAtMs), size: bytes.length, ...expiry }
    },

    getKeys: (base = '') => items.keys(base),
    clear: (base = '') => items.clear(base),

    async watch(callback: (event: 'update' | 'remove', key: string) => void) {
      const { signal } = disposal
      // The watch itself never gives up, so this read fails for it if the store cannot be reached.
      await bucketOf(store, keys.bucket.name, 'watches').has(keys.storedKey('watch'), keys.limits)
      return await items.watch((key, hasValue) => callback(hasValue ? 'update' : 'remove', key), signal)
    },

    dispose() {
      disposal.abort()
      disposal = new AbortController()
    },
  }
}

const textOf = (item: StoredItem | undefined): string | null => item?.bytes.toString() ?? null

function newItemOf(key: string, value: Value, options: ItemOptions | undefined): NewItem {
  return { key, value, ttlMs: options?.ttl ? options.ttl * 1000 : undefined }
}
