/** Compares the key order of a partition with a sorted list while the hash table changes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Arena, slabWordMask, wordsPerSlabBits } from '../../../../src/engine/storage/memory/arena.ts'
import { HashIndex } from '../../../../src/engine/storage/memory/hash-index.ts'
import { SortedKeys } from '../../../../src/engine/storage/memory/sorted-keys.ts'
import { bucketIdAt, keyBytesAt, recordHeaderBytes, simpleRecordBytes } from '../../../../src/engine/storage/record.ts'
import { createShardMemory } from '../../../../src/engine/storage/shard-memory.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { encodeSimple } from '../../../support/engine/simple-record.ts'
import { scale } from '../../../tier.ts'

const segmentBytes = 1 << 20
const partition = 5
const noBytes = new Uint8Array(0)

type Entry = { readonly name: string; readonly bucketId: number; readonly hash: number }

/** Keys in a hash table, and the expected entries. */
class Keys {
  readonly arena: Arena
  readonly index: HashIndex
  readonly entries = new Map<string, Entry>()
  /** The bits in which hashes may differ. With few bits, many keys have equal hashes. */
  readonly #hashMask: number
  readonly #random: SeededRandom
  #next = 64

  constructor(random: SeededRandom, hashMask: number) {
    this.#random = random
    this.#hashMask = hashMask
    const memory = createShardMemory({ segmentBytes, segments: 16, chunksMax: 4096, budgetBytes: 16 * segmentBytes })
    this.arena = new Arena(memory.arena)
    this.index = new HashIndex(memory.index, this.arena)
  }

