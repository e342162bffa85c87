/**
 * Tests membership in simulated clusters: all members detect a crash, live members are not marked
 * dead, and traffic per member does not grow with the cluster.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Membership, membershipDefaults, membersKnownMax } from '../../../src/cluster/membership/membership.ts'
import { decodeMessage, encodeMessage, headBytesMax } from '../../../src/cluster/membership/messages.ts'
import { suspicionMs } from '../../../src/cluster/membership/suspicion.ts'
import { scale } from '../../tier.ts'
import { MembershipSim } from './membership-sim.ts'

const seconds = 1000

/** Starts a cluster and waits until all members know each other. */
function cluster(seed: string, count: number): MembershipSim {
  const sim = new MembershipSim(seed)
  sim.start(count)
  const tookMs = sim.runUntil(() => sim.hasConverged(), 120 * seconds)
  assert.ok(tookMs !== undefined, `${count} members find each other (seed ${seed})`)
  sim.run(2 * seconds)
  sim.observations.length = 0
  return sim
}

for (const count of [2, 3, 5, 30]) {
  test(`Membership: of ${count} members one crashes, and all see it down; it comes back, and all see it alive (slow)`, (t) => {
    for (let run = 0; run < Math.ceil(5 * scale); run++) {
      const seed = `crash ${count} ${run}`
      const sim = cluster(seed, count)
      const victim = sim.members[1 + sim.random.below(count - 1)]!
      sim.crash(victim)
      const tookMs = sim.runUntil(() => sim.allSee(victim.nodeId, ['dead']), 200 * seconds)
      assert.ok(tookMs !== undefined, `The failure is detected (seed ${seed})`)
      for (const { nodeId, state } of sim.observations) {
        if (nodeId !== victim.nodeId) assert.equal(state, 'alive', `No other member is suspected (seed ${seed})`)
      }
      assert.equal(sim.members[0]!.membership.failures.dead, 1, `The crash is counted once (seed ${seed})`)
      sim.restart(victim)
      assert.ok(
        sim.runUntil(() => sim.hasConverged(), 60 * seconds) !== undefined,
        `All members see the returned node as alive (seed ${seed})`,
      )
      if (run === 0) t.diagnostic(`down for all after ${tookMs} ms`)
    }
  })
}

test('Membership: a leaving member is marked as left at once, without a suspicion', () => {
  const sim = cluster('leave', 12)
  const leaver = sim.members[5]!
  leaver.membership.leave()
  sim.run(1 * seconds)
  sim.crash(leaver)
  assert.ok(sim.runUntil(() => sim.allSee(leaver.nodeId, ['left']), 10 * seconds) !== undefined)
  sim.run(60 * seconds)
  assert.ok(sim.allSee(leaver.nodeId, ['left']))
  assert.ok(sim.observations.every(({ state }) => state === 'left'))
})

test('Membership: a member that stalls repeatedly marks no other member dead, and recovers (slow)', (t) => {
  const sim = cluster('stalls', 30)
  const slow = sim.members[7]!
  for (let round = 0; round < 20; round++) {
    slow.stalledUntilMs = sim.nowMs + 5 * seconds
    sim.run(10 * seconds)
  }
  const wronged = sim.observations.filter(({ nodeId, state }) => nodeId !== slow.nodeId && state === 'dead')
  assert.deepEqual(wronged, [], 'No healthy member is declared dead')
  const own = sim.observations.filter(({ observer, state }) => observer === slow.nodeId && state === 'dead')
  assert.deepEqual(own, [], 'The slow node declares no member dead')
  t.diagnostic(
    `suspected ${new Set(sim.observations.filter(({ state }) => state === 'suspect').map(({ atMs }) => Math.floor(atMs / 10_000))).size} times in 20 stalls`,
  )
  assert.ok(sim.runUntil(() => sim.hasConverged(), 60 * seconds) !== undefined)
})

