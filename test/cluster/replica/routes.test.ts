import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type PartitionRoute, Routes } from '../../../src/cluster/replica/routes.ts'
import type { Routing } from '../../../src/cluster/replica/routing.ts'

/** Returns the route of a partition in one site. */
function routeOf(self: string, writers: readonly (readonly string[])[], readers: readonly string[]): PartitionRoute {
  const routing: Partial<Routing> = {
    epoch: 1,
    siteOf: () => 'default',
    readersOf: () => readers,
    writersOf: () => writers,
    epochsAt: () => ({ epoch: 1, minEpoch: 1 }),
    holds: () => true,
  }
  return new Routes(self, () => routing as Routing).of(0, 'site')
}

test('PartitionRoute.firstOf() prefers this node, then the readers, and asks a node with a stalled disk last', () => {
  const route = routeOf('c', [[...'abc'], [...'dbc']], [...'bac'])
  const orderOf = (stalled: number): string => {
    let order = ''
    for (let left = route.writers; left !== 0; left &= ~(1 << route.firstOf(left, stalled)))
      order += route.nodes[route.firstOf(left, stalled)]
    return order
  }
  assert.deepEqual([orderOf(0), orderOf(route.self)], ['cbad', 'badc'])
})
