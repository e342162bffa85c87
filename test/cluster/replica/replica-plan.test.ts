import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeSpeed, ReplicaMap } from '../../../src/cluster/replica/replica-map.ts'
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

test('ReplicaPlans.relayOf() takes a slow relay after a fast one, but before one that is stalled or refuses', () => {
  const speeds: Record<string, NodeSpeed> = { a: 'slow', b: 'stalled', c: 'normal' }
  const replicaMap: Partial<ReplicaMap> = { isAlive: () => true, speedOf: (node) => speeds[node]! }
  const plans = new ReplicaPlans('self', () => replicaMap as ReplicaMap)
  const site = { target: 'site:west', nodes: [...'abc'] }
  const relays = (): string => [0, 1, 2].map((attempt) => plans.relayOf(site, attempt)).join('')
  assert.equal(relays(), 'ccc')
  plans.avoidRelay(site, 'c')
  assert.equal(relays(), 'aaa')
  plans.avoidRelay(site, 'a')
  assert.equal(relays(), 'abc')
})
