import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PartitionSizeCheck, readOversizedPartition } from '../../../src/engine/shard/oversized-partition.ts'
import { ControlWord } from '../../../src/engine/storage/shard-memory.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { toBytes } from '../../support/bytes.ts'
import { lowerLimits } from '../../support/limits.ts'
import { ListFixture } from './list-fixture.ts'

const namesOf = (prefix: string, count: number): string[] => Array.from({ length: count }, (_, at) => `${prefix}${at}`)

/** Returns a shard with these keys of 1 KB among others in tables, and a function that checks it. */
function shardWith(keys: readonly string[], isReplicated = false) {
  const fixture = new ListFixture({ seed: 1, segments: 12, mayCompact: true })
  if (isReplicated) assert.ok(fixture.store.partitions.track([partitionOfKey(toBytes(keys[0]!))], false))
  fixture.put(keys, 1000)
  fixture.put(namesOf('other', 100), 10_000)
  const { memory } = fixture.store.options
  const check = () => {
    const { readsNow, fetches } = fixture.disk
    new PartitionSizeCheck(fixture.store).tick(0)
    assert.deepEqual([fixture.disk.readsNow, fixture.disk.fetches], [readsNow, fetches], 'The check reads no table')
    return readOversizedPartition(memory.oversized)
  }
  return { control: new Int32Array(memory.control), check }
}

test('A partition is oversized near the limit of a table, of memory or of the disk (slow)', () => {
  const { control, check } = shardWith(namesOf('user:{big\n}:', 1000))
  assert.equal(check(), undefined)
  {
    using _ = lowerLimits({ partitionBytesWarn: 900_000 })
    const { bytes, keys, ...found } = check()!
    assert.deepEqual(found, { partition: partitionOfKey(toBytes('{big\n}')), limit: 'table', tag: 'big\\x0a' })
    assert.ok(bytes > 1e6 && bytes < 1.2e6 && Math.abs(keys - 1000) < 200, `${keys} keys in ${bytes} bytes`)
  }
  {
    using _ = lowerLimits({ jobMemoryShare: 1 / 64 })
    assert.equal(check()?.limit, 'memory')
  }
  control[ControlWord.diskFreeKiB] = 1500
  assert.equal(check()?.limit, 'disk')
  control[ControlWord.diskFreeKiB] = 3000
  assert.equal(check(), undefined)
})

test('An oversized partition names no tag unless most of its keys have it (slow)', () => {
  const tags = namesOf('', 10_000).filter((tag) => partitionOfKey(toBytes(tag)) === 7)
  const { check } = shardWith(tags.flatMap((tag) => namesOf(`{${tag}}`, 100)))
  using _ = lowerLimits({ partitionBytesWarn: 300_000 })
  assert.deepEqual([check()?.partition, check()?.tag], [7, undefined])
})

test('The size of a partition includes its leaf index, which counts against the limit of a table (slow)', () => {
  const keys = namesOf(`{big}${'k'.repeat(1000)}`, 500)
  const { check } = shardWith(keys, true)
  using _ = lowerLimits({ partitionBytesWarn: 300_000 })
  const { bytes } = check()!
  assert.ok(bytes > keys.length * 3000, `${bytes} bytes for two copies of each key, and its value`)
})
