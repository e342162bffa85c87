/**
 * Reads a whole partition at once. Tests compare the results of the incremental passes
 * (src/engine/storage/partitions/partition-pass.ts) with this.
 */
import assert from 'node:assert/strict'
import { ByteReader } from '../../../../src/base/bytes.ts'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { KeyHash } from '../../../../src/base/hashing/key-hash.ts'
import { hintBucketId } from '../../../../src/config.ts'
import { slabWordMask, wordsPerSlabBits } from '../../../../src/engine/storage/memory/arena.ts'
import { isLeftOut } from '../../../../src/engine/storage/purgeable.ts'
import { bucketIdAt, keyBytesAt, recordHeaderBytes } from '../../../../src/engine/storage/record.ts'
import type { ShardStore } from '../../../../src/engine/storage/store.ts'
import { LeafEntry } from '../../../../src/engine/storage/tables/format/leaf-entry.ts'
import { MergingIterator } from '../../../../src/engine/storage/tables/reads/merging-iterator.ts'
import { HashTree } from '../../../../src/model/versions/hash-tree.ts'

type RecordVisit = (u8: Uint8Array, i32: Int32Array, at: number) => void

const neverDrops = { nowMs: 0, graceMs: 0, dropsTombstones: false, isRetiredBucket: () => false } as const
const noKey = new Uint8Array(0)

/** Visits the newest published record of every key of a partition, live or dead. Records in memory come first. */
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
    const keyBytes = keyBytesAt(u8, at)
    const bucketId = bucketIdAt(i32, at)
    hash.update(bucketId, u8, keyStart, keyStart + keyBytes)
    // A record in memory hides those in tables.
    if (index.find(partition, hash.low, bucketId, u8, keyStart, keyBytes) === 0) visit(u8, i32, at)
  }
}

function isCompared({ options }: ShardStore, { bucketId, hasVersions }: LeafEntry): boolean {
  return hasVersions && bucketId !== hintBucketId && !options.isRetiredBucket(bucketId)
}

const lineOf = (leaf: number, bucketId: number, low: number, high: number, key: Uint8Array): string =>
  `${leaf} ${bucketId} ${Buffer.from(key).toString('latin1')} ${low >>> 0} ${high >>> 0}`

/**
 * Returns a line for each key in these leaves, from the records. `isPurgeable` tells the lines of
 * records that may vanish at any time.
 */
export function keysFromScratch(
  store: ShardStore,
  partition: number,
  leaves: readonly number[],
): { readonly line: string; readonly isPurgeable: boolean }[] {
  const entry = new LeafEntry()
  const wanted = new Set(leaves)
  const keys: { line: string; isPurgeable: boolean }[] = []
  visitPartition(store, store.options.hashSeed, partition, (u8, i32, at) => {
    const { leaf, bucketId, digest, keyStart, keyEnd } = entry.setRecord(u8, i32, at, store.actors)
    if (!wanted.has(leaf) || !isCompared(store, entry)) return
    const line = lineOf(leaf, bucketId, digest.low, digest.high, u8.subarray(keyStart, keyEnd))
    keys.push({ line, isPurgeable: isLeftOut(u8, i32, at, store.partitions.trees.stableOf(partition)) })
  })
  return keys
}

/** Decodes a listing of leaves to the same lines, sorted. */
export function decodeListing(response: Uint8Array): { readonly covered: number; readonly lines: string[] } {
  const reader = new ByteReader(response)
  const covered = reader.u16()
  const lines: string[] = []
  while (reader.remaining > 0 && !reader.failed) {
    const leaf = reader.u16()
    const keyBytes = reader.u16()
    lines.push(lineOf(leaf, reader.u32(), reader.u32(), reader.u32(), reader.raw(keyBytes)))
  }
  assert.ok(!reader.failed)
  return { covered, lines: lines.sort() }
}

/** Builds the hash tree of a partition from its current data. */
export function treeFromScratch(
  store: ShardStore,
  hashSeed: { readonly low: number; readonly high: number },
  partition: number,
): HashTree {
  const tree = new HashTree()
  const entry = new LeafEntry()
  const { trees } = store.partitions
  visitPartition(store, hashSeed, partition, (u8, i32, at) => {
    entry.setRecord(u8, i32, at, store.actors).computeHash()
    if (isCompared(store, entry) && !isLeftOut(u8, i32, at, trees.stableOf(partition)))
      tree.add(entry.leaf, entry.low, entry.high)
  })
  return tree
}

/** Whether a tree is that of a partition's data. Data on a failing disk contradicts no tree. */
export function matchesData(store: ShardStore, partition: number, tree: HashTree): boolean {
  try {
    return tree.equals(treeFromScratch(store, store.options.hashSeed, partition))
  } catch (error) {
    if (error instanceof SunwiseError) return true
    throw error
  }
}
