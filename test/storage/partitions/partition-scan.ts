/**
 * Reads a whole partition at once. Tests compare the results of the incremental passes
 * (src/storage/partitions/partition-pass.ts) with this.
 */
import { KeyHash } from '../../../src/base/key-hash.ts'
import { slabWordMask, wordsPerSlabBits } from '../../../src/storage/memory/arena.ts'
import { isLeftOut } from '../../../src/storage/purgeable.ts'
import { recordBucket, recordHeaderBytes, recordKeyBytes } from '../../../src/storage/record.ts'
import type { ShardStore } from '../../../src/storage/store.ts'
import { MergingIterator } from '../../../src/storage/tables/merging-iterator.ts'
import { HashTree } from '../../../src/versions/hash-tree.ts'

type RecordVisit = (u8: Uint8Array, i32: Int32Array, at: number) => void

const neverDrops = { nowMs: 0, graceMs: 0, dropsTombstones: false, isRetiredBucket: () => false } as const
const noKey = new Uint8Array(0)

/**
 * Visits the newest published record of every key of a partition, live or dead. Records in memory
 * come first.
 */
export function visitPartition(
  { arena, index, tables }: ShardStore,
  hashSeed: { readonly low: number; readonly high: number },
  partition: number,
  visit: RecordVisit,
): void {
  for (let position = 0; position < index.directorySize(partition); ) {
    position = index.visitChunk(partition, position, (address) => {
      const slab = address >>> wordsPerSlabBits
      visit(arena.u8[slab]!, arena.i32[slab]!, (address & slabWordMask) << 2)
    })
  }
  const inputs = tables.reads.sourcesOf(partition, 0, noKey)
  if (inputs.length === 0) return
  const hash = new KeyHash(hashSeed)
  const iterator = new MergingIterator({ ...neverDrops, inputs })
  while (iterator.next()) {
    const { u8, i32, at } = iterator
    const keyStart = at + recordHeaderBytes
    const keyBytes = recordKeyBytes(u8, at)
    const bucketId = recordBucket(i32, at)
    hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
    // A record in memory hides those in tables.
    if (index.find(partition, hash.low, bucketId, u8, keyStart, keyBytes) === 0) visit(u8, i32, at)
  }
}

/** Builds the hash tree of a partition from its current data. */
export function treeFromScratch(
  store: ShardStore,
  hashSeed: { readonly low: number; readonly high: number },
  partition: number,
): HashTree {
  const tree = new HashTree()
  const { recordHasher } = store
  const { trees } = store.partitions
  visitPartition(store, hashSeed, partition, (u8, i32, at) => {
    if (isLeftOut(u8, i32, at, trees.stableOf(partition)) || !recordHasher.compute(u8, i32, at)) return
    tree.add(recordHasher.leaf, recordHasher.low, recordHasher.high)
  })
  return tree
}
