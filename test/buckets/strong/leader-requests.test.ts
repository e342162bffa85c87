import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { RequestFlag } from '../../../src/engine/frames/request-frame.ts'
import { key, simCluster } from '../../sim/cluster/strong/strong-cluster.ts'

test('a strong request counts as one pending request, also at its own leader', () => {
  const { sim, client, leader, second } = simCluster('pending')
  for (const at of [leader, second]) {
    // Each comes from its own connection, so the router does not combine them.
    const attempts = Array.from({ length: 10 }, () => client.begin(at, key, 'value', { signal: { aborted: false } }))
    assert.equal(at.node.coordinator.pendingCount, attempts.length)
    sim.pass(1000)
    assert.ok(attempts.every(({ response }) => response !== undefined))
    assert.equal(at.node.coordinator.pendingCount, 0)
  }
})

test("a client's retry that the key may have forgotten is refused, and does not take a later time (slow)", () => {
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

test("a write that fails with its leader's timeout is sent again with the check of its deadline", () => {
  const { sim, client } = simCluster('shared timeout')
  const [leader, ...followers] = sim.replicasOf('fresh')
  // The followers respond only to pings, so the proposal that begins the partition's first term
  // times out. That fails the write that waits behind it, although the write has time left.
  for (const { node } of followers) node.localShards.submit = () => {}
  const service = leader!.node.coordinator.kinds.strong.leader
  const submit = service.submit.bind(service)
  const skipsCheck: boolean[] = []
  service.submit = (frame, handler, token) => {
    skipsCheck.push(frame.has(RequestFlag.ignoresClock))
    submit(frame, handler, token)
  }
  client.begin(followers[0]!, 'fresh', 'waiting', { timeoutMs: 4 * Limits.timeoutMsDefault })
  sim.pass(Limits.timeoutMsDefault - 200)
  skipsCheck.length = 0
  sim.pass(500)
  // Without the check, a copy that waits in the socket of a paused leader could replace a later write.
  assert.deepEqual(skipsCheck, [false])
})