test('Membership: no member is marked dead when 10 % of the packets are lost (slow)', (t) => {
  const sim = cluster('loss', 30)
  sim.network.lossOneIn = 10
  sim.run(300 * seconds)
  const dead = sim.observations.filter(({ state }) => state === 'dead')
  t.diagnostic(`${sim.observations.filter(({ state }) => state === 'suspect').length} suspicions heard in 300 s`)
  assert.deepEqual(dead, [])
})

test('Membership: no member is marked dead under loss and stalls when probes need new connections (nightly)', () => {
  const sim = cluster('connections', 100)
  sim.network.roundTripMs = 40
  sim.network.lossOneIn = 20
  sim.network.dials = 0
  for (let round = 0; round < 3; round++) {
    for (const member of sim.members) if (sim.random.chance(1, 20)) member.stalledUntilMs = sim.nowMs + 5 * seconds
    sim.run(20 * seconds)
  }
  assert.ok(sim.network.dials > 60 * sim.members.length, `Only ${sim.network.dials} connections were opened`)
  assert.ok(
    sim.observations.some(({ state }) => state === 'suspect'),
    'The faults must cause suspicions',
  )
  assert.deepEqual(
    sim.observations.filter(({ state }) => state === 'dead'),
    [],
  )
})

test('Membership: probes on new TLS connections cause no suspicion at a round trip of 220 ms (slow)', () => {
  const sim = cluster('distant', 40)
  sim.network.roundTripMs = 220
  sim.run(60 * seconds)
  assert.deepEqual(sim.observations, [])
})

test('Membership: a member that can connect to others but accepts no connections is marked dead', () => {
  const sim = cluster('firewall', 20)
  const hidden = sim.members[2]!
  const send = sim.network.send.bind(sim.network)
  sim.network.send = (from, to, ...rest) => to === hidden.address || send(from, to, ...rest)
  assert.ok(sim.runUntil(() => sim.allSee(hidden.nodeId, ['dead']), 60 * seconds) !== undefined)
  sim.run(20 * seconds)
  assert.deepEqual(
    sim.observations.filter(({ state }) => state === 'alive'),
    [],
    'It must refute nothing',
  )
})

test('Membership: updates fill a message but never exceed its limit', () => {
  const lengths: number[] = []
  const membership = new Membership({
    nodeId: '00000000000000aa',
    address: 'a:1',
    incarnation: 1,
    random: new SeededRandom('full'),
    nowMs: 0,
    send: (_, bytes, priority) => priority === 'probe' && lengths.push(bytes.length),
  })
  for (let index = 0; index < 200; index++) {
    const nodeId = (0x1000 + index).toString(16).padStart(16, '0')
    const address = `b${'x'.repeat(index % 40)}:1`
    const update = { nodeId, state: 'alive', incarnation: 1, from: nodeId, address } as const
    membership.receive('b:1', encodeMessage({ type: 'gossip', sender: nodeId, updates: [update] }), 0)
  }
  for (let nowMs = 50; nowMs < 5000; nowMs += 50) membership.tick(nowMs, 0)
  const { messageBytesMax } = membershipDefaults
  const longest = Math.max(...lengths)
  assert.ok(longest <= messageBytesMax && longest > messageBytesMax - headBytesMax - 50, `${longest} bytes`)
})

test('Membership: both sides of a network partition see the other down, and reunite later', () => {
  const sim = cluster('partition', 10)
  const side = (address: string): boolean => Number(/\d+/.exec(address)![0]) < 4
  sim.network.reaches = (from, to) => side(from) === side(to)
  sim.run(60 * seconds)
  for (const observer of sim.members) {
    for (const member of sim.members) {
      const wanted = side(observer.address) === side(member.address) ? 'alive' : 'dead'
      assert.equal(observer.membership.stateOf(member.nodeId), wanted)
    }
  }
  sim.network.reaches = () => true
  assert.ok(sim.runUntil(() => sim.hasConverged(), 120 * seconds) !== undefined)
})

