/** Leaders and origins leave a slow node and return to it, and otherwise stay where they are. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../../src/base/bytes.ts'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { slowCauses } from '../../../../src/cluster/membership/member-state.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { noEdit } from '../../../../src/model/versions/merging/edit.ts'
import { toBytes } from '../../../support/bytes.ts'
import { setNx } from '../merging/merging-workload.ts'
import { refuseEntries } from '../sim-client.ts'
import { LoadedCluster } from './loaded-cluster.ts'
import { slowDown } from './slow-nodes.ts'

const minuteMs = 60_000
const light = { everyMs: 200 }

for (const [kind, role] of [
  ['strong', 'leader'],
  ['merging', 'origin'],
] as const) {
  test(`Slow nodes: the ${role} leaves a slow node, and returns after its recovery (slow)`, () => {
    for (const cause of slowCauses) {
      using cluster = new LoadedCluster(kind, { leadershipWaitMs: 2000 })
      const [slow, substitute] = cluster.replicas
      const load = { ...light, keys: [cluster.key] }
      const recover = slowDown(cluster.sim, slow, cause)
      cluster.run(15_000, load)
      assert.deepEqual(cluster.appliers.get(cluster.key), [slow.name, substitute.name], cause)
      recover()
      cluster.run(12_000, load)
      assert.deepEqual(cluster.appliers.get(cluster.key), [slow.name, substitute.name, slow.name], cause)
    }
  })

  test(`Slow nodes: no ${role} moves while no node is slow, although another site is far (slow)`, () => {
    using cluster = new LoadedCluster(kind, { nodes: 6, sites: [3, 3] })
    const at = cluster.sim.nodes.slice(0, 3)
    // Each site has its own origins.
    for (const key of cluster.keys) cluster.run(1, { at, keys: [key] })
    const { moves } = cluster
    cluster.run(10_000, { at })
    assert.deepEqual([cluster.moves, cluster.everDeclared], [moves, []])
  })

  test(`Slow nodes: no ${role} moves while all nodes, or two of three, are equally slow (slow)`, () => {
    for (const cause of slowCauses) {
      for (const count of [2, 3]) {
        using cluster = new LoadedCluster(kind)
        for (const node of cluster.replicas.slice(0, count)) slowDown(cluster.sim, node, cause)
        cluster.run(15_000, light)
        assert.deepEqual([cluster.moves, cluster.everDeclared], [0, []], `${cause} at ${count} nodes`)
      }
    }
  })

  test(`Slow nodes: the ${role} stays if most replicas of its key have declared themselves slow (slow)`, () => {
    using cluster = new LoadedCluster(kind, { nodes: 7 })
    const [first, second] = cluster.replicas
    for (const node of [second, first]) {
      slowDown(cluster.sim, node, 'disk')
      cluster.run(5000)
    }
    cluster.run(1000, { keys: [cluster.key] })
    assert.deepEqual([first.declared, second.declared], ['disk', 'disk'])
    assert.deepEqual(cluster.appliers.get(cluster.key), [first.name])
  })

  for (const [nodes, tier] of [
    [7, 'slow'],
    [50, 'nightly'],
  ] as const) {
    test(`Slow nodes: among ${nodes} nodes, the ${role} of a hot key is only busy (${tier})`, (t) => {
      using cluster = new LoadedCluster(kind, { nodes })
      const { sim, key, keys } = cluster
      const [hot] = cluster.replicas
      const latesMs: number[] = []
      const { recordTick } = hot.speed
      t.mock.method(hot.speed, 'recordTick', (dueMs: number) => {
        latesMs.push(sim.events.nowMs - dueMs)
        recordTick.call(hot.speed, dueMs)
      })
      for (const { speed } of sim.nodes) speed.messageMs = 25
      // Nine of ten requests are for the hot key.
      cluster.run(15_000, {
        keys: [...keys, ...new Array(9 * keys.length).fill(key)],
        everyMs: kind === 'strong' ? 40 : 60,
      })
      const lateMs = latesMs.reduce((sum, ms) => sum + ms) / latesMs.length
      assert.ok(lateMs > 12, `The load must make the node late enough to seem slow, but it is ${lateMs} ms late`)
      assert.deepEqual([cluster.appliers.get(key), cluster.everDeclared], [[hot.name], []])
    })
  }

  for (const [minutes, fastSeconds, movesMax, tier] of [
    [3, 9, 3, 'slow'],
    [60, 45, 10, 'nightly'],
    [60, 100, 72, 'nightly'],
  ] as const) {
    test(`Slow nodes: a node that relapses after ${fastSeconds} s moves its ${role} at most ${movesMax} times in ${minutes} minutes (${tier})`, (t) => {
      using cluster = new LoadedCluster(kind)
      const { sim, key } = cluster
      while (sim.events.nowMs < minutes * minuteMs) {
        const recover = slowDown(sim, cluster.replicas[0], 'disk')
        cluster.run(4000, { ...light, keys: [key] })
        recover()
        cluster.run(1000 * fastSeconds, { keys: [key], everyMs: 1000 })
      }
      t.diagnostic(`${cluster.moves} moves`)
      assert.ok(cluster.moves >= 1 && cluster.moves <= movesMax, `${cluster.moves} moves`)
    })
  }
}

test('Slow nodes: the substitute takes over partitions ahead of their requests (slow)', () => {
  using cluster = new LoadedCluster('strong')
  const [slow, substitute] = cluster.replicas
  slowDown(cluster.sim, slow, 'cpu')
  cluster.sim.pass(5000)
  assert.equal(cluster.leaderOf(cluster.key).name, substitute.name)
})

const claimOf = (id: number) =>
  ({ op: 'edit', edit: { ...noEdit, claim: { id, step: 'take', observed: noBytes } } }) as const

for (const [command, features, writeOf] of [
  ['SET NX', ['nx'], (id: number) => setNx(`${id}`)],
  ['RENAME', [], claimOf],
] as const) {
  test(`Slow nodes: ${command} has one winner, although only some nodes know that its origin is slow (slow)`, (t) => {
    using cluster = new LoadedCluster('merging', { features })
    const { sim, key } = cluster
    const [slow, informed, uninformed] = cluster.replicas
    if (command === 'SET NX') cluster.client.delete(slow, key)
    t.mock.method(uninformed.node.peers.slowNodes, 'stateOf', () => undefined)
    slowDown(sim, slow, 'disk')
    cluster.run(4000, { keys: cluster.keys.slice(1) })
    assert.equal(informed.node.peers.speedOf(slow.nodeId), 'slow')
    const wins: boolean[] = []
    for (const [index, at] of [informed, uninformed].entries()) {
      const write = { ...writeOf(index + 1), key: toBytes(key) }
      at.act(({ router }) => router.mutate(sim.bucket, write, (error) => wins.push(error === undefined)))
    }
    sim.pass(1000)
    assert.deepEqual([wins.sort(), cluster.appliers.get(key)], [[false, true], [slow.name]])
  })
}

const diskFailed = new SunwiseError('DISK_FAILED', 'Refused by the test', { outcome: 'none' })
const obstacles: Record<string, (cluster: LoadedCluster) => void> = {
  'is full': ({ replicas }) => replicas[1].reportFullDisk(),
  'fails as a leader': ({ replicas }) =>
    refuseEntries(replicas[1], ({ kind }) => (kind === FrameKind.apply ? diskFailed : undefined)),
  'cannot reach the third replica': ({ sim, replicas }) => sim.network.cut(replicas[1].name, replicas[2].name),
  'does not hear the third replica': ({ sim, replicas }) => sim.network.cut(replicas[2].name, replicas[1].name),
  'cannot reach a coordinator': ({ sim, replicas }) => {
    sim.network.cut(replicas[1].name, sim.nodes.find((node) => !replicas.includes(node))!.name)
  },
}

for (const [obstacle, begin] of Object.entries(obstacles)) {
  test(`Slow nodes: leaders do not take turns if the substitute ${obstacle} (slow)`, () => {
    using cluster = new LoadedCluster('strong', { nodes: 4 })
    const [slow] = cluster.replicas
    const load = { ...light, keys: [cluster.key] }
    begin(cluster)
    cluster.run(3000, load)
    slowDown(cluster.sim, slow, 'disk')
    // The third replica prefers other leaders to itself, so it is the likeliest to bring the slow one back.
    cluster.run(10_000, { ...load, at: [cluster.replicas[2]] })
    cluster.run(10_000, load)
    assert.equal(slow.declared, 'disk')
    assert.ok(cluster.moves <= 3, `The leaders were ${cluster.appliers.get(cluster.key)}`)
  })
}

test('Slow nodes: a node notices slow links, although its next ping leaves before the pong arrives (slow)', (t) => {
  for (const byMs of [300, 330, 520]) {
    using cluster = new LoadedCluster('strong')
    const [slow] = cluster.replicas
    slowDown(cluster.sim, slow, 'network', byMs)
    const { mock } = t.mock.method(slow.node.peers.slowNodes.detector, 'recordRoundTrip')
    cluster.run(3000)
    const shortestMs = Math.min(...mock.calls.map((call) => call.arguments[0]))
    assert.ok(shortestMs >= byMs, `A round trip of ${byMs} ms was timed as ${shortestMs} ms`)
    assert.equal(slow.declared, 'network', `round trips of ${byMs} ms`)
  }
})
