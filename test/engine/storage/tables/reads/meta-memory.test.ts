import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { SharedCache, type SlabArea } from '../../../../../src/engine/storage/memory/shared-cache.ts'
import { MetaMemory } from '../../../../../src/engine/storage/tables/reads/meta-memory.ts'
import { createTableMemory } from '../../../../../src/engine/storage/tables/reads/table-view.ts'

const KiB = 1024

test('Metas that outgrow the budget take the frames of the caches, and new memory only after the last', () => {
  const memory = createTableMemory(4096 * KiB, 1024 * KiB)
  const caches = [new SharedCache(memory.blocks), new SharedCache(memory.records)] as const
  for (let way = 0; way < 8; way++) for (const cache of caches) cache.grow()
  const metas = new MetaMemory(memory, ...caches)
  metas.spareBytes = 64 * KiB
  const random = new SeededRandom('metas')
  const bytesOf = ({ slab, start, bytes }: SlabArea): Uint8Array => new Uint8Array(memory.metas[slab]!, start, bytes)
  const taken: { area: SlabArea; byte: number }[] = []
  const piece = new Int32Array(16).fill(-1)
  const ownSlab = Buffer.from(memory.metas[0]!)
  const touchesOwnSlabBeyond = (bytes: number): boolean => ownSlab.subarray(bytes, bytes + 4 * KiB).includes(1)
  while (caches[0].ways > 0) {
    assert.ok(!touchesOwnSlabBeyond(64 * KiB) && metas.spareBytes >= 0)
    const area = metas.take(1 + random.below(20 * KiB))
    taken.push({ area, byte: area.slab === 0 ? 1 : 2 + random.below(200) })
    bytesOf(area).fill(taken.at(-1)!.byte)
    if (random.chance(1, 3)) metas.give(taken.splice(random.below(taken.length), 1)[0]!.area)
    for (const cache of caches)
      for (let count = 0; count < 50; count++) cache.insert(1, random.below(10_000), piece, 0, piece, 0, 16, true)
  }
  assert.ok(metas.bytesUsed > 768 * KiB && metas.bytesTouched <= 1088 * KiB)
  for (const { area, byte } of taken) assert.ok(Buffer.alloc(area.bytes, byte).equals(bytesOf(area)))

  bytesOf(metas.take(2048 * KiB)).fill(1)
  assert.ok(touchesOwnSlabBeyond(64 * KiB))
  assert.throws(() => metas.take(3000 * KiB), { code: 'STORE_FULL' })
})
