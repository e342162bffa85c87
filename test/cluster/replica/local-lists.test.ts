import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { StoredPage } from '../../../src/cluster/replica/local-lists.ts'
import { LocalShards, type LocalShardsOptions } from '../../../src/cluster/replica/local-shards.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { toBytes } from '../../support/bytes.ts'
import { send } from '../../support/engine/shard-fixture.ts'

test('A refused list asks for the repair of all its partitions that lost data, not only of the first', () => {
  const refused: number[] = []
  const shards = new LocalShards({
    clock: new SimClock(),
    shards: { count: 1 },
    readerOf: () => ({ isResyncing: (partition: number) => partition !== 5 }),
    refused: (partition: number) => refused.push(partition),
    hashSeed: { low: 5, high: 6 },
  } as unknown as LocalShardsOptions)
  const range = { partitions: [4, 5, 6, 7], bucketId: 1, prefix: toBytes(''), after: undefined }
  const page = send<StoredPage>((done) =>
    shards.list({ ...range, limit: 1, bytesMax: 100, withValues: false }, 9, done),
  )
  assert.equal(page.error?.code, 'RESYNCING')
  assert.deepEqual(refused.sort(), [4, 6, 7])
})
