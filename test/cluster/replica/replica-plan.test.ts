import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReplicaMap } from '../../../src/cluster/replica/replica-map.ts'
import { type ReplicaPlan, ReplicaPlans } from '../../../src/cluster/replica/replica-plan.ts'

/** Returns the replica plan of a partition in one site. */
function routeOf(self: string, writers: readonly (readonly string[])[], readers: readonly string[]): ReplicaPlan {
  const replicaMap: Partial<ReplicaMap> = {
    epoch: 1,
    siteOf: () => 'default',
    readersOf: () => readers,
    writersOf: () => writers,
    epochsAt: () => ({ epoch: 1, minEpoch: 1 }),
    holds: () => true,
  }
  return new ReplicaPlans(self, () => replicaMap as ReplicaMap).of(0, 'site')
}

test('ReplicaPlan.firstOf() prefers this node, then the readers, and asks a node with a stalled disk last', () => {
  const plan = routeOf('c', [[...'abc'], [...'dbc']], [...'bac'])
  const orderOf = (stalled: number): string => {
    let order = ''
    for (let left = plan.writers; left !== 0; left &= ~(1 << plan.firstOf(left, stalled)))
      order += plan.nodes[plan.firstOf(left, stalled)]
    return order
  }
  assert.deepEqual([orderOf(0), orderOf(plan.self)], ['cbad', 'badc'])
})
