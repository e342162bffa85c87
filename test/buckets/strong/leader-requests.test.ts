import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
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
  const identity = { id: 1, issuedAtMs: second.clock.epochMs() }
  const first = client.begin(second, key, 'once', { identity })
  sim.pass(100)
  // These writes fill the key's reply cache, which evicts the first client's response.
  for (let id = 2; id < 300; id++) client.begin(second, key, 'other', { identity: { id } })
  sim.pass(Limits.repeatMsMax + 1000)
  // The refusal names the time of this write. With that time, the retry would count as a new request.
  client.begin(second, key, 'latest', { identity: { id: 300 } })
  sim.pass(100)
  const retry = client.begin(second, key, 'once', { identity: { ...identity, isRepeat: true } })
  sim.pass(1000)
  assert.deepEqual([first.isDone, first.error], [true, undefined])
  assert.deepEqual([retry.response, retry.error?.outcome], [undefined, 'unknown'])
})
