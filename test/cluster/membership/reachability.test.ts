import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import type { MemberState } from '../../../src/cluster/membership/member-state.ts'
import { Reachability, silenceMs } from '../../../src/cluster/membership/reachability.ts'

const tickMs = 25

/** A node with peers `p0`, `p1` and so on. They respond to pings at once, unless they are `mute`. */
class Fixture {
  readonly mute = new Set<string>()
  readonly gossip = new Map<string, MemberState>()
  readonly far = new Set<string>()
  pings = 0
  nowMs = 0
  readonly pauses = new PauseMonitor({ monotonicMs: () => this.nowMs })
  readonly reachability: Reachability = new Reachability({
    self: 'self',
    membership: { stateOf: (nodeId) => this.gossip.get(nodeId) ?? 'alive' },
    pauses: this.pauses,
    isFar: (nodeId) => this.far.has(nodeId),
    ping: (nodeId) => {
      this.pings++
      if (!this.mute.has(nodeId)) this.reachability.responded(nodeId)
    },
  })

  constructor(peers: number, ageMs = 2000) {
    this.reachability.adopt(['self', ...Array.from({ length: peers }, (_, index) => `p${index}`)])
    this.pass(ageMs)
    this.pings = 0
  }

  pass(durationMs: number, each = (): void => {}): void {
    for (let passedMs = 0; passedMs < durationMs; passedMs += tickMs) {
      this.nowMs += tickMs
      this.pauses.tick()
      this.reachability.tick()
      each()
    }
  }
}

test('Reachability: an idle node sends at most eight pings a second, however large its cluster is', () => {
  for (const peers of [2, 8, 999]) {
    const fixture = new Fixture(peers)
    fixture.pass(10_000)
    assert.ok(Math.abs(fixture.pings - 10 * Math.min(peers, 8)) <= 1, `${fixture.pings} pings to ${peers} peers`)
  }
})

test('Reachability: responses make pings unnecessary', () => {
  const fixture = new Fixture(1)
  fixture.pass(10_000, () => {
    fixture.reachability.responded('p0')
    fixture.reachability.requested('p0')
  })
  assert.equal(fixture.pings, 0)
})

test('Reachability: in a large cluster, a request without a response reveals a silent member', () => {
  const fixture = new Fixture(999)
  fixture.mute.add('p1')
  for (const peer of ['p1', 'p2']) fixture.reachability.requested(peer)
  fixture.pass(silenceMs)
  assert.equal(fixture.reachability.stateOf('p1'), 'suspect')
  assert.equal(fixture.reachability.stateOf('p2'), 'alive', 'A slow request is harmless if pings get responses')
})

test('Reachability: a pause of this node makes no member silent', () => {
  const fixture = new Fixture(1)
  fixture.mute.add('p0')
  fixture.reachability.requested('p0')
  fixture.nowMs += 60_000
  fixture.pass(silenceMs / 2)
  assert.ok(fixture.reachability.isAlive('p0'))
})

test('Reachability: a member that responds stays alive, unless it has left', () => {
  const fixture = new Fixture(3)
  fixture.gossip.set('p0', 'suspect').set('p1', 'dead').set('p2', 'left')
  fixture.pass(5000, () => {
    assert.deepEqual(
      ['p0', 'p1', 'p2'].map((peer) => fixture.reachability.stateOf(peer)),
      ['alive', 'alive', 'left'],
    )
  })
})

test('Reachability: a lost member is suspect at once, gets no pings while dead, and returns by responding', () => {
  const fixture = new Fixture(1)
  fixture.mute.add('p0')
  fixture.reachability.lost('p0')
  assert.ok(fixture.reachability.isSuspect('p0'))
  fixture.gossip.set('p0', 'dead')
  fixture.pass(5000)
  assert.deepEqual([fixture.reachability.stateOf('p0'), fixture.pings], ['dead', 0])
  fixture.gossip.clear()
  fixture.pass(5000, () => assert.ok(fixture.reachability.isSuspect('p0')))
  fixture.mute.clear()
  fixture.pass(250)
  assert.ok(fixture.reachability.isAlive('p0'))
})

test('Reachability: a member is overdue later only while all members respond late', () => {
  for (const [slow, idleMs, expectedMs] of [
    [['p0'], 0, 400],
    [['p0', 'p1'], 0, 1000],
    [['p0', 'p1'], 3000, 400],
  ] as const) {
    const fixture = new Fixture(2)
    const { reachability, mute } = fixture
    for (const peer of slow) reachability.requested(peer)
    for (const peer of slow) mute.add(peer)
    fixture.pass(600)
    for (const peer of slow) reachability.responded(peer)
    mute.clear()
    fixture.pass(idleMs)
    mute.add('p0')
    reachability.requested('p0')
    fixture.pass(expectedMs - tickMs)
    assert.equal(reachability.isOverdue('p0'), false)
    fixture.pass(tickMs)
    assert.equal(reachability.isOverdue('p0'), true)
  }
})

test('Reachability: a member in another site is overdue later', () => {
  const fixture = new Fixture(2)
  const { reachability } = fixture
  fixture.far.add('p0')
  fixture.mute.add('p0')
  reachability.requested('p0')
  fixture.pass(800 - tickMs)
  assert.equal(reachability.isOverdue('p0'), false)
  fixture.pass(tickMs)
  assert.equal(reachability.isOverdue('p0'), true)
})

/** Returns the time until a member is gone. */
function timeUntilGoneMs(fixture: Fixture, peer: string): number {
  const beganMs = fixture.nowMs
  while (!fixture.reachability.isGone(peer) && fixture.nowMs < beganMs + 60_000) fixture.pass(tickMs)
  return fixture.nowMs - beganMs
}

test('Reachability: a node that has just started waits ten seconds for a member, unless that one has stopped', () => {
  const fixture = new Fixture(2, 0)
  for (const peer of ['p0', 'p1']) {
    fixture.mute.add(peer)
    fixture.reachability.lost(peer)
  }
  fixture.gossip.set('p1', 'left')
  assert.equal(timeUntilGoneMs(fixture, 'p1'), tickMs + silenceMs)
  timeUntilGoneMs(fixture, 'p0')
  assert.equal(fixture.nowMs, 10_000)
})

test('Reachability: a new member that fails before its first response is gone as soon as any other', () => {
  for (const [fail, expectedMs] of [
    [(fixture: Fixture) => fixture.reachability.lost('new'), silenceMs],
    [(fixture: Fixture) => fixture.reachability.requested('new'), silenceMs],
    [(fixture: Fixture) => fixture.gossip.set('new', 'left'), tickMs + silenceMs],
  ] as const) {
    const fixture = new Fixture(0)
    fixture.mute.add('new')
    fixture.reachability.adopt(['self', 'new'])
    fail(fixture)
    assert.equal(timeUntilGoneMs(fixture, 'new'), expectedMs, String(fail))
  }
})
