/** Writers without a context never cause siblings. A read of siblings would throw in the library. */

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { standalone } from '../../../../src/buckets/router/standalone.ts'
import { Router } from '../../../../src/buckets/router.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { cases, seed as firstSeed } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { faultKinds, moveKinds, timeKinds } from '../faults/fault-kinds.ts'
import { SimClient } from '../sim-client.ts'
import { clusterKey, type SimNode } from '../sim-node.ts'

/** Runs clients that never send a context, and checks that no read or list shows two values. */
function checkRun(t: TestContext, options: Partial<ClusterSimOptions> & { readonly seed: string }): void {
  const sim = new ClusterSim({
    nodes: 3,
    operations: 300,
    faults: [...faultKinds, ...timeKinds],
    keys: ['a', 'b'],
    clients: 8,
    valueBytes: 100,
    hasNoContexts: true,
    ...options,
  })
  assert.deepEqual(sim.run().violations, [], `seed ${options.seed}`)
  const counts = sim.history.observations.flatMap(({ shown }) => (shown === 'present' ? [] : shown.length))
  assert.ok(Math.max(...counts) <= 1, `seed ${options.seed}`)
  expectCoverage(t, { valuesShown: Math.max(0, ...counts) }, ['valuesShown'])
  sim.dispose()
}

test('Blind writes: overlapping writes show one value, through faults and wrong clocks (slow)', (t) => {
  checkRun(t, { seed: `blind ${firstSeed}` })
})

test('Blind writes: no read shows siblings, at any level and while partitions move (nightly)', (t) => {
  for (let index = 0; index < cases(4); index++) {
    const seed = `blind ${firstSeed} ${index}`
    checkRun(t, { seed, w: 'one', degrades: true })
    checkRun(t, { seed, nodes: 5, faults: [...faultKinds, ...timeKinds, ...moveKinds] })
  }
})

/** Stores the value 'alone' as a node outside a cluster does. Simulated nodes are always members. */
function putAsSingleNode(sim: ClusterSim, { node, clock }: SimNode, context: Uint8Array | undefined): void {
  const common = { clock, localShards: node.localShards }
  const router = new Router({
    ...common,
    ...standalone(common, clusterKey),
    random: new SeededRandom('single'),
    durability: 'sync',
  })
  let outcome = 'pending'
  const write = { op: 'put', key: Buffer.from('key'), value: Buffer.from('alone'), options: { context } } as const
  router.mutate(sim.bucket, write, (error) => {
    outcome = error?.code ?? 'applied'
  })
  sim.pass(1000)
  assert.equal(outcome, 'applied')
}

/**
 * Lets a single node store a value, and a joining node begin a blind write before it has that
 * value. The joining node dies before its second pass. Returns what the first node then shows.
 */
function shownAfterFailedSecondPass(hasContext: boolean): string[] {
  const sim = new ClusterSim({ seed: 'grown', nodes: 2, members: 1, operations: 0, faults: [], keys: ['key'] })
  const client = new SimClient(sim).start()
  const [first, second] = sim.nodes as [SimNode, SimNode]
  putAsSingleNode(sim, first, hasContext ? client.get(first, 'key').context : undefined)
  sim.join(second.name)
  const partition = partitionOfKey(Buffer.from('key'))
  const isWriter = (): boolean => second.node.topology?.partitions[partition]?.stage === 'writeBothReadOld'
  assert.ok(sim.passUntil(isWriter, 3_600_000))
  sim.network.lag(first.name, second.name, 200)
  client.begin(second, 'key', 'later')
  assert.ok(sim.passUntil(() => client.held(first, 'key') === 'alone later', 1000))
  second.kill()
  const shown = client.values(first, 'key', 'one')
  sim.dispose()
  return shown
}

test('Blind writes: a failed write is not a sibling of a value from the time as a single node (slow)', () => {
  assert.deepEqual(shownAfterFailedSecondPass(false), ['later'])
})

test('Blind writes: a failed write does not hide a value that was written with a context (slow)', () => {
  assert.deepEqual(shownAfterFailedSecondPass(true), ['alone', 'later'])
})