  #record({ name, bucketId }: Entry): number {
    const key = toBytes(name)
    const bytes = simpleRecordBytes(0, key.length, 0, 0)
    if ((this.#next % segmentBytes) + bytes > segmentBytes)
      this.#next += segmentBytes - (this.#next % segmentBytes) + 64
    const address = this.arena.address(Math.floor(this.#next / segmentBytes), this.#next % segmentBytes)
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    const { u8, i32 } = this.arena
    const head = [0, bucketId, 0, 0, 0, 1, 0, undefined] as const
    encodeSimple(u8[slab]!, i32[slab]!, at, ...head, key, 0, key.length, noBytes, 0, 0, noBytes, 0, 0)
    this.#next += bytes
    return address
  }

  /** Adds a key. An existing key gets a new record. */
  put(name: string, bucketId: number): void {
    const id = `${bucketId} ${name}`
    const present = this.entries.get(id)
    if (present !== undefined) {
      this.#find(present)
      this.index.replaceFound(this.#record(present))
      return
    }
    const entry = { name, bucketId, hash: (this.#random.u32() & this.#hashMask) >>> 0 }
    if (this.index.insert(partition, entry.hash, this.#record(entry))) this.entries.set(id, entry)
  }

  remove(id: string): void {
    const entry = this.entries.get(id)!
    this.#find(entry)
    this.index.removeFound(partition, entry.hash)
    this.entries.delete(id)
  }

  #find({ name, bucketId, hash }: Entry): void {
    const key = toBytes(name)
    assert.ok(this.index.find(partition, hash, bucketId, key, 0, key.length) > 0)
  }

  /** Bucket and key of all entries, in the expected order. */
  get sorted(): string[] {
    return [...this.entries.keys()].sort()
  }

  nameAt(address: number): string {
    const u8 = this.arena.u8[address >>> wordsPerSlabBits]!
    const at = (address & slabWordMask) << 2
    const start = at + recordHeaderBytes
    const key = textOf(u8.slice(start, start + keyBytesAt(u8, at)))
    return `${bucketIdAt(this.arena.i32[address >>> wordsPerSlabBits]!, at)} ${key}`
  }
}

/** Returns the names of both buckets. Each has those in [low, high). */
function namesIn(keys: Keys, order: SortedKeys, low = '', high?: string): string[] {
  const names: string[] = []
  const end = high === undefined ? undefined : toBytes(high)
  for (const bucketId of [1, 2]) {
    const range = { bucketId, low: toBytes(low), high: end, isReverse: false }
    const found: string[] = []
    for (let leaf = 0; leaf < order.leaves; leaf++) {
      const visited = (isReverse: boolean, limit = Number.POSITIVE_INFINITY): string[] => {
        const seen: string[] = []
        const isStopped = order.visitLeaf(leaf, { ...range, isReverse }, (at) => seen.push(keys.nameAt(at)) >= limit)
        assert.equal(isStopped, seen.length === limit)
        return isReverse ? seen.reverse() : seen
      }
      // Only the first search of a leaf meets its new and its stale hashes.
      const isReverseFirst = order.lookups % 2 === 0
      const [few, all] = [visited(isReverseFirst, 3), visited(isReverseFirst)]
      assert.deepEqual(few, isReverseFirst ? all.slice(-3) : all.slice(0, 3))
      assert.deepEqual(visited(!isReverseFirst), all)
      found.push(...all)
    }
    assert.ok(found.length === 0 || order.mayHaveKeys(range))
    names.push(...found)
  }
  return names
}

test('SortedKeys lists all keys in order while keys are added, moved and removed (slow)', () => {
  let leaves = 0
  for (let seed = 1; seed <= 12 * scale; seed++) {
    const random = new SeededRandom(seed)
    // At most 28 keys with equal hashes fit into the table.
    const keys = new Keys(random, random.pick([0xffff_ffff, 0xffff_ffff, 0xfff0_003f]))
    const put = (): void => keys.put(`{one}${random.below(1 << 16)}`, random.between(1, 2))
    for (let left = random.below(12_000); left > 0; left--) put()
    const order = new SortedKeys(keys.arena, keys.index, partition, undefined)
    keys.index.added = (of, hash, address) => {
      assert.equal(of, partition)
      order.add(address, hash)
    }
    const change = (): void => {
      for (let left = random.below(200); left > 0; left--) put()
      const names = [...keys.entries.keys()]
      for (let left = random.below(150); left > 0 && names.length > 0; left--) {
        const id = random.pick(names)
        if (keys.entries.has(id)) keys.remove(id)
      }
    }
    while (!order.isBuilt) {
      order.fill(random.between(1, 2000))
      change()
    }
    assert.deepEqual(namesIn(keys, order), keys.sorted, `Seed ${seed}`)
    for (let rounds = 0; rounds < 30; rounds++) change()
    // Most keys are removed, so that the table is rebuilt. Then keys are added again.
    for (const id of keys.sorted) if (random.chance(99, 100)) keys.remove(id)
    keys.index.shrink(partition)
    assert.deepEqual(namesIn(keys, order), keys.sorted, `Seed ${seed}, after most were removed`)
    for (let rounds = 0; rounds < 10; rounds++) change()
    assert.deepEqual(namesIn(keys, order), keys.sorted, `Seed ${seed}, in the end`)
    leaves += order.leaves
  }
  assert.ok(leaves > 200 * scale, `${leaves} leaves`)
})

test('SortedKeys seeks a range while single keys come and go, also if hashes are reused (slow)', () => {
  for (let seed = 1; seed <= 9 * scale; seed++) {
    const random = new SeededRandom(seed)
    const keys = new Keys(random, [0xffff_ffff, 0xff00_003f, 0xe000_003f][seed % 3]!)
    const count = [30, 150, 1000][Math.floor(seed / 3) % 3]!
    const drawName = (): string => `${random.pick(['a', 'long name ', 'long names '])}${random.below(count)}`
    for (let left = count; left > 0; left--) keys.put(drawName(), random.between(1, 2))
    const order = new SortedKeys(keys.arena, keys.index, partition, undefined)
    order.fillAtOnce()
    keys.index.added = (_, hash, address) => order.add(address, hash)
    for (let round = 0; round < 100; round++) {
      for (let left = random.below(4); left > 0; left--) {
        keys.remove(random.pick([...keys.entries.keys()]))
        for (const { size } = keys.entries; keys.entries.size === size; ) keys.put(drawName(), random.between(1, 2))
      }
      const [low, high] = [drawName(), drawName()].sort() as [string, string]
      const wanted = keys.sorted.filter((id) => id.slice(2) >= low && id.slice(2) < high)
      assert.deepEqual(namesIn(keys, order, low, high), wanted, `Seed ${seed}, round ${round}`)
    }
  }
})

test('A shortened SortedKeys reports its range, and the next one continues from there (slow)', () => {
  const random = new SeededRandom(3)
  const keys = new Keys(random, 0xffff_ffff)
  for (let index = 0; index < 20_000; index++) keys.put(`{one}${index}`, 1)
  const found: string[] = []
  let from: { bucketId: number; key: Uint8Array } | undefined
  for (let orders = 0; ; orders++) {
    assert.ok(orders < 100, 'The iteration ends')
    const order = new SortedKeys(keys.arena, keys.index, partition, from)
    while (!order.isBuilt) {
      order.fill(500)
      while (order.leaves > 9) order.shorten()
    }
    const last = order.lastOf(order.leaves - 1)
    const names = namesIn(keys, order)
    assert.ok(order.covers(1, from?.key ?? noBytes))
    assert.equal(order.covers(0, noBytes), from === undefined)
    // An order includes the key that it starts at.
    found.push(...(from === undefined ? names : names.slice(1)))
    if (last === undefined) break
    assert.equal(names.at(-1), `1 ${textOf(last.key)}`)
    assert.equal(order.covers(last.bucketId, last.key), false)
    from = last
  }
  assert.deepEqual(found, keys.sorted)
})
