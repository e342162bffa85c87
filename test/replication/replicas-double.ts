import assert from 'node:assert/strict'
import { Replicas, type ReplicasOptions } from '../../src/replication/replica/replicas.ts'
import { Promises } from '../../src/replication/strong/promises.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'

/** Returns the replicas as `self` sees them. `shards` has only the calls that the test expects. */
export function replicasOf(
  self: string,
  shards: Partial<ReplicasOptions['localShards']>,
  calls: ReplicasOptions['calls'] = { request: () => assert.fail('No peer is called') },
  epoch = (): number => 1,
): Replicas {
  const catalog = new SimCatalog()
  return new Replicas({
    self,
    localShards: shards as ReplicasOptions['localShards'],
    hints: { keep: () => assert.fail('This node is no fallback') },
    calls,
    promises: new Promises({
      catalog,
      routing: () => ({ changedAt: () => 1, writersOf: () => [] }),
      advance: (done) => done(undefined),
    }),
    routing: () => ({ epoch: epoch(), epochsAt: () => ({ epoch: epoch(), minEpoch: epoch() }) }),
  })
}
