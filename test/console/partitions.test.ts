import assert from 'node:assert/strict'
import { test } from 'node:test'
import { stages } from '../../src/cluster/topology/topology.ts'
import { partitionsOf, type RingNode, runsOf } from '../../src/console/pages/ring/partitions.ts'

function nodes(down = '', behind = ''): RingNode[] {
  return [...'abcd'].map((name) => ({
    nodeId: name,
    name,
    liveness: down.includes(name) ? 'down' : 'up',
    isBehind: behind.includes(name),
  }))
}

/** Describes a partition on a, b and c as "state: replica replica ...". */
function describe(stage: string, planned: string, all = nodes(), failing: number[] = []): string {
  const ring = { epoch: 1, partitions: [{ partition: 0, stage, replicas: [...'abc'], planned: [...planned] }] }
  const { state, replicas, leaving } = partitionsOf(ring, all, new Set(failing))[0]!
  return `${state}: ${[...replicas, ...leaving].map(({ node, state }) => `${node.name}=${state}`).join(' ')}`
}

test('Ring: the state of a partition follows from the replicas that have its data', () => {
  assert.equal(describe('stable', 'abc', nodes('d')), 'healthy: a=held b=held c=held')
  assert.equal(describe('stable', 'abc', nodes('', 'b')), 'recovering: a=held b=behind c=held')
  assert.equal(describe('stable', 'abc', nodes('b', 'b')), 'degraded: a=held b=down c=held')
  assert.equal(describe('stable', 'abc', nodes('bc'), [0]), 'unavailable: a=held b=down c=down')
  assert.equal(describe('streaming', 'abd', nodes('bc'), [0]), 'unavailable: a=held b=down d=copying c=down')
  assert.equal(describe('writeBothReadNew', 'abd', nodes('bc')), 'degraded: a=held b=down d=copying c=down')
})

test('Ring: a partition is moving in every stage of its move', () => {
  assert.deepEqual(Object.fromEntries(stages.map((stage) => [stage, describe(stage, 'abd')])), {
    stable: 'moving: a=held b=held d=planned c=leaving',
    writeBothReadOld: 'moving: a=held b=held d=copying c=leaving',
    streaming: 'moving: a=held b=held d=copying c=leaving',
    writeBothReadNew: 'moving: a=held b=held d=copying c=leaving',
    cleanUp: 'moving: a=held b=held d=copying c=leaving',
  })
})

test('Ring: partitions with the same replicas are neighbours, and those that have moved come first', () => {
  const partitions = [
    { stage: 'stable', replicas: ['a'], planned: ['b'] },
    { stage: 'stable', replicas: ['a'] },
    { stage: 'streaming', replicas: ['a'], planned: ['b'] },
    { stage: 'stable', replicas: ['b'] },
    { stage: 'stable', replicas: ['a'] },
  ].map((entry, partition) => ({ ...entry, partition }))
  const sorted = partitionsOf({ epoch: 1, partitions }, nodes(), new Set())
  assert.equal(sorted.map(({ id }) => id).join(), '1,4,3,2,0')
  const runs = runsOf(sorted, ({ state }) => state).map(({ item, start, end }) => `${item.state} ${start}-${end}`)
  assert.deepEqual(runs, ['healthy 0-3', 'moving 3-5'])
})

test('Ring: a full disk degrades a partition, and a new order of its replicas is not a move', () => {
  const full = nodes().with(0, { ...nodes()[0]!, condition: { text: 'disk full', severity: 'critical' } })
  assert.match(describe('stable', 'abc', full), /^degraded/)
  assert.match(describe('stable', 'abc', full, [0]), /^unavailable/)
  assert.match(describe('stable', 'bac'), /^healthy/)
})

test('Ring: the replicas of a site are on neighbouring tracks', () => {
  const inSites = nodes().map((node, index) => ({ ...node, site: index % 2 === 0 ? 'east' : 'west' }))
  const ring = { epoch: 1, partitions: [{ partition: 0, stage: 'stable', replicas: [...'dcba'] }] }
  const { replicas } = partitionsOf(ring, inSites, new Set())[0]!
  assert.equal(replicas.map(({ node }) => node.name).join(''), 'cadb')
})
