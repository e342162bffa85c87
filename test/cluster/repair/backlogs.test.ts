/** Tests how a node tracks its long-running work. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Backlogs, type BacklogsOptions } from '../../../src/cluster/repair/backlogs.ts'
import type { RepairBacklog } from '../../../src/cluster/reports.ts'
import { movesLeft } from '../../../src/cluster/topology/moves.ts'
import { changeMembers } from '../../../src/cluster/topology/transitions.ts'
import { afterTransition, clusterOf, idOf, joinOf } from '../../cluster/topology/topology-fixture.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const [b, c] = [idOf(1), idOf(2)]

const heldWith = (partition: number, others: readonly string[], isResyncing = false) => ({
  partition,
  others,
  isResyncing,
  canResyncWithout: () => false,
})

class Fixture {
  readonly clock = new SimClock()
  topology = clusterOf(3, 64)
  readonly down = new Set<string>()
  held = [heldWith(1, [b])]
  hints = 0
  status = { state: 'unknown', equalAsOfMs: undefined as number | undefined }
  readonly used = { moves: 0 }
  readonly backlogs: Backlogs

  constructor() {
    const fixture = this
    const options = {
      self: idOf(0),
      clock: this.clock,
      logger: { emit: () => {} },
      replicaMap: () => ({ topology: this.topology, isAlive: (nodeId: string) => !this.down.has(nodeId) }),
      replicaManager: {
        get held() {
          return fixture.held
        },
        hasScanned: false,
        leftOver: [],
      },
      tracker: { statusOf: () => this.status, markDirty: () => {} },
      hints: { counts: () => [[b, this.hints]] },
      budget: { used: this.used },
      moves: { reported: new Map() },
    }
    this.backlogs = new Backlogs(options as unknown as BacklogsOptions)
  }

  /** Returns the only backlog after some time. */
  after(ms: number, hints = this.hints): RepairBacklog | undefined {
    this.clock.advance(ms)
    this.hints = hints
    const [backlog, ...others] = this.backlogs.list()
    assert.deepEqual(others, [])
    return backlog
  }
}

test('A backlog has a time left only after steady progress, which excludes the time that it was blocked', () => {
  const fixture = new Fixture()
  assert.equal(fixture.after(0), undefined)
  fixture.down.add(b)
  const { sinceMs } = fixture.after(0, 40)!
  assert.partialDeepStrictEqual(fixture.after(60_000, 100), { total: 100, blocked: 100, sinceMs, progressMs: sinceMs })
  fixture.down.clear()
  assert.equal(fixture.after(60_000)!.progressMs, fixture.clock.epochMs())
  assert.equal(fixture.after(1000, 90)!.etaMs, undefined)
  assert.partialDeepStrictEqual(fixture.after(4000, 50), { total: 100, left: 50, etaMs: 5000, sinceMs })
  assert.equal(fixture.after(20_000)!.etaMs, undefined, 'Work that has paused has no time left')
  assert.equal(fixture.after(1000, 0), undefined)
})

test('Moves count copied bytes as progress, and name the nodes that block them', () => {
  const fixture = new Fixture()
  fixture.topology = afterTransition(fixture.topology, (before) => changeMembers(before, [joinOf(3)]))
  const { progressMs, left } = fixture.after(0)!
  assert.equal(fixture.after(1000)!.progressMs, progressMs)
  fixture.used.moves++
  assert.equal(fixture.after(1000)!.progressMs, progressMs + 2000)
  fixture.down.add(idOf(3))
  assert.partialDeepStrictEqual(fixture.after(0), { kind: 'moves', blocked: left, waitsFor: [idOf(3)] })
})

test('A join counts the partitions that the node gets, without those that only reorder their replicas (slow)', () => {
  const fixture = new Fixture()
  fixture.topology = afterTransition(clusterOf(3, 1024), (before) => changeMembers(before, [joinOf(3)]))
  assert.ok(movesLeft(fixture.topology) > 768)
  assert.equal(fixture.after(0)!.total, 768)
})

test('A resync is blocked only for the partitions that have a replica on a node that is down', () => {
  const fixture = new Fixture()
  fixture.held = [b, c].map((other, partition) => heldWith(partition, [other], true))
  fixture.down.add(c)
  assert.partialDeepStrictEqual(fixture.after(0), { kind: 'resync', left: 2, blocked: 1, waitsFor: [c] })
})

test('A finished repair stays finished when a node joins or a replica misses a write', () => {
  const fixture = new Fixture()
  fixture.status = { state: 'equal', equalAsOfMs: fixture.clock.epochMs() }
  fixture.clock.advance(1)
  fixture.backlogs.repairAll()
  fixture.held = [heldWith(1, [b, c])]
  assert.partialDeepStrictEqual(fixture.after(0), { kind: 'repair', left: 1 })
  fixture.status = { state: 'dirty', equalAsOfMs: fixture.clock.epochMs() }
  assert.equal(fixture.after(0)!.left, 1)
  fixture.status.state = 'equal'
  assert.equal(fixture.after(0), undefined)
  fixture.status.state = 'dirty'
  assert.equal(fixture.after(0), undefined)
})
