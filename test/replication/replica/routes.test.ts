import assert from 'node:assert/strict'
import { test } from 'node:test'
import { quorumLevel } from '../../../src/replication/quorum.ts'
import { PartitionRoute, Routes } from '../../../src/replication/replica/routes.ts'
import type { Routing } from '../../../src/replication/replica/routing.ts'

/** Nodes named `a...` are alive, `s...` are suspected, and all others are down. */
const routing = {
  isAlive: (node: string) => node.startsWith('a'),
  isSuspect: (node: string) => node.startsWith('s'),
} as Routing

test('Routes.waitsForSuspects() is true if a write fails now but may succeed once suspects respond', () => {
  const waits = (groups: readonly string[], fallbacks = 0): boolean => {
    const writers = groups.map((group) => group.split(' '))
    const route = new PartitionRoute(1, 'a1', writers, writers[0]!)
    return new Routes('a1', () => routing).waitsForSuspects(route, route.groups, quorumLevel, fallbacks)
  }
  assert.equal(waits(['a1 a2 s3']), false, 'A write with a live quorum does not wait')
  assert.equal(waits(['a1 s2 d3']), true)
  assert.equal(waits(['a1 d2 d3']), false, 'There is nothing to wait for')
  assert.equal(waits(['a1 s2 d3'], 1), false, 'A fallback completes the quorum')
  assert.equal(waits(['s1 d2 d3']), false, 'Waiting cannot complete the quorum')
  assert.equal(waits(['a1 a2 a3', 'a1 s2 d4']), true, 'Each group needs its quorum')
})

test('PartitionRoute.firstOf() prefers this node, then the readers, and asks a node with a stalled disk last', () => {
  const route = new PartitionRoute(
    1,
    'c',
    [
      ['a', 'b', 'c'],
      ['d', 'b', 'c'],
    ],
    ['b', 'a', 'c'],
  )
  const orderOf = (stalled: number): string => {
    let order = ''
    for (let left = route.writers; left !== 0; left &= ~(1 << route.firstOf(left, stalled)))
      order += route.nodes[route.firstOf(left, stalled)]
    return order
  }
  assert.deepEqual([orderOf(0), orderOf(route.self)], ['cbad', 'badc'])
})
