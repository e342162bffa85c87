/**
 * Tests how a node responds to comparisons while its partitions change. The test decides when the
 * shard responds.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LocalShards } from '../../../src/replication/replica/local-shards.ts'
import { decodePartitionMessage, type PartitionMessage } from '../../../src/replication/replica/partition-messages.ts'
import { ReplicaServer, type ReplicaServerOptions } from '../../../src/replication/replica/replica-server.ts'
import type { Routing } from '../../../src/replication/replica/routing.ts'
import { replicasOf } from '../replicas-double.ts'

class Fixture {
  drops = 0
  bootId = 1
  /** Number of next messages that the send queue refuses. */
  refusals = 0
  /** Pending requests to the shard. */
  readonly queries: (() => void)[] = []
  readonly said: PartitionMessage[] = []
  readonly #shards: Pick<LocalShards, 'isResyncing' | 'compare'> = {
    isResyncing: () => false,
    compare: (_verb, _partition, _payload, _timeoutMs, done) => {
      this.queries.push(() => done(undefined, new Uint8Array(4)))
    },
  }
  readonly #replica = new ReplicaServer({
    handedOverEpoch: () => 0,
    bootId: () => this.bootId,
    dropsOf: () => this.drops,
    repairFirst: () => {},
    promises: { highestOf: () => 77, isLatest: () => true },
    isRetiredBucket: () => false,
    routing: () => ({ epoch: 1, accepts: () => true, holds: () => true }) as unknown as Routing,
    localShards: this.#shards as LocalShards,
    replicas: replicasOf('n0', this.#shards),
    send: (_to, bytes) => this.refusals-- <= 0 && this.said.push(decodePartitionMessage(bytes)!) > 0,
  } as Partial<ReplicaServerOptions> as ReplicaServerOptions)

  request(): void {
    const head = { requestId: 0xc000_0001, epoch: 1, minEpoch: 0, timeoutMs: 1000, partition: 3 }
    const [numbers, stable] = [new Uint8Array(2), new Uint8Array(0)]
    this.#replica.receive('n1', { type: 'compare', ...head, of: 'children', numbers, stable })
  }

  respondToAll(): void {
    while (this.queries.length > 0) this.queries.shift()!()
  }
}

test('ReplicaServer responds to a comparison after a second check with the shard', () => {
  const fixture = new Fixture()
  fixture.request()
  assert.equal(fixture.queries.length, 4, 'All requests go to the shard at once')
  for (let responses = 0; responses < 4; responses++) fixture.queries.shift()!()
  assert.deepEqual(
    [fixture.queries.length, fixture.said.length],
    [1, 0],
    'The shard is queried again before the response',
  )
  fixture.respondToAll()
  assert.deepEqual(
    fixture.said.map((said) => said.type === 'compareResponse' && said.promised),
    [77],
  )
})

test('ReplicaServer sends a short failure if its response does not fit the send queue', () => {
  const fixture = new Fixture()
  fixture.refusals = 1
  fixture.request()
  fixture.respondToAll()
  assert.deepEqual(
    fixture.said.map((said) => said.type === 'failure' && [said.requestId, said.failure]),
    [[0xc000_0001, { code: 'OVERLOADED', outcome: 'none' }]],
  )
})

test('ReplicaServer fails a comparison if its partition is dropped or its shard restarts', () => {
  // Otherwise, the peer would treat missing keys as deleted.
  for (const change of ['drops', 'bootId'] as const) {
    for (let responses = 0; responses < 5; responses++) {
      const fixture = new Fixture()
      fixture.request()
      for (let index = 0; index < responses; index++) fixture.queries.shift()!()
      fixture[change]++
      fixture.respondToAll()
      assert.deepEqual(
        fixture.said.map((said) => said.type === 'failure' && said.failure.code),
        ['NOT_READY'],
        `${change} after ${responses} responses`,
      )
    }
  }
})
