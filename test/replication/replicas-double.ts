import assert from 'node:assert/strict'
import { Replicas, type ReplicasOptions } from '../../src/replication/replica/replicas.ts'

/** Returns the replicas as `self` sees them. `shards` has only the calls that the test expects. */
export function replicasOf(
  self: string,
  shards: Partial<ReplicasOptions['replica']>,
  calls: ReplicasOptions['calls'] = { ask: () => assert.fail('No peer is called') },
  epoch = (): number => 1,
): Replicas {
  return new Replicas({
    self,
    replica: shards as ReplicasOptions['replica'],
    hints: { keep: () => assert.fail('This node is no fallback') },
    calls,
    routing: () => ({ epoch: epoch(), standingOf: () => ({ epoch: epoch(), fence: epoch() }) }),
  })
}
