/**
 * Values under the keys of an application, for the adapters that also list them: keyv and
 * unstorage.
 *
 * A value is stored as it is, unless its key is hashed (key-space.ts). Then a line of JSON comes
 * first, `[key, isJson]`, so that one write stores the key and the value, and both expire together.
 */
import type { Bucket, ListedEntry, Value } from '../api/store.ts'
import { clampTtl, type KeySpace } from './key-space.ts'

export type StoredItem = {
  /** The key as the application knows it. */
  readonly key: string
  readonly bytes: Buffer
  /** Whether the value was neither text nor bytes. */
  readonly isJson: boolean
  readonly modifiedAtMs: number
  readonly expiresAtMs: number | undefined
}

/** Without `ttlMs`, the item gets the bucket's time to live. */
export type NewItem = { readonly key: string; readonly value: Value; readonly ttlMs: number | undefined }

/** A list of keys reads this many values of hashed keys at a time. */
const hashedReadsMax = 32

export class Items {
  readonly #keys: KeySpace
  readonly #bucket: Bucket

  constructor(keys: KeySpace) {
    this.#keys = keys
    this.#bucket = keys.bucket
  }

  /** Decodes an entry of the key space. Of siblings that another writer has left, the winner counts. */
  itemOf(entry: ListedEntry): StoredItem {
    const { value, contentType, modifiedAtMs, expiresAtMs } = entry.values[0]!
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.length)
    const key = this.#keys.applicationKey(entry.key)
    if (key !== undefined) return { key, bytes, isJson: contentType === 'application/json', modifiedAtMs, expiresAtMs }
    const end = bytes.indexOf('\n')
    const [longKey, isJson] = JSON.parse(bytes.toString('utf8', 0, end)) as [string, boolean]
    return { key: longKey, bytes: bytes.subarray(end + 1), isJson, modifiedAtMs, expiresAtMs }
  }

  async get(key: string): Promise<StoredItem | undefined> {
    const entry = await this.#bucket.get(this.#keys.storedKey(key), this.#keys.limits)
    return entry && this.itemOf(entry)
  }

  getMany(keys: readonly string[]): Promise<(StoredItem | undefined)[]> {
    return this.#read(keys.map((key) => this.#keys.storedKey(key)))
  }

  has(key: string): Promise<boolean> {
    return this.#bucket.has(this.#keys.storedKey(key), this.#keys.limits)
  }

  async set(item: NewItem): Promise<void> {
    const { key, value, ...expiry } = this.#encode(item)
    await this.#bucket.put(key, value, { ...this.#keys.limits, ...expiry })
  }

  async setMany(items: readonly NewItem[]): Promise<void> {
    const puts = items.map((item) => ({ op: 'put', ...this.#encode(item) }) as const)
    await this.#bucket.batch(puts, this.#keys.limits)
  }

  /** Returns whether the key had a value. */
  async delete(key: string): Promise<boolean> {
    return (await this.#bucket.delete(this.#keys.storedKey(key), this.#keys.limits)).existed
  }

  async deleteMany(keys: readonly string[]): Promise<boolean[]> {
    const deletes = keys.map((key) => ({ op: 'delete', key: this.#keys.storedKey(key) }) as const)
    const results = await this.#bucket.batch(deletes, this.#keys.limits)
    return results.map(({ written }) => written!.existed === true)
  }

  /** Yields the items whose keys begin with `start`. */
  async *list(start: string): AsyncGenerator<StoredItem, void> {
    for await (const entry of this.#bucket.list(this.#rangeOf(start))) {
      const item = this.itemOf(entry)
      if (item.key.startsWith(start)) yield item
    }
  }

  /** Returns the keys that begin with `start`. It reads only the values of hashed keys. */
  async keys(start: string): Promise<string[]> {
    const keys: string[] = []
    const hashed: string[] = []
    for await (const { key: storedKey } of this.#bucket.list({ ...this.#rangeOf(start), values: false })) {
      const key = this.#keys.applicationKey(storedKey)
      if (key === undefined) hashed.push(storedKey)
      else keys.push(key)
    }
    while (hashed.length > 0) {
      for (const item of await this.#read(hashed.splice(-hashedReadsMax))) if (item !== undefined) keys.push(item.key)
    }
    return keys.filter((key) => key.startsWith(start))
  }

  /** Deletes the keys that begin with `start`. */
  async clear(start: string): Promise<void> {
    if (this.#keys.isExactPrefix(start)) await this.#keys.clear(this.#keys.storedPrefix(start))
    else await this.deleteMany(await this.keys(start))
  }

  /**
   * Calls `onChange` for each later change by any process. Resolves when it is watching, to a
   * function that stops it, as `disposed` does. It outlasts any outage, and reports other later
   * errors as warnings of the process.
   */
  async watch(onChange: (key: string, hasValue: boolean) => void, disposed: AbortSignal): Promise<() => void> {
    const controller = new AbortController()
    const signal = AbortSignal.any([controller.signal, disposed])
    const ready = Promise.withResolvers<void>()
    let isReady = false
    const onReady = (): void => {
      isReady = true
      ready.resolve()
    }
    const report = async (): Promise<void> => {
      for await (const [key, hasValue] of this.#changes(signal, onReady)) {
        try {
          if (isReady) onChange(key, hasValue)
        } catch (error) {
          process.emitWarning(`A listener of a watch has failed for "${key}": ${error}`)
        }
      }
    }
    const onError = (error: unknown): void =>
      isReady ? process.emitWarning(`A watch has ended, and must be started again: ${error}`) : ready.reject(error)
    report().then(ready.resolve, onError)
    await ready.promise
    return () => controller.abort()
  }

  async *#changes(signal: AbortSignal, onReady: () => void): AsyncGenerator<[key: string, hasValue: boolean]> {
    const { prefix } = this.#keys
    /** A delete has no value, in which a hashed key could be found. */
    const longKeys = new Map<string, string>()
    const events = this.#bucket.watch({ prefix, signal, onReady, timeoutMs: Number.POSITIVE_INFINITY })
    for await (const { key: storedKey, entry } of events) {
      const key = entry ? this.itemOf(entry).key : (this.#keys.applicationKey(storedKey) ?? longKeys.get(storedKey))
      if (entry === undefined) longKeys.delete(storedKey)
      else if (this.#keys.isHashed(storedKey)) longKeys.set(storedKey, key!)
      if (key !== undefined) yield [key, entry !== undefined]
    }
  }

  #rangeOf(start: string) {
    return { ...this.#keys.limits, prefix: this.#keys.storedPrefix(start) }
  }

  async #read(storedKeys: readonly string[]): Promise<(StoredItem | undefined)[]> {
    return (await this.#bucket.getMany(storedKeys, this.#keys.limits)).map((entry) => entry && this.itemOf(entry))
  }

  #encode({ key, value, ttlMs }: NewItem) {
    const storedKey = this.#keys.storedKey(key)
    const expiry = ttlMs === undefined ? {} : { ttlMs: clampTtl(ttlMs) }
    return { key: storedKey, value: this.#keys.isHashed(storedKey) ? withKey(key, value) : value, ...expiry }
  }
}

function withKey(key: string, value: Value): Buffer {
  const plain = toPlainBytes(value)
  const header = `${JSON.stringify([key, plain === undefined])}\n`
  return Buffer.concat([Buffer.from(header), plain ?? Buffer.from(JSON.stringify(value))])
}

/** Returns the bytes of text or of a buffer, and undefined for any other value. */
function toPlainBytes(value: Value): Uint8Array | undefined {
  if (typeof value === 'string') return Buffer.from(value)
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  // `instanceof` would miss the buffers of test runners, which have their own classes.
  return /ArrayBuffer]$/.test(Object.prototype.toString.call(value)) ? new Uint8Array(value as ArrayBuffer) : undefined
}
