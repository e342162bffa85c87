/**
 * The keys of an increment, whose rows in the full backup are out of date. They may not fit into
 * memory, so they wait in a temporary inventory.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ByteWriter, noBytes } from '../../base/bytes.ts'
import { reasonOf, SunwiseError } from '../../base/errors.ts'
import { rowHashBytes, writeHashedRow } from '../../cluster/bulk/hashed-rows.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { partitionOfKey } from '../../model/slots.ts'
import { type InventoryCursor, InventoryReader } from '../data/inventory-reader.ts'
import { InventoryWriter } from '../data/inventory-writer.ts'
import { explainFullDisk } from '../failure.ts'

const noHash = '\0'.repeat(rowHashBytes)

type BucketRows = { readonly name: string; readonly pages: AsyncIterable<Uint8Array> }

export class ChangedKeys {
  #directory: string | undefined
  #keys: InventoryReader | undefined

  /** Reads the rows of the increment. Call it once, before `finderOf`. @throws DISK_FULL, DIRECTORY_UNUSABLE */
  async collect(buckets: AsyncIterable<BucketRows> | Iterable<BucketRows>): Promise<void> {
    try {
      this.#directory = mkdtempSync(join(tmpdir(), 'sunwise-'))
      const file = join(this.#directory, 'changed')
      using writer = new InventoryWriter(file)
      for await (const { name, pages } of buckets) {
        writer.beginBucket()
        for await (const page of pages) {
          const keys = new ByteWriter()
          for (const row = new EntryReader(page); row.next(); ) writeHashedRow(keys, row.key, noHash, noBytes)
          writer.add(keys.written)
        }
        writer.endBucket(name, null)
      }
      writer.end({ storeId: '', backup: null, prefix64: '' })
      await writer.publish()
      this.#keys = new InventoryReader(file)
    } catch (error) {
      if (error instanceof SunwiseError) throw error
      const what = `Cannot list the keys of the increment in "${tmpdir()}"`
      const advice = 'Name a writable directory with enough space in TMPDIR'
      const cause = explainFullDisk(error, what, advice)
      throw cause === error
        ? new SunwiseError('DIRECTORY_UNUSABLE', `${what}: ${reasonOf(error)}. ${advice}`, { cause })
        : cause
    } finally {
      // The open file stays readable, and a command that is killed from now on leaves nothing.
      this.#removeDirectory()
    }
  }

  /** Returns a test for whether a key of a bucket has changed. Within each partition, it must get ascending keys. */
  finderOf(bucket: string): (key: Uint8Array) => boolean {
    const keys = this.#keys!.bucket(bucket)!
    /** The last key that was tested in each partition that was left. */
    const positions = new Map<number, Uint8Array>()
    let current: { partition: number; next: InventoryCursor; last: Uint8Array } | undefined
    let listed: Uint8Array | undefined
    return (key) => {
      const partition = partitionOfKey(key)
      if (current?.partition !== partition) {
        if (current !== undefined) positions.set(current.partition, Uint8Array.from(current.last))
        current = { partition, next: keys(partition, positions.get(partition)), last: key }
        listed = current.next()?.key
      }
      current.last = key
      while (listed !== undefined && compareKeys(listed, key) < 0) listed = current.next()?.key
      return listed !== undefined && compareKeys(listed, key) === 0
    }
  }

  #removeDirectory(): void {
    if (this.#directory !== undefined) rmSync(this.#directory, { recursive: true, force: true })
  }

  [Symbol.dispose](): void {
    this.#removeDirectory()
    this.#keys?.[Symbol.dispose]()
    this.#keys = undefined
  }
}