test('Membership: a member that was cut off is alive for all within 3 s after reconnecting (slow)', () => {
  for (const [count, cutMs] of [
    [3, 25],
    [5, 100],
    [3, 600],
  ] as const) {
    const sim = cluster(`cut off ${count}`, count)
    const alone = sim.members[0]!.address
    sim.network.reaches = (from, to) => (from === alone) === (to === alone)
    sim.run(cutMs * seconds)
    assert.equal(sim.members[1]!.membership.stateOf(sim.members[0]!.nodeId), 'dead')
    sim.network.reaches = () => true
    const tookMs = sim.runUntil(() => sim.hasConverged(), 60 * seconds)
    assert.ok(tookMs !== undefined && tookMs <= 3 * seconds, `${count} members after ${cutMs} s: ${tookMs} ms`)
  }
})

test('Membership: a broken link between two members causes no suspicion', () => {
  const sim = cluster('one way', 10)
  sim.network.reaches = (from, to) => !(from === sim.members[2]!.address && to === sim.members[3]!.address)
  sim.run(120 * seconds)
  assert.deepEqual(sim.observations, [])
})

test('Membership: a member with a bad connection suspects others less often (nightly)', (t) => {
  const accusations = [membershipDefaults.awarenessMax, 1].map((awarenessMax) => {
    const sim = new MembershipSim('deaf', { awarenessMax })
    sim.start(30)
    assert.ok(sim.runUntil(() => sim.hasConverged(), 120 * seconds) !== undefined)
    const deaf = sim.members[4]!
    sim.network.reaches = (from, to) => (from !== deaf.address && to !== deaf.address) || sim.random.chance(1, 4)
    sim.observations.length = 0
    sim.run(300 * seconds)
    return sim.observations.filter(
      ({ observer, nodeId, state }) => observer === deaf.nodeId && nodeId !== deaf.nodeId && state === 'suspect',
    ).length
  })
  t.diagnostic(`${accusations[0]} suspicions with awareness, ${accusations[1]} without`)
  assert.ok(accusations[0]! * 2 < accusations[1]!, `${accusations}`)
})

test('Membership: 100,000 forged nodes do not exceed the limit of known members (slow)', () => {
  const membership = new Membership({
    nodeId: '00000000000000aa',
    address: 'a:1',
    incarnation: 1,
    random: new SeededRandom('made up'),
    nowMs: 0,
    send: () => {},
  })
  const sender = '00000000000000cc'
  for (let first = 1; first <= 100_000; first += 10_000) {
    const updates = Array.from({ length: 10_000 }, (_, index) => {
      const nodeId = (0x10_0000 + first + index).toString(16).padStart(16, '0')
      return { nodeId, state: 'alive', incarnation: 1, from: sender, address: 'x:1' } as const
    })
    membership.receive('c:1', encodeMessage({ type: 'state', wantsResponse: false, sender, updates }), first)
  }
  assert.equal(membership.members.length, membersKnownMax)
})

test('Membership: each ping to a suspected member tells it about the suspicion', () => {
  const sent: { to: string; bytes: Uint8Array }[] = []
  const [own, other] = ['00000000000000aa', '00000000000000bb']
  const membership = new Membership({
    nodeId: own,
    address: 'a:1',
    incarnation: 1,
    random: new SeededRandom('buddy'),
    nowMs: 0,
    send: (to, bytes) => sent.push({ to, bytes }),
  })
  const report = (state: 'alive' | 'suspect', nowMs: number): void => {
    const update = { nodeId: other, state, incarnation: 5, from: '00000000000000cc', address: 'b:1' }
    membership.receive('c:1', encodeMessage({ type: 'gossip', sender: '00000000000000cc', updates: [update] }), nowMs)
  }
  report('alive', 0)
  report('suspect', 1)
  let pings = 0
  for (let nowMs = 50; nowMs < 7000; nowMs += 50) {
    membership.tick(nowMs, 0)
    for (const { to, bytes } of sent.splice(0)) {
      const message = decodeMessage(bytes)!
      if (to !== 'b:1' || message.type !== 'ping') continue
      pings++
      assert.deepEqual(message.updates[0], {
        nodeId: other,
        state: 'suspect',
        incarnation: 5,
        from: own,
        address: 'b:1',
      })
    }
  }
  assert.ok(pings > 3)
})

