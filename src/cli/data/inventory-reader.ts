/**
 * Reads an inventory (inventory-format.ts) from any key on, one block at a time. It keeps no
 * position, so a scan can read a partition again.
 */
import { createHash } from 'node:crypto'
import { closeSync, fstatSync, openSync, readSync, statSync } from 'node:fs'
import { noBytes } from '../../base/bytes.ts'
import { otherFormat, SunwiseError } from '../../base/errors.ts'
import { tryParseJson } from '../../base/json.ts'
import { problemOf } from '../../base/shape.ts'
import { HashedRowReader } from '../../cluster/bulk/hashed-rows.ts'
import { Limits } from '../../config.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import { existsReadable } from '../../node/data-directory/directory-access.ts'
import {
  decodeBlockHead,
  decodeTable,
  InventoryBytes,
  type InventoryTrailer,
  inventoryMagic,
  inventoryPreamble,
  inventoryTrailerShape,
  inventoryVersion,
  trailerBytesIn,
  versionIn,
} from './inventory-format.ts'

const chunkBytes = 1024 * 1024
/** The offsets of this many partitions are kept. The oldest is dropped, and read again if it is needed. */
const cachedPartitionsMax = 64

/** Steps through the keys of one partition. Each call returns the next hashed row, or undefined at the end. */
export type InventoryCursor = () => HashedRowReader | undefined

/** Returns a cursor over the keys of a bucket's partition that follow `after`. */
export type InventoryBucket = (partition: number, after: Uint8Array | undefined) => InventoryCursor

export function beginsLikeInventory(file: string): boolean {
  const descriptor = openSync(file, 'r')
  try {
    const start = Buffer.alloc(inventoryMagic.length)
    readSync(descriptor, start)
    return start.equals(inventoryMagic)
  } finally {
    closeSync(descriptor)
  }
}

export function unusableInventory(file: string, why: string, advice: string): SunwiseError {
  return new SunwiseError('INVENTORY_UNUSABLE', `Cannot use the inventory "${file}": ${why}. ${advice}`)
}

const startAgain = 'Start again with a full backup or export'

/** `mayLackStore` accepts version 1, which names no store. Its `storeId` is empty. */
export type InventoryReading = { readonly mayLackStore?: boolean }

export class InventoryReader {
  readonly file: string
  readonly trailer: InventoryTrailer
  readonly #descriptor: number

