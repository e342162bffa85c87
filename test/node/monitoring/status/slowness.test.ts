import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SlowNodes } from '../../../../src/cluster/membership/slow-nodes.ts'
import type { SpeedSample } from '../../../../src/cluster/membership/speed-messages.ts'
import { isLasting, slownessDetail, slownessText } from '../../../../src/node/monitoring/status/slowness.ts'

const healthy: SpeedSample = { lateMs: 0.2, cpuShare: 0.2, roundTripMs: 0.5, syncMs: 1 }

/** A node with two healthy peers. `peer` receives its declarations. */
function declaringNode() {
  let [nowMs, own] = [0, healthy]
  const options = {
    measureSpeed: () => own,
    isStalled: () => false,
    isJoining: () => false,
    peers: () => ['a'],
    nearPeers: () => ['a', 'b'],
  }
  const peer = new SlowNodes({ ...options, self: 'a', send: () => {} })
  const node: SlowNodes = new SlowNodes({
    ...options,
    self: 'c',
    send: (to, message) => {
      if (message.type === 'declaration') peer.receive('c', message, nowMs)
      else node.receive(to, { type: 'response', sentMs: nowMs - own.roundTripMs!, sample: healthy }, nowMs)
    },
  })
  const run = (seconds: number, figures: Partial<SpeedSample>) => {
    own = { ...healthy, ...figures }
    for (const endMs = nowMs + 1000 * seconds; nowMs < endMs; nowMs += 100) node.tick(nowMs)
    const slowness = node.slownessOf()
    const text = slowness && slownessText('c', slownessDetail(slowness))
    return { text, sinceMs: slowness?.sinceMs, isProblem: slowness !== undefined && isLasting(slowness, nowMs) }
  }
  return { node, peer, run }
}

test('A slow node is described with its figures, which its peers learn too', () => {
  for (const [figures, text] of [
    [{ syncMs: 50 }, 'the disk of c is slow (50 ms per sync, against 1 ms at its peers)'],
    [{ lateMs: 30 }, 'the CPU of c is slow (30 ms of delay per timer, against 0.2 ms at its peers)'],
    [{ roundTripMs: 40, syncMs: 9 }, 'the network of c is slow (40 ms per round trip, against 0.5 ms at its peers)'],
  ] as const) {
    const { node, peer, run } = declaringNode()
    assert.equal(run(5, figures).text, text)
    assert.deepEqual(peer.slownessOf('c'), node.slownessOf())
  }
})

test('The figures of a slow node follow only large changes', () => {
  const { run } = declaringNode()
  run(5, { syncMs: 50 })
  assert.match(run(5, { syncMs: 56 }).text!, /50 ms per sync/)
  assert.match(run(5, { syncMs: 120 }).text!, /120 ms per sync/)
})

test('Slowness dates from its declaration, and is a problem after 20 s without a break, even if its cause changes', () => {
  const { run } = declaringNode()
  assert.equal(run(12, { syncMs: 50 }).sinceMs, 1500)
  assert.equal(run(8, {}).text, undefined)
  const { sinceMs, isProblem } = run(20, { syncMs: 50 })
  assert.deepEqual([sinceMs, isProblem], [21_500, false])
  const later = run(3, { lateMs: 30 })
  assert.match(later.text!, /CPU/)
  assert.deepEqual([later.sinceMs, later.isProblem], [sinceMs, true])
})
