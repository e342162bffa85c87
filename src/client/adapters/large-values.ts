/**
 * Values of any size, for a cache whose entries can exceed the limit of a bucket.
 *
 * A small value is stored under its key. A large one is split into parts, and its key has the text
 * `parts ID COUNT`, with which no small value may begin. Each write has its own ID and stores its
 * parts first, so a reader never sees a mixture of two values.
 */
import { randomUUID } from 'node:crypto'
import type { KeySpace } from './key-space.ts'

/** Well below the default limit of a value, so that concurrent writes can leave siblings. */
const partBytesMax = 256 * 1024
const readAttemptsMax = 3

export class LargeValues {
  readonly #keys: KeySpace

  constructor(keys: KeySpace) {
    this.#keys = keys
  }

  /** Returns undefined if the key is absent, and null if a part of its value is missing. */
  async get(key: string): Promise<Uint8Array | undefined | null> {
    const { bucket, limits } = this.#keys
    for (let attempt = 0; attempt < readAttemptsMax; attempt++) {
      const entry = await bucket.get(this.#keys.storedKey(key), limits)
      if (entry === undefined) return undefined
      const head = entry.values[0]!.value
      const partKeys = this.#partKeysOf(head)
      if (partKeys.length === 0) return head
      const parts = await bucket.getMany(partKeys, limits)
      if (parts.every((part) => part !== undefined)) return Buffer.concat(parts.map((part) => part.values[0]!.value))
      // A writer may have replaced the value since the first read.
    }
    return null
  }

  /** Replaces a value, and deletes the parts of the earlier one. */
  async set(key: string, value: Uint8Array, ttlMs: number): Promise<void> {
    const { bucket, limits } = this.#keys
    const head = value.length > partBytesMax ? await this.#putParts(value, ttlMs) : value
    const replaced = new Set<string>()
    const replace = (earlier: readonly Uint8Array[]): Uint8Array => {
      for (const each of earlier) for (const partKey of this.#partKeysOf(each)) replaced.add(partKey)
      return head
    }
    await bucket.resolve(this.#keys.storedKey(key), replace, { ...limits, ttlMs })
    // A repeated attempt may have read this write.
    for (const partKey of this.#partKeysOf(head)) replaced.delete(partKey)
    await this.#delete([...replaced])
  }

  /** Returns the text that names the parts. */
  async #putParts(value: Uint8Array, ttlMs: number): Promise<Uint8Array> {
    const head = Buffer.from(`parts ${randomUUID()} ${Math.ceil(value.length / partBytesMax)}`)
    const partKeys = this.#partKeysOf(head)
    const puts = partKeys.map((key, index) => {
      const part = value.subarray(index * partBytesMax, (index + 1) * partBytesMax)
      return { op: 'put', key, value: part, ttlMs } as const
    })
    try {
      await this.#keys.bucket.batch(puts, this.#keys.limits)
    } catch (error) {
      // The parts expire if this fails too.
      await this.#delete(partKeys).catch(() => {})
      throw error
    }
    return head
  }

  async #delete(partKeys: readonly string[]): Promise<void> {
    const deletes = partKeys.map((key) => ({ op: 'delete', key }) as const)
    if (deletes.length > 0) await this.#keys.bucket.batch(deletes, this.#keys.limits)
  }

  #partKeysOf(head: Uint8Array): string[] {
    const [, id, count = 0] = /^parts (\S+) (\d+)$/.exec(Buffer.from(head.subarray(0, 64)).toString()) ?? []
    return Array.from({ length: Number(count) }, (_, index) => this.#keys.storedKey(`part:${id}:${index}`))
  }
}