  /**
   * Reads the whole file once, so that damage is found before anything is written.
   *
   * @throws INVENTORY_UNUSABLE, or DIRECTORY_UNUSABLE if it is unreadable or has a newer format
   */
  constructor(file: string, { mayLackStore = false }: InventoryReading = {}) {
    if (!existsReadable(file))
      throw unusableInventory(file, 'it does not exist', 'Name a file that --inventory has written, not a time')
    if (!statSync(file).isFile()) throw unusableInventory(file, 'it is not a regular file', 'Copy it into one')
    this.file = file
    this.#descriptor = openSync(file, 'r')
    try {
      this.trailer = this.#verify(mayLackStore ? 1 : inventoryVersion)
    } catch (error) {
      closeSync(this.#descriptor)
      throw error
    }
  }

  #verify(versionMin: number): InventoryTrailer {
    const { size } = fstatSync(this.#descriptor)
    if (size < inventoryMagic.length || !inventoryMagic.equals(this.#read(0, inventoryMagic.length)))
      throw unusableInventory(this.file, 'it is no inventory', 'Name a file that --inventory has written')
    const checksumStart = size - InventoryBytes.checksum
    const trailerEnd = checksumStart - InventoryBytes.trailerSize
    if (trailerEnd < inventoryPreamble.length) throw this.#damaged()
    const checksum = createHash('sha256')
    const chunk = Buffer.allocUnsafe(Math.min(chunkBytes, size))
    for (let start = 0; start < checksumStart; start += chunk.length)
      checksum.update(this.#fill(chunk.subarray(0, checksumStart - start), start))
    if (!checksum.digest().equals(this.#read(checksumStart, InventoryBytes.checksum))) throw this.#damaged()
    const version = versionIn(this.#read(0, inventoryPreamble.length))
    if (version < versionMin) throw unusableInventory(this.file, 'it has an older format', startAgain)
    if (version > inventoryVersion) throw otherFormat(`the inventory "${this.file}"`, version, inventoryVersion)
    const trailerBytes = trailerBytesIn(this.#read(trailerEnd, InventoryBytes.trailerSize))
    const stored = tryParseJson(this.#read(trailerEnd - trailerBytes, trailerBytes).toString())
    const trailer = version === 1 ? { ...(stored as object), storeId: '' } : stored
    if (problemOf(inventoryTrailerShape, trailer) !== undefined) throw this.#damaged()
    return trailer as InventoryTrailer
  }

  /** Returns the keys of a bucket, or undefined if it is not listed. With `kind`, it must have that kind too. */
  bucket(name: string, kind?: string): InventoryBucket | undefined {
    const found = this.trailer.buckets.find((bucket) => bucket.name === name)
    if (found === undefined || (kind !== undefined && found.kind !== kind)) return undefined
    const lastBlocks = decodeTable(this.#read(found.table, Limits.partitions * InventoryBytes.offset))
    const cached = new Map<number, readonly number[]>()
    return (partition, after) => {
      const blocks = cached.get(partition) ?? this.#blocksUpTo(lastBlocks[partition]!)
      cached.set(partition, blocks)
      if (cached.size > cachedPartitionsMax) cached.delete(cached.keys().next().value!)
      return this.#cursorOver(blocks, after)
    }
  }

  /** Returns the offsets of a partition's blocks, in order. */
  #blocksUpTo(last: number): number[] {
    const blocks: number[] = []
    for (let offset = last; offset !== 0; offset = this.#headAt(offset).previous) blocks.push(offset)
    return blocks.reverse()
  }

  #cursorOver(blocks: readonly number[], after: Uint8Array | undefined): InventoryCursor {
    let next = after === undefined ? 0 : this.#blockWith(blocks, after)
    let skipped = after
    let row = new HashedRowReader(noBytes)
    return () => {
      for (;;) {
        if (!row.next()) {
          if (next >= blocks.length) return undefined
          row = this.#blockAt(blocks[next++]!)
        } else if (skipped === undefined || compareKeys(row.key, skipped) > 0) {
          skipped = undefined
          return row
        }
      }
    }
  }

  /** Returns the index of the last block that does not begin after `key`, or 0. */
  #blockWith(blocks: readonly number[], key: Uint8Array): number {
    let [low, high] = [0, blocks.length - 1]
    while (low < high) {
      const middle = Math.ceil((low + high) / 2)
      const first = this.#blockAt(blocks[middle]!)
      if (first.next() && compareKeys(first.key, key) <= 0) low = middle
      else high = middle - 1
    }
    return low
  }

  #headAt(offset: number): ReturnType<typeof decodeBlockHead> {
    const head = decodeBlockHead(this.#read(offset, InventoryBytes.blockHead))
    if (head.previous >= offset) throw this.#damaged()
    return head
  }

  #blockAt(offset: number): HashedRowReader {
    return new HashedRowReader(this.#read(offset + InventoryBytes.blockHead, this.#headAt(offset).size))
  }

  #read(start: number, length: number): Buffer {
    if (start < 0 || length > InventoryBytes.partMax) throw this.#damaged()
    return this.#fill(Buffer.allocUnsafe(length), start)
  }

  #fill(bytes: Buffer, start: number): Buffer {
    for (let filled = 0; filled < bytes.length; ) {
      const count = readSync(this.#descriptor, bytes, filled, bytes.length - filled, start + filled)
      if (count === 0) throw this.#damaged()
      filled += count
    }
    return bytes
  }

  #damaged(): SunwiseError {
    return unusableInventory(this.file, 'it is damaged or cut short', startAgain)
  }

  [Symbol.dispose](): void {
    closeSync(this.#descriptor)
  }
}