test('Membership: traffic per member does not grow with the cluster (slow)', (t) => {
  const rates = [10, 30, 100].map((count) => {
    const sim = cluster(`bytes ${count}`, count)
    sim.run(20 * seconds)
    for (const member of sim.members) member.bytesSent = 0
    sim.run(60 * seconds)
    return sim.members.reduce((sum, { bytesSent }) => sum + bytesSent, 0) / count / 60
  })
  t.diagnostic(rates.map((rate) => `${rate.toFixed(0)} B/s`).join(', '))
  for (const rate of rates) assert.ok(rate < 1.2 * rates[0]! && rate > 0.5 * rates[0]!, `${rates}`)
})

test('Membership: the time of a pause does not count towards the timeout of a suspicion', () => {
  const sim = cluster('pause', 3)
  const [first, second] = sim.members
  sim.crash(second!)
  sim.run(4 * seconds)
  assert.equal(first!.membership.stateOf(second!.nodeId), 'suspect')
  first!.stalledUntilMs = sim.nowMs + 60 * seconds
  sim.members[2]!.stalledUntilMs = first!.stalledUntilMs
  sim.run(60.05 * seconds)
  assert.equal(
    first!.membership.stateOf(second!.nodeId),
    'suspect',
    'A pause of this node does not count against a suspect',
  )
  sim.run(30 * seconds)
  assert.equal(first!.membership.stateOf(second!.nodeId), 'dead')
})

test('Membership: a member that lost its incarnation learns it from others and exceeds it', () => {
  const sim = cluster('incarnation', 5)
  const member = sim.members[2]!
  sim.crash(member)
  assert.ok(sim.runUntil(() => sim.allSee(member.nodeId, ['dead']), 100 * seconds) !== undefined)
  member.incarnation = -1
  sim.restart(member)
  assert.ok(sim.runUntil(() => sim.hasConverged(), 60 * seconds) !== undefined)
  assert.ok(member.incarnation > 1)
})

test('Membership: a member that reuses its incarnation at a new address is found there at once', () => {
  const sim = cluster('restored', 3)
  const member = sim.members[2]!
  sim.crash(member)
  // Its disk was restored from a snapshot of the run before.
  member.incarnation--
  sim.restart(member, 'elsewhere:7071')
  const isFound = (): boolean =>
    sim.members.every(({ membership }) => membership.addressOf(member.nodeId) === member.address)
  assert.ok(sim.runUntil(isFound, membershipDefaults.probeTimeoutMs) !== undefined)
  assert.deepEqual(
    sim.observations.filter(({ state }) => state !== 'alive'),
    [],
  )
})

test('suspicionMs() decreases with each confirmation, down to a minimum', () => {
  const options = { ...membershipDefaults, probeIntervalMs: 1000, smallClusterSuspicionMs: 8000 }
  assert.deepEqual(
    [0, 1, 2].map((count) => Math.round(suspicionMs(100, count, options))),
    [48_000, 22_763, 8000],
  )
  assert.equal(suspicionMs(3, 0, options), 8000)
  assert.equal(suspicionMs(4, 0, options), 24_000)
  // A confirmed suspicion waits no longer with 1000 members than with 500. So 1000 members detect a
  // crash within 15 s.
  assert.ok(suspicionMs(500, 2, options) < 11_000)
  assert.equal(suspicionMs(1000, 2, options), 11_000)
})
