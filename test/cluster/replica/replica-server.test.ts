/** Tests how a node responds to comparisons while its partitions change. The test decides when the shard responds. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../src/base/bytes.ts'
import type { LocalShards } from '../../../src/cluster/replica/local-shards.ts'
import { decodePartitionMessage, type PartitionMessage } from '../../../src/cluster/replica/partition-messages.ts'
import type { ReplicaMap } from '../../../src/cluster/replica/replica-map.ts'
import { ReplicaServer, type ReplicaServerOptions } from '../../../src/cluster/replica/replica-server.ts'
import { CompareVerb } from '../../../src/engine/shard/command.ts'
import { encodeSummary } from '../../../src/engine/shard/partition-summary.ts'
import { replicasOf } from '../replicas-double.ts'

const head = { requestId: 0xc000_0001, epoch: 1, minEpoch: 0, timeoutMs: 1000 }

class Fixture {
  resets = 0
  bootId = 1
  generation = 0
  isCopying = false
  /** Number of next messages that the send queue refuses. */
  refusals = 0
  /** Pending requests to the shard. */
  readonly queries: (() => void)[] = []
  readonly said: PartitionMessage[] = []
  readonly #shards: Pick<LocalShards, 'isResyncing' | 'compare'> = {
    isResyncing: () => false,
    compare: (verb, _partition, _payload, _timeoutMs, done) => {
      this.queries.push(() => {
        const summary = { generation: this.generation, root: new Uint8Array(8), stable: noBytes, dotSet: noBytes }
        done(undefined, verb === CompareVerb.summary ? encodeSummary(summary) : Uint8Array.of(this.generation, 0, 0, 0))
      })
    },
  }
  readonly #replica = new ReplicaServer({
    handedOverEpoch: () => 0,
    bootId: () => this.bootId,
    resetsOf: () => this.resets,
    repairFirst: () => {},
    isCopying: (partition) => this.isCopying && partition === 3,
    promisedTerms: { highestOf: () => 77, isLatest: () => true },
    isRetiredBucket: () => false,
    replicaMap: () =>
      ({ epoch: 1, accepts: () => true, holds: (partition: number) => partition < 5 }) as unknown as ReplicaMap,
    localShards: this.#shards as LocalShards,
    replicas: replicasOf('n0', this.#shards),
    send: (_to, bytes) => this.refusals-- <= 0 && this.said.push(decodePartitionMessage(bytes)!) > 0,
  } as Partial<ReplicaServerOptions> as ReplicaServerOptions)

  summarize(partitions: readonly number[], isResyncing = false): void {
    const requests = partitions.map((partition) => ({ partition, stable: noBytes, isResyncing }))
    this.#replica.receive('n1', { type: 'summarize', ...head, requests })
  }

  request(): void {
    const request = { partition: 3, numbers: new Uint8Array(2), stable: noBytes, isResyncing: false }
    this.#replica.receive('n1', { type: 'compare', ...head, of: 'children', ...request })
  }

  /** The summaries in all responses. */
  get summaries() {
    return this.said.flatMap((said) => (said.type === 'summarizeResponse' ? said.summaries : []))
  }

  respondToAll(): void {
    while (this.queries.length > 0) this.queries.shift()!()
  }
}

test('ReplicaServer summarizes the partitions that it holds, in one response', () => {
  const fixture = new Fixture()
  fixture.summarize([2, 3, 9])
  assert.equal(fixture.queries.length, 2, 'All requests go to the shard at once')
  fixture.respondToAll()
  assert.equal(fixture.said.length, 1)
  assert.deepEqual(
    fixture.summaries.map(({ partition, promised }) => [partition, promised]),
    [
      [2, 77],
      [3, 77],
    ],
  )
})

test('ReplicaServer summarizes a partition that a transfer is filling only for a resync', () => {
  for (const isResyncing of [false, true]) {
    const fixture = new Fixture()
    fixture.isCopying = true
    fixture.summarize([2, 3], isResyncing)
    fixture.respondToAll()
    assert.deepEqual(
      fixture.summaries.map(({ partition }) => partition),
      isResyncing ? [2, 3] : [2],
    )
  }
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

test('ReplicaServer gives no summary of a partition that is dropped, or whose shard restarts, meanwhile', () => {
  for (const change of ['resets', 'bootId'] as const) {
    const fixture = new Fixture()
    fixture.summarize([3])
    fixture[change]++
    fixture.respondToAll()
    assert.deepEqual([fixture.said.length, fixture.summaries], [1, []], change)
  }
})

test('ReplicaServer repeats the boot id of a summary only if no data may have been lost since', () => {
  // Otherwise, the peer would treat missing keys as deleted.
  for (const change of [undefined, 'resets', 'bootId', 'generation'] as const) {
    for (let responses = 0; responses < 3; responses++) {
      const fixture = new Fixture()
      fixture.summarize([3])
      fixture.respondToAll()
      fixture.request()
      for (let index = 0; index < responses; index++) fixture.queries.shift()!()
      if (change !== undefined) fixture[change]++
      fixture.respondToAll()
      const said = fixture.said[1]!
      const isSame = said.type === 'compareResponse' && said.bootId === fixture.summaries[0]!.bootId
      assert.equal(isSame, change === undefined, `${change} after ${responses} responses`)
    }
  }
})
