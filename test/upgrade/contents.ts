/** Describes the contents of a store, so that two releases can be compared. */
import { crc32 } from 'node:zlib'
import type { BucketInfo, LocalStore } from '../../src/index.ts'

/** The least memory that a store accepts, so that it soon writes a table. */
export const smallStore = { shards: 1, memoryBytes: 64 * 2 ** 20, valueBytesMax: 256 * 1024 } as const

export type Contents = { readonly buckets: readonly BucketInfo[]; readonly entries: readonly string[] }

/** What the release that wrote a directory read from it. */
export type Recorded = {
  readonly nodeId: string
  readonly contents: Contents
  /** Context of a read of the key `siblings`. */
  readonly context: string
}

/** Returns all buckets, and one line for each key. */
export async function contentsOf(store: LocalStore): Promise<Contents> {
  const buckets = (await store.buckets()).toSorted((a, b) => a.name.localeCompare(b.name))
  const entries: string[] = []
  for (const { name } of buckets) {
    for await (const { key, etag, values } of store.bucket(name).list()) {
      const texts = values.map(({ value, contentType, expiresAtMs }) => `${crc32(value)} ${contentType} ${expiresAtMs}`)
      entries.push(`${name}/${key} ${etag} ${texts.join(', ')}`)
    }
  }
  return { buckets, entries: entries.sort() }
}
