import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'

test('A transaction that reads fails if its values exceed readBytesMax, on every node (slow)', (t) => {
  const sim = new ClusterSim({ seed: 'large reads', nodes: 3, operations: 0, faults: [], consistency: 'strong' })
  t.after(() => sim.dispose())
  new SimClient(sim).start()
  sim.pass(3000)
  const keys = ['{t}a', '{t}b'].map((key) => Buffer.from(key))
  const outcomes: string[] = []
  const puts = keys.map((key) => ({ op: 'put', key, value: new Uint8Array(500) }) as const)
  sim.nodes[0]!.act(({ router }) =>
    router.transact(sim.bucket, puts, {}, (error) => outcomes.push(error?.code ?? 'ok')),
  )
  assert.ok(sim.passUntil(() => outcomes.length > 0, 20_000))
  assert.equal(outcomes.pop(), 'ok')
  const gets = Array.from({ length: 200 }, (_, at) => ({ op: 'get', key: keys[at % 2]! }) as const)
  for (const node of sim.nodes) {
    for (const [readBytesMax, expected] of [
      [99_999, 'RESPONSE_LIMIT'],
      [100_000, 'ok'],
    ] as const) {
      node.act(({ router }) =>
        router.transact(sim.bucket, gets, { readBytesMax }, (error) => outcomes.push(error?.code ?? 'ok')),
      )
      assert.ok(sim.passUntil(() => outcomes.length > 0, 20_000))
      assert.equal(outcomes.pop(), expected, node.name)
    }
  }
})
