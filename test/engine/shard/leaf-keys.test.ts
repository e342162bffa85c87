/** Tests the size of listings. A double plays the pass, because finding many keys of one leaf takes long. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { listLeaves } from '../../../src/engine/shard/leaf-keys.ts'
import type { EntryCollector } from '../../../src/engine/storage/partitions/partition-pass.ts'
import type { ShardStore } from '../../../src/engine/storage/store.ts'
import { LeafEntry } from '../../../src/engine/storage/tables/format/leaf-entry.ts'
import type { StepDone } from '../../../src/engine/storage/tables/reads/leaf-reads.ts'

/** Lists leaves of which leaf 7 has `mebibytes` of keys. Returns the number of leaves covered, or the error code. */
function list(leaves: readonly number[], mebibytes: number, isOneKey = false): number | string | undefined {
  const key = new Uint8Array(Limits.keyBytesMax)
  const entry = Object.assign(new LeafEntry(), { leaf: 7, u8: key, keyEnd: key.length })
  const passes = {
    follow: (_partition: number, collector: EntryCollector) => {
      for (let bytes = 0; bytes < mebibytes * 2 ** 20; bytes += key.length)
        collector.add(Object.assign(entry, { bucketId: isOneKey ? 1 : bytes }))
      return { leavesVisited: leaves.length }
    },
    step: (_pass: unknown, done: StepDone) => done(undefined, 0),
    leave: () => {},
  }
  let result: number | string | undefined
  listLeaves({ passes } as unknown as ShardStore, 0, leaves, (error, keys) => {
    result = error?.code ?? keys[0]
  })
  return result
}

test('listLeaves() lists a large leaf alone, and refuses one whose keys might not fit a message', () => {
  assert.equal(list([7, 8], 2), 1)
  assert.equal(list([5, 6, 7], 17), 2)
  assert.equal(list([7, 8], 17), 'UNPROCESSABLE')
})

test('listLeaves() lists a key once, also if it was purged and created again during the pass', () => {
  assert.equal(list([7, 8], 2, true), 2)
})
