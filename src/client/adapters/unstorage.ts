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
import { holdPrefix, releasePrefix } from './default-prefixes.ts'
import { Items, type NewItem, type StoredItem } from './items.ts'
import { type AdapterOptions, bucketOf, keySpaceOf } from './key-space.ts'

export type { AdapterOptions }

/** `ttl` is in seconds. */
type ItemOptions = { readonly ttl?: number | undefined }

const sharedKeys =
  "Two open drivers of unstorage would share their keys; give one a prefix, as in unstorageDriver(store, { prefix: 'cache:' })"

/**
 * Returns a driver. `storage.dispose()` stops its watch, and leaves the store open.
 *
 * @throws BAD_CONFIG if it has no `prefix`, and neither has another open driver of the same store and bucket
 */
export function unstorageDriver(store: Store, options: AdapterOptions = {}) {
  const keys = keySpaceOf(store, options, { bucket: 'default', prefix: 'unstorage:' })
  const all = new Items(keys)
  /** Unstorage lets an application use a driver again after `dispose`, so each call opens it. */
  function open(): Items {
    if (options.prefix === undefined) holdPrefix(store, keys, sharedKeys)
    return all
  }
  open()
  let disposal = new AbortController()
  const setItem = (key: string, value: Value, options?: ItemOptions) => open().set(newItemOf(key, value, options))
  return {
    name: 'sunwise',
    flags: { ttl: true },
    options,
    getInstance: () => keys.bucket,
    hasItem: (key: string) => open().has(key),
    setItem,
    setItemRaw: setItem,

    async getItem(key: string) {
      return textOf(await open().get(key))
    },

    async getItemRaw(key: string) {
      return (await open().get(key))?.bytes ?? null
    },

    async getItems(wanted: readonly { key: string }[]) {
      const found = await open().getMany(wanted.map(({ key }) => key))
      return wanted.map(({ key }, index) => ({ key, value: textOf(found[index]) }))
    },

    async setItems(added: readonly { key: string; value: string; options?: ItemOptions }[]) {
      await open().setMany(added.map(({ key, value, options }) => newItemOf(key, value, options)))
    },

    async removeItem(key: string) {
      await open().delete(key)
    },

    async getMeta(key: string) {
      const item = await open().get(key)
      if (item === undefined) return null
      const { modifiedAtMs, expiresAtMs, bytes } = item
      const expiry = expiresAtMs === undefined ? {} : { ttl: Math.max(0, Math.ceil((expiresAtMs - Date.now()) / 1000)) }
      return { mtime: new Date(modifiedAtMs), size: bytes.length, ...expiry }
    },

    getKeys: (base = '') => open().keys(base),
    clear: (base = '') => open().clear(base),

    async watch(callback: (event: 'update' | 'remove', key: string) => void) {
      const { signal } = disposal
      // The watch itself never gives up, so this read fails for it if the store cannot be reached.
      await bucketOf(store, keys.bucket.name, 'watches').has(keys.storedKey('watch'), keys.limits)
      return await open().watch((key, hasValue) => callback(hasValue ? 'update' : 'remove', key), signal)
    },

    dispose() {
      releasePrefix(keys)
      disposal.abort()
      disposal = new AbortController()
    },
  }
}

const textOf = (item: StoredItem | undefined): string | null => item?.bytes.toString() ?? null

function newItemOf(key: string, value: Value, options: ItemOptions | undefined): NewItem {
  return { key, value, ttlMs: options?.ttl ? options.ttl * 1000 : undefined }
}
