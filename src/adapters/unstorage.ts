/**
 * A driver for unstorage.
 *
 * ```ts
 * const storage = createStorage({ driver: unstorageDriver(store) })
 * ```
 */
import type { Entry, Store, Value } from '../api/store.ts'
import { type AdapterOptions, clampTtl, keySpaceOf, runBatch } from './key-space.ts'

/** `ttl` is in seconds. */
type ItemOptions = { readonly ttl?: number | undefined }

/** Returns a driver. `storage.dispose()` leaves the store open. */
export function unstorageDriver(store: Store, options: AdapterOptions = {}) {
  const { bucket, prefix } = keySpaceOf(store, options, { bucket: 'default', prefix: 'unstorage:' })
  const setItem = async (key: string, value: Value, options?: ItemOptions): Promise<void> => {
    await bucket.put(prefix + key, value, expiryOf(options))
  }
  return {
    name: 'sunwise',
    flags: { ttl: true },
    options,
    getInstance: () => bucket,
    hasItem: (key: string) => bucket.has(prefix + key),
    setItem,
    setItemRaw: setItem,

    async getItem(key: string) {
      return winnerOf(await bucket.get(prefix + key))?.text() ?? null
    },

    async getItemRaw(key: string) {
      const value = winnerOf(await bucket.get(prefix + key))?.value
      return value === undefined ? null : Buffer.from(value.buffer, value.byteOffset, value.byteLength)
    },

    async getItems(items: readonly { key: string }[]) {
      const entries = await bucket.getMany(items.map(({ key }) => prefix + key))
      return items.map(({ key }, index) => ({ key, value: winnerOf(entries[index])?.text() ?? null }))
    },

    async setItems(items: readonly { key: string; value: string; options?: ItemOptions }[]) {
      await runBatch(
        bucket,
        items.map(({ key, value, options }) => ({ op: 'put', key: prefix + key, value, ...expiryOf(options) })),
      )
    },

    async removeItem(key: string) {
      await bucket.delete(prefix + key)
    },

    async getMeta(key: string) {
      const stored = winnerOf(await bucket.get(prefix + key))
      if (stored === undefined) return null
      const { modifiedAtMs, expiresAtMs, value } = stored
      const expiry = expiresAtMs === undefined ? {} : { ttl: Math.max(0, Math.ceil((expiresAtMs - Date.now()) / 1000)) }
      return { mtime: new Date(modifiedAtMs), size: value.length, ...expiry }
    },

    async getKeys(base = '') {
      const keys = bucket.list({ prefix: prefix + base, values: false })
      return await Array.fromAsync(keys, ({ key }) => key.slice(prefix.length))
    },

    async clear(base = '') {
      await bucket.clear({ prefix: prefix + base })
    },
  }
}

/** Unstorage has one value for each key, also if another writer has left siblings. */
const winnerOf = (entry: Entry | undefined) => entry?.values[0]

const expiryOf = (options: ItemOptions | undefined) => (options?.ttl ? { ttlMs: clampTtl(options.ttl * 1000) } : {})
