import assert from 'node:assert/strict'
import { test } from 'node:test'
import { key, simCluster } from '../../sim/cluster/strong-cluster.ts'

test('a strong request counts as one pending request, also at its own leader', () => {
  const { sim, client, leader, second } = simCluster('pending')
  for (const at of [leader, second]) {
    const attempts = Array.from({ length: 10 }, () => client.begin(at, key, 'value'))
    assert.equal(at.node.coordinator.pendingCount, attempts.length)
    sim.pass(1000)
    assert.ok(attempts.every(({ response }) => response !== undefined))
    assert.equal(at.node.coordinator.pendingCount, 0)
  }
})

test("a client's retry that the key may have forgotten is refused, and does not take a later time", () => {
  const { sim, client, second } = simCluster('late retry')
  const issuedAtMs = second.clock.epochMs() - 120_000
  const [first, retry] = [false, true].map((isRepeat, index) => {
    const attempt = client.begin(second, `new ${index}`, 'value', { identity: { id: 7 + index, issuedAtMs, isRepeat } })
    sim.pass(1000)
    return attempt
  })
  assert.equal(first!.error, undefined)
  assert.deepEqual([retry!.response, retry!.error?.outcome], [undefined, 'unknown'])
})
