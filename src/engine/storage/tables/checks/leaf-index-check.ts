/**
 * Checks that the leaf index of a table (leaf-index.ts) is intact, in order, and has exactly the
 * entries of the table's records. It is a part of table-check.ts.
 */
import { plainAllocator } from '../../../../base/memory/buffer-allocator.ts'
import { hintBucketId } from '../../../../config.ts'
import type { Crc32, DiskFile } from '../../../../env.ts'
import type { ActorTable } from '../../../../model/versions/version-set.ts'
import { bucketIdAt } from '../../record.ts'
import { compareEntries, entryEnd, entryLeaf, expiryMsMax, LeafEntry } from '../format/leaf-entry.ts'
import { LeafIndex, leafBlockHeaderWords } from '../format/leaf-index.ts'
import { metaActors } from '../format/sstable-meta.ts'
import { WordBuffer } from '../format/word-buffer.ts'

export class LeafIndexCheck {
  readonly #file: DiskFile
  readonly #meta: Int32Array
  readonly #crc32: Crc32
  readonly #actors: ActorTable
  readonly #entry = new LeafEntry()
  readonly #block = new WordBuffer(plainAllocator)
  /** By partition: the sum of the fingerprints of its records. */
  readonly #sums = new Map<number, number>()

  constructor(file: DiskFile, meta: Int32Array, crc32: Crc32) {
    const actors = metaActors(meta, 0)
    this.#file = file
    this.#meta = meta
    this.#crc32 = crc32
    this.#actors = { lowOf: (index) => actors[index]?.low ?? 0, highOf: (index) => actors[index]?.high ?? 0 }
  }

  /** Call for each record of the table. */
  addRecord(partition: number, u8: Uint8Array, i32: Int32Array, at: number): void {
    if (bucketIdAt(i32, at) === hintBucketId) return
    const fingerprint = fingerprintOf(this.#entry.setRecord(u8, i32, at, this.#actors))
    this.#sums.set(partition, ((this.#sums.get(partition) ?? 0) + fingerprint) | 0)
  }

  /**
   * Reads the leaf blocks of a partition whose records were all added. Returns what is wrong, or
   * undefined. @throws DISK_FAILED, and the errors of `throttle`
   */
  problemOf(partition: number, throttle: (bytes: number) => void): string | undefined {
    const index = new LeafIndex(this.#meta, partition)
    const buffer = this.#block
    let sum = 0
    for (let block = index.firstBlock; block < index.endBlock; block++) {
      const bytes = index.sizeOfBlock(block)
      throttle(bytes)
      buffer.end = 0
      buffer.append(bytes / 4)
      const { u8, i32, end } = buffer
      const read = this.#file.readNow(u8, 0, bytes, index.offsetOf(block))
      if (read !== bytes || !index.isIntact(block, u8, i32, 0, this.#crc32)) return index.damageOf(block)
      const before = { u8, i32, word: -1 }
      const current = { u8, i32, word: leafBlockHeaderWords }
      while (current.word < end) {
        const entry = this.#entry.decode(u8, i32, current.word, undefined)
        const isInBlock = entry.leaf === entryLeaf(i32, current.word) && index.blockOf(entry.leaf) === block
        if (!isInBlock || (before.word >= 0 && compareEntries(before, current) >= 0)) {
          return `the leaf index of partition ${partition} is out of order`
        }
        sum = (sum + fingerprintOf(entry)) | 0
        before.word = current.word
        current.word = entryEnd(i32, current.word)
      }
    }
    if (sum === (this.#sums.get(partition) ?? 0)) return undefined
    return `the leaf index of partition ${partition} does not match its records`
  }
}

function fingerprintOf(entry: LeafEntry): number {
  entry.computeHash()
  const { low, high, condition } = entry
  if (condition === undefined) return low
  let sum = Math.min(condition.expiresAtMs, expiryMsMax) | 0
  for (const { actor, counter } of condition.vector) sum += (counter | 0) ^ (actor << 16)
  return low + Math.imul(high | 1, sum)
}
