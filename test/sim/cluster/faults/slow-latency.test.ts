/** One slow node must not slow down the requests that can do without it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { slowCauses } from '../../../../src/cluster/membership/member-state.ts'
import { bucketKinds, LoadedCluster, percentile, requestKinds } from './loaded-cluster.ts'
import { slowDown } from './slow-nodes.ts'

function assertAsFast(what: string, timesMs: readonly number[], usualTimesMs: readonly number[], share = 0.99): void {
  const [ms, usualMs] = [percentile(timesMs, share), percentile(usualTimesMs, share)]
  assert.ok(ms <= 2 * usualMs, `A ${what} takes ${ms.toFixed(1)} ms, and usually ${usualMs.toFixed(1)} ms`)
}

for (const [kindIndex, kind] of bucketKinds.entries()) {
  for (const [causeIndex, cause] of slowCauses.entries()) {
    for (const nodes of [3, 5]) {
      // The slow tier has each kind with each cause, in one of the two sizes.
      const tier = (nodes === 3) === ((kindIndex + causeIndex) % 2 === 0) ? 'slow' : 'nightly'
      test(`Slow nodes: the p99 of ${kind} buckets recovers in 5 s from a slow ${cause} at one of ${nodes} nodes (${tier})`, () => {
        using cluster = new LoadedCluster(kind, { nodes })
        const [slow] = cluster.replicas
        const load = { at: cluster.sim.nodes.filter((node) => node !== slow), kinds: requestKinds, everyMs: 13 }
        const usual = cluster.run(2000, load)
        assert.ok(Math.max(...Object.values(usual).flat()) < 15, 'A wait for the slow node must stand out')
        slowDown(cluster.sim, slow, cause)
        cluster.run(5000, { ...load, everyMs: 40 })
        const times = cluster.run(4000, load)
        for (const request of requestKinds) assertAsFast(request, times[request], usual[request])
        assert.deepEqual([cluster.everDeclared, slow.declared], [[slow.name], cause])
      })
    }
  }

  test(`Slow nodes: a coordinator with a slow disk writes to ${kind} buckets as fast as usual (slow)`, () => {
    using cluster = new LoadedCluster(kind)
    const [slow] = cluster.replicas
    const usual = cluster.run(2000, { at: [slow] })
    slowDown(cluster.sim, slow, 'disk')
    cluster.run(5000, { at: [slow] })
    assertAsFast('put', cluster.run(5000, { at: [slow] }).put, usual.put)
  })

  test(`Slow nodes: a slow node gets every write of ${kind} buckets, and keeps its clients (slow)`, () => {
    using cluster = new LoadedCluster(kind, { hintBytesMax: 0 })
    const { sim, keys } = cluster
    const [slow, fast] = cluster.replicas
    slowDown(sim, slow, 'disk')
    cluster.run(5000)
    for (const key of keys) {
      cluster.client.put(fast, key, 'latest')
      sim.pass(100)
      assert.match(Buffer.from(sim.held(slow, key)).toString(), /latest/)
    }
    assert.deepEqual([slow.declared, slow.node.peers.slowNodes.shedsClients], ['disk', false])
  })
}

test('Slow nodes: a coordinator reads around a slow link, for which no node is declared slow (slow)', () => {
  using cluster = new LoadedCluster('available')
  const [at, ...others] = cluster.replicas
  const load = { at: [at], kinds: ['get'], everyMs: 10 } as const
  const usual = cluster.run(1000, load)
  for (const { name } of others) {
    cluster.sim.network.endLags()
    cluster.sim.network.lag(at.name, name, 20)
    cluster.run(3000, load)
    // Now and then, a request must find out whether the link is still slow.
    assertAsFast('get', cluster.run(4000, load).get, usual.get, 0.8)
  }
  assert.deepEqual(cluster.everDeclared, [])
})

test('Slow nodes: a full substitute adds no delay to that of the slow leader (slow)', () => {
  using cluster = new LoadedCluster('strong')
  const [slow, substitute] = cluster.replicas
  const load = { keys: [cluster.key], everyMs: 170 }
  substitute.reportFullDisk()
  slowDown(cluster.sim, slow, 'disk')
  const undeclared = cluster.run(1000, load)
  cluster.run(4000, load)
  assert.deepEqual([slow.declared, cluster.moves], ['disk', 0])
  assertAsFast('put', cluster.run(5000, load).put, undeclared.put)
})
