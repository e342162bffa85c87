/** Changes that wait for all members, and members that catch up with changes that they missed. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import {
  catchUpMs,
  EpochSync,
  epochSyncCodec,
  fetchMsMax,
  pauseMs,
  waitMs,
} from '../../../src/cluster/topology/epoch-sync.ts'
import type { TopologyMember } from '../../../src/cluster/topology/topology.ts'

const names = ['a', 'b', 'c']
const members = names.map((nodeId) => ({ nodeId }) as TopologyMember)
const tickMs = 25

/** Three members. The test sets their epochs, and who is cut off or known to be down. */
function cluster() {
  const state = { nowMs: 0, cut: new Set<string>(), down: new Set<string>(), paused: new Set<string>() }
  const queue: (() => void)[] = []
  const nodes = names.map((nodeId) => {
    const own = { epoch: 1, applied: 1, recorded: 0 }
    const pauses = new PauseMonitor({ monotonicMs: () => state.nowMs })
    const sync: EpochSync = new EpochSync({
      pauses,
      nodeId,
      topology: () => ({ epoch: own.epoch, members, voters: names }),
      appliedEpoch: () => own.applied,
      isAlive: (other) => !state.down.has(other) && !state.down.has(nodeId),
      isSuspect: () => false,
      send: (to, bytes) => {
        if (state.cut.has(to) || state.cut.has(nodeId) || state.paused.has(to)) return
        queue.push(() => nodes[names.indexOf(to)]!.sync.receive(nodeId, bytes, state.nowMs))
      },
      recordEpoch: (epoch) => {
        own.recorded = Math.max(own.recorded, epoch)
      },
    })
    return Object.assign(own, { nodeId, pauses, sync })
  })
  const pass = (ms: number): void => {
    for (let left = ms; left > 0; left -= tickMs) {
      state.nowMs += tickMs
      for (const { nodeId, pauses, sync } of nodes) if (!state.paused.has(nodeId)) sync.tick(pauses.tick())
      while (queue.length > 0) queue.shift()!()
    }
  }
  const [a, b, c] = [nodes[0]!, nodes[1]!, nodes[2]!]
  /** Makes a change at `a` that `b` applies. */
  const change = (): { others?: readonly string[] } => {
    const result: { others?: readonly string[] } = {}
    a.epoch = a.applied = b.epoch = b.applied = a.epoch + 1
    a.sync.waitForMembers(a.epoch, state.nowMs, (others) => Object.assign(result, { others }))
    return result
  }
  return { state, a, c, pass, change }
}

test('EpochSync: a change waits until every member has applied it, not only received it', () => {
  const { c, pass, change } = cluster()
  pass(100)
  const result = change()
  c.epoch = 2
  pass(500)
  assert.deepEqual(result, {})
  c.applied = 2
  pass(tickMs)
  assert.deepEqual(result, { others: [] })
})

test('EpochSync: a change waits briefly for a silent member, not for a dead one, and names both', () => {
  const { state, pass, change } = cluster()
  pass(100)
  state.cut.add('c')
  const silent = change()
  pass(waitMs - tickMs)
  assert.deepEqual(silent, {})
  pass(tickMs)
  assert.deepEqual(silent, { others: ['c'] })
  state.down.add('c')
  const dead = change()
  pass(tickMs)
  assert.deepEqual(dead, { others: ['c'] })
})

test('EpochSync: a member catches up after a start, a pause and a cut', () => {
  const { state, a, c, pass, change } = cluster()
  const catchesUp = (): void => {
    assert.ok(c.sync.isCatchingUp(state.nowMs), 'The node notices the pause before its next tick')
    pass(100)
    assert.ok(c.sync.isCatchingUp(state.nowMs) && c.sync.currentUntilMs < state.nowMs)
    assert.equal(c.recorded, a.epoch)
    c.epoch = c.applied = a.epoch
    pass(tickMs)
    assert.ok(!c.sync.isCatchingUp(state.nowMs) && c.sync.currentUntilMs > state.nowMs)
  }
  change()
  catchesUp()

  state.paused.add('c')
  change()
  pass(pauseMs + tickMs)
  assert.ok(c.sync.currentUntilMs < state.nowMs)
  c.pauses.tick()
  assert.ok(c.sync.isCatchingUp(state.nowMs), 'The tick of another timer does not hide the pause')
  assert.ok(c.sync.currentUntilMs < state.nowMs)
  state.paused.clear()
  catchesUp()

  state.cut.add('c')
  state.down.add('c')
  change()
  pass(waitMs)
  assert.ok(
    !c.sync.isCatchingUp(state.nowMs) && c.sync.currentUntilMs < state.nowMs,
    'The node serves, but has not confirmed its epoch',
  )
  state.cut.clear()
  state.down.clear()
  catchesUp()
})

test('EpochSync: a member that gets no response stops catching up, and ignores malformed bytes', () => {
  const { state, c, pass } = cluster()
  state.cut.add('c')
  pass(catchUpMs)
  const valid = epochSyncCodec.encode({ type: 'response', round: 1, epoch: 2, applied: 2 })
  for (const bytes of [[], valid.subarray(0, -1), valid.with(0, 0), [...valid, 0]])
    c.sync.receive('a', Uint8Array.from(bytes), state.nowMs)
  assert.equal(c.recorded, 0)
  assert.ok(c.sync.isCatchingUp(state.nowMs))
  pass(tickMs)
  assert.ok(!c.sync.isCatchingUp(state.nowMs))
})

test('EpochSync: a member that knows of a later epoch keeps catching up, but not for ever', () => {
  const { state, c, pass, change } = cluster()
  change()
  pass(catchUpMs + fetchMsMax)
  assert.ok(c.sync.isCatchingUp(state.nowMs))
  pass(tickMs)
  assert.ok(!c.sync.isCatchingUp(state.nowMs))
})

test('Requests wait for a member that returns alone, but not for one whose whole site was cut off', () => {
  const nodes = ['east1', 'east2', 'east3', 'west1', 'west2', 'west3']
  const inSites = nodes.map((nodeId) => ({ nodeId, site: nodeId.slice(0, 4) }) as TopologyMember)
  const waitsAfter = (lost: RegExp): boolean => {
    let isCut = false
    let nowMs = 0
    const pauses = new PauseMonitor({ monotonicMs: () => nowMs })
    const sync = new EpochSync({
      pauses,
      nodeId: 'west1',
      topology: () => ({ epoch: 1, members: inSites, voters: nodes.slice(0, 5) }),
      appliedEpoch: () => 1,
      isAlive: (nodeId) => !(isCut && lost.test(nodeId)),
      isSuspect: () => false,
      send: () => {},
      recordEpoch: () => {},
    })
    for (; nowMs <= 4000; nowMs += 100) {
      isCut = nowMs >= 2000 && nowMs < 4000
      sync.tick(pauses.tick())
    }
    assert.equal(sync.currentUntilMs, 0, 'It catches up in both cases')
    return sync.isCatchingUp(4000)
  }
  assert.deepEqual([/east|west/, /east/].map(waitsAfter), [true, false])
})
