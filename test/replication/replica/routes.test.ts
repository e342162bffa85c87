import assert from 'node:assert/strict'
import { test } from 'node:test'
import { quorumLevel } from '../../../src/replication/quorum.ts'
import { type PartitionRoute, Routes } from '../../../src/replication/replica/routes.ts'
import type { Routing } from '../../../src/replication/replica/routing.ts'

/** Returns the route of a partition in one site. Nodes named `a...` are alive, `s...` suspected, and others down. */
function routeOf(
  self: string,
  writers: readonly (readonly string[])[],
  readers = writers[0]!,
): [Routes, PartitionRoute] {
  const routing: Partial<Routing> = {
    epoch: 1,
    siteOf: () => 'default',
    readersOf: () => readers,
    writersOf: () => writers,
    isAlive: (node) => node.startsWith('a'),
    isSuspect: (node) => node.startsWith('s'),
    epochsAt: () => ({ epoch: 1, minEpoch: 1 }),
    holds: () => true,
  }
  const routes = new Routes(self, () => routing as Routing)
  return [routes, routes.of(0, 'site')]
}

test('Routes.waitsForSuspects() is true if a write fails now but may succeed once suspects respond', () => {
  const waits = (groups: readonly string[]): boolean => {
    const [routes, route] = routeOf(
      'a1',
      groups.map((group) => group.split(' ')),
    )
    return routes.waitsForSuspects(route, route.groups, quorumLevel)
  }
  assert.equal(waits(['a1 a2 s3']), false, 'A write with a live quorum does not wait')
  assert.equal(waits(['a1 s2 d3']), true)
  assert.equal(waits(['a1 d2 d3']), false, 'There is nothing to wait for')
  assert.equal(waits(['s1 d2 d3']), false, 'Waiting cannot complete the quorum')
  assert.equal(waits(['a1 a2 a3', 'a1 s2 d4']), true, 'Each group needs its quorum')
})

test('PartitionRoute.firstOf() prefers this node, then the readers, and asks a node with a stalled disk last', () => {
  const [, route] = routeOf('c', [[...'abc'], [...'dbc']], [...'bac'])
  const orderOf = (stalled: number): string => {
    let order = ''
    for (let left = route.writers; left !== 0; left &= ~(1 << route.firstOf(left, stalled)))
      order += route.nodes[route.firstOf(left, stalled)]
    return order
  }
  assert.deepEqual([orderOf(0), orderOf(route.self)], ['cbad', 'badc'])
})
