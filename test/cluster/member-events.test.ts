import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MemberEvents } from '../../src/cluster/member-events.ts'
import type { MemberState } from '../../src/cluster/membership/member-state.ts'
import type { TopologyMember } from '../../src/cluster/topology/topology.ts'

/** Returns what a node logs in its first 20 seconds about a member that is suspected for a while. */
function loggedFor(fromMs: number, toMs: number): string[] {
  const logged: string[] = []
  let nowMs = 0
  const events = new MemberEvents({
    self: 'a',
    reachability: { stateOf: () => (nowMs >= fromMs && nowMs < toMs ? 'suspect' : 'alive') },
    logger: { emit: (event) => void logged.push(event) },
  })
  events.adopt([{ nodeId: 'a' }, { nodeId: 'b' }] as TopologyMember[])
  for (; nowMs < 20_000; nowMs += 200) events.tick(nowMs, 0)
  return logged
}

test('A short suspicion is logged, except while the nodes warm up', () => {
  assert.deepEqual(loggedFor(1000, 1600), [])
  assert.deepEqual(loggedFor(1000, 4000), ['member.suspected', 'member.up'])
  assert.deepEqual(loggedFor(15_000, 15_600), ['member.suspected', 'member.up'])
})

test('Each outage of a member counts once until it leaves, but a missed probe or a clean stop does not', () => {
  let state: MemberState = 'alive'
  let nowMs = 0
  const events = new MemberEvents({ self: 'a', reachability: { stateOf: () => state }, logger: { emit: () => {} } })
  const outagesAfter = (eachMs: number, ...states: MemberState[]): number => {
    for (state of [...states, 'alive'] as const)
      for (const endMs = nowMs + eachMs; nowMs < endMs; nowMs += 200) events.tick(nowMs, 0)
    return events.outages[0]!.count
  }
  events.adopt([{ nodeId: 'a' }, { nodeId: 'b' }] as TopologyMember[])
  assert.equal(outagesAfter(20_000, 'left', 'suspect'), 0)
  assert.equal(outagesAfter(600, 'suspect'), 0)
  assert.equal(outagesAfter(3000, 'suspect'), 1)
  assert.equal(outagesAfter(3000, 'suspect', 'dead', 'suspect'), 2)
  events.adopt([{ nodeId: 'a' }] as TopologyMember[])
  events.adopt([{ nodeId: 'a' }, { nodeId: 'b' }] as TopologyMember[])
  assert.deepEqual(events.outages, [{ nodeId: 'b', count: 0 }])
})
