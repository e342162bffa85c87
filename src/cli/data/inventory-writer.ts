/** Writes an inventory (inventory-format.ts). Its memory is one block, and one offset for each partition. */
import { createHash, type Hash } from 'node:crypto'
import {
  closeSync,
  existsSync,
  fsyncSync,
  ftruncateSync,
  openSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { ByteWriter, u32Bytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { HashedRowReader } from '../../cluster/bulk/hashed-rows.ts'
import { partitionOfKey } from '../../model/slots.ts'
import { syncDirectory } from '../../os/disk/make-directory.ts'
import {
  encodeBlockHead,
  encodeTable,
  InventoryBytes,
  type InventoryTrailer,
  inventoryPreamble,
} from './inventory-format.ts'
import { beginsLikeInventory } from './inventory-reader.ts'
import { checkOwnPart, partOf, removeOwnPart, replacedFileOf } from './part-file.ts'

/** `lastBlocks` has the earlier offsets of the partitions that have got blocks since the mark. */
type Mark = { readonly bytes: number; readonly checksum: Hash; readonly lastBlocks: Map<number, number> }

/** The file changes only with `publish`. If the writer is disposed before, it leaves nothing. */
export class InventoryWriter {
  readonly #file: string
  readonly #descriptor: number
  readonly #buckets: InventoryTrailer['buckets'][number][] = []
  /** The offset of the last block of each partition of the current bucket. */
  readonly #lastBlocks = new Map<number, number>()
  readonly #block = new ByteWriter()
  #bytes = 0
  #checksum = createHash('sha256')
  #mark: Mark | undefined

  /** @throws BAD_CONFIG if `path` exists, and is something else than an inventory, or has no directory */
  constructor(path: string) {
    const file = replacedFileOf(path)
    const existing = statSync(file, { throwIfNoEntry: false })
    // `mktemp` leaves an empty file.
    if (existing !== undefined && existing.size > 0 && !beginsLikeInventory(file)) {
      const message = `Cannot write the inventory "${file}": it would replace something else. Choose another name`
      throw new SunwiseError('BAD_CONFIG', message)
    }
    if (!existsSync(dirname(file)))
      throw new SunwiseError('BAD_CONFIG', `Cannot write the inventory "${file}": its directory is missing. Create it`)
    this.#file = file
    rmSync(partOf(file), { force: true })
    // Only the owner may read the keys.
    this.#descriptor = openSync(partOf(file), 'ax', 0o600)
    this.#write(inventoryPreamble)
  }

  /** Forgets the keys of an earlier bucket that has not ended. */
  beginBucket(): void {
    this.#lastBlocks.clear()
    this.mark()
  }

  /** Adds the keys of a page of hashed rows. They must follow the earlier keys of their partitions. */
  add(page: Uint8Array): void {
    let current = -1
    for (const row = new HashedRowReader(page); row.next(); ) {
      const partition = partitionOfKey(row.key)
      if (partition !== current || this.#block.length >= InventoryBytes.block) this.#endBlock(current)
      current = partition
      row.copyShort(this.#block)
    }
    this.#endBlock(current)
  }

  #endBlock(partition: number): void {
    const block = this.#block
    if (block.length === 0) return
    const previous = this.#lastBlocks.get(partition) ?? 0
    const { lastBlocks } = this.#mark!
    if (!lastBlocks.has(partition)) lastBlocks.set(partition, previous)
    this.#lastBlocks.set(partition, this.#bytes)
    this.#write(encodeBlockHead(previous, block.length))
    this.#write(block.written)
    block.clear(InventoryBytes.partMax)
  }

  /** Makes the keys so far final. */
  mark(): void {
    this.#mark = { bytes: this.#bytes, checksum: this.#checksum.copy(), lastBlocks: new Map() }
  }

  /** Takes back the keys since the last mark. */
  rewind(): void {
    const { bytes, checksum, lastBlocks } = this.#mark!
    ftruncateSync(this.#descriptor, bytes)
    this.#bytes = bytes
    this.#checksum = checksum.copy()
    for (const [partition, offset] of lastBlocks) this.#lastBlocks.set(partition, offset)
  }

  endBucket(name: string, kind: string | null, hasDefaultExpiry = false): void {
    this.#buckets.push({ name, kind, table: this.#bytes, ...(hasDefaultExpiry && { hasDefaultExpiry }) })
    this.#write(encodeTable(this.#lastBlocks))
  }

  /** Writes the rest to stable storage. @throws CONFLICT if another command writes the same file */
  end({ storeId, backup, prefix64 }: Omit<InventoryTrailer, 'buckets'>): void {
    const trailer = Buffer.from(JSON.stringify({ storeId, backup, prefix64, buckets: this.#buckets }))
    this.#write(trailer)
    this.#write(u32Bytes(trailer.length))
    writeFileSync(this.#descriptor, this.#checksum.digest())
    fsyncSync(this.#descriptor)
    checkOwnPart(this.#file, this.#descriptor)
  }

  /** Replaces the file. Call it after `end`, when the backup or the export is complete too. */
  async publish(): Promise<void> {
    checkOwnPart(this.#file, this.#descriptor)
    renameSync(partOf(this.#file), this.#file)
    await syncDirectory(dirname(this.#file))
  }

  #write(bytes: Uint8Array): void {
    writeFileSync(this.#descriptor, bytes)
    this.#checksum.update(bytes)
    this.#bytes += bytes.length
  }

  [Symbol.dispose](): void {
    removeOwnPart(this.#file, this.#descriptor)
    closeSync(this.#descriptor)
  }
}
