import assert from 'node:assert/strict'
import { PromisedTerms } from '../../src/buckets/strong/promised-terms.ts'
import { RepairBudget } from '../../src/cluster/repair/repair-budget.ts'
import { Replicas, type ReplicasOptions } from '../../src/cluster/replica/replicas.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'
import { SimClock } from '../sim/sim-clock.ts'

/** Returns the promises of a node whose partitions have not moved since epoch 1. */
export function promisedTermsOf(catalog = new SimCatalog()): PromisedTerms {
  return new PromisedTerms({ catalog, replicaMap: () => ({ changedAt: () => 1 }), advance: (done) => done(undefined) })
}

/** Returns the replicas as `self` sees them. `shards` has only the calls that the test expects. */
export function replicasOf(
  self: string,
  shards: Partial<ReplicasOptions['localShards']>,
  parts: Partial<ReplicasOptions> = {},
): Replicas {
  return new Replicas({
    self,
    clock: new SimClock(),
    localShards: shards as ReplicasOptions['localShards'],
    hints: { keep: () => assert.fail('This node is not a fallback') },
    calls: { request: () => assert.fail('No peer is called') },
    packets: { submit: () => assert.fail('No entry goes to a peer') },
    promisedTerms: promisedTermsOf(),
    budget: new RepairBudget(new SimClock(), 1e12),
    replicaMap: () => ({ epoch: 1, epochsAt: () => ({ epoch: 1, minEpoch: 1 }) }),
    ...parts,
  })
}
