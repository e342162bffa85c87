import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { partitionOfKey } from '../../../src/cluster/slots.ts'
import { leastReceipt, QuorumList } from '../../../src/replication/coordinator/quorum-list.ts'
import type { FoundPage } from '../../../src/replication/found.ts'
import type { Replica } from '../../../src/replication/replica/replica.ts'
import type { Routing } from '../../../src/replication/replica/routing.ts'
import type { ListRequestOptions, Receipt } from '../../../src/replication/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bytesOf } from '../../support/bytes.ts'
import { bucketOf } from '../../support/shard-fixture.ts'

const keyOfPartition = new Map(
  Array.from({ length: 20_000 }, (_, index) => bytesOf(`key${index}`)).map((key) => [partitionOfKey(key), key]),
)

/**
 * Lists on the node 'self'. `holder` is the only replica, and responds with one key per partition
 * and no sets. `rounds` has the number of partitions that each round requested.
 */
function listFrom(holder: string, limit: number, keyOf = keyOfPartition, options: Partial<ListRequestOptions> = {}) {
  const rounds: number[] = []
  const page: Replica['page'] = ({ partitions }, _, done) => {
    rounds.push(partitions.length)
    const writer = new ByteWriter()
    for (const key of partitions.flatMap((partition) => keyOf.get(partition) ?? [])) {
      writer.u16(key.length)
      writer.u32(0)
      writer.raw(key)
    }
    done(undefined, { entries: writer.toBytes(), covered: partitions.length, end: undefined, isDurable: true })
  }
  const routing: Partial<Routing> = {
    epoch: 1,
    siteOf: () => 'default',
    readersOf: () => [holder],
    isAlive: () => true,
  }
  const result: { error?: SunwiseError | undefined; found?: FoundPage | undefined } = {}
  new QuorumList({
    self: 'self',
    clock: new SimClock(),
    replicas: { of: () => ({ page }) as Replica },
    routing: () => routing as Routing,
    clusterKey: new Uint8Array(16),
  }).list(bucketOf(), { limit, values: false, r: 'one', ...options }, (error, found) =>
    Object.assign(result, { error, found }),
  )
  return { rounds, ...result }
}

test('QuorumList: accepts keys without sets only from its own replica', () => {
  assert.equal(listFrom('self', 10).found?.keys.length, 10)
  assert.equal(listFrom('other', 10).error?.code, 'INTERNAL')
})

test('QuorumList: a later round reads about as many partitions as will fill the page', () => {
  const { rounds, found } = listFrom('self', 164)
  assert.deepEqual(rounds, [64, 125])
  assert.equal(found?.keys.length, 164)
})

test('QuorumList: after a round without keys, one more round reads all other partitions', () => {
  const { rounds, found } = listFrom('self', 10, new Map())
  assert.deepEqual(rounds, [64, 960])
  assert.deepEqual([found?.keys, found?.cursor], [[], undefined])
})

test('QuorumList: the first page of a prefix reads all partitions in one round, and later pages read few', () => {
  const prefix = bytesOf('key')
  const first = listFrom('self', 10, keyOfPartition, { prefix })
  assert.deepEqual(first.rounds, [1024])
  assert.deepEqual(listFrom('self', 10, keyOfPartition, { prefix, cursor: first.found!.cursor! }).rounds, [64])
})

test('leastReceipt(): a page is only as durable as its least durable partition', () => {
  const of = (acks: number, durable: boolean): Receipt => ({ acks, replicas: 3, degraded: false, durable, epoch: 1 })
  assert.deepEqual(leastReceipt(of(2, true), of(2, false)), of(2, false))
  assert.deepEqual(leastReceipt(of(3, false), of(2, true)), of(2, false))
  assert.deepEqual(leastReceipt(of(2, true), of(3, true)), of(2, true))
  assert.deepEqual(leastReceipt(of(3, true), of(1, true)), of(1, true))
})
