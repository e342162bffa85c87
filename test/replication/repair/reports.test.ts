/**
 * Tests how a node gathers reports from others: one round for all concurrent callers, for at most
 * one second.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { NodeReport } from '../../../src/replication/repair/node-report.ts'
import { type GatheredReports, Reports } from '../../../src/replication/repair/reports.ts'
import { nothingLeft, RepairRun, repairReportOf, worstOf } from '../../../src/replication/repair/work-report.ts'
import { PeerCalls } from '../../../src/replication/replica/peer-calls.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const nodes = ['00000000000000aa', '00000000000000bb', '00000000000000cc'] as const
const empty = repairReportOf([], undefined, () => true)

class Fixture {
  readonly clock = new SimClock()
  readonly calls = new PeerCalls({ clock: this.clock, random: new SeededRandom('reports'), send: () => false })
  readonly away = new Set<string>()
  readonly repaired: string[] = []
  readonly members = new Map<string, Reports>()
  sent = 0

  constructor() {
    for (const [epoch, self] of nodes.entries()) {
      const report = (): NodeReport => ({
        epoch,
        dataBytes: 0,
        diskFreeBytes: 0,
        problems: [],
        leftOver: nothingLeft,
        resync: nothingLeft,
        waits: [],
        transfers: [],
        hints: [],
        repair: empty,
      })
      const send = (to: string, bytes: Uint8Array): void => {
        this.sent++
        if (!this.away.has(to)) this.members.get(to)!.receive(self, bytes)
      }
      const repair = (): void => void this.repaired.push(self)
      this.members.set(self, new Reports({ self, calls: this.calls, report, repair, send }))
    }
  }

  request(intent: 'know' | 'repair' = 'know'): { readonly reported: (readonly string[])[] } {
    const reported: (readonly string[])[] = []
    this.members
      .get(nodes[0])!
      .gather(nodes, intent, (reports: GatheredReports) => reported.push([...reports.keys()].sort()))
    return { reported }
  }
}

test('Reports: gathers the reports of all nodes, and starts repairs on all nodes', () => {
  const fixture = new Fixture()
  assert.deepEqual(fixture.request().reported, [nodes])
  assert.deepEqual(fixture.repaired, [])
  assert.deepEqual(fixture.request('repair').reported, [nodes])
  assert.deepEqual(fixture.repaired.toSorted(), nodes)
})

test('Reports: leaves out nodes that do not respond within 1 s, and shares one round of requests', () => {
  const fixture = new Fixture()
  fixture.away.add(nodes[2])
  const requested = Array.from({ length: 100 }, () => fixture.request())
  assert.ok(fixture.sent <= 4, `${fixture.sent} messages`)
  fixture.clock.advance(999)
  fixture.calls.tick()
  assert.ok(requested.every(({ reported }) => reported.length === 0))
  fixture.clock.advance(1)
  fixture.calls.tick()
  for (const { reported } of requested) assert.deepEqual(reported, [nodes.slice(0, 2)])
  // Late responses are ignored.
  fixture.away.clear()
  assert.deepEqual(fixture.request().reported, [nodes])
})

test('Reports: callers that request different nodes at the same time each get their own', () => {
  const fixture = new Fixture()
  fixture.away.add(nodes[2])
  const all = fixture.request()
  const reported: (readonly string[])[] = []
  fixture.members.get(nodes[0])!.gather(nodes.slice(1, 2), 'know', (reports) => reported.push([...reports.keys()]))
  assert.deepEqual(reported, [nodes.slice(1, 2)])
  assert.deepEqual(all.reported, [])
})

test('repairReportOf() counts pairs by state and lists the worst first', () => {
  const pair = { partition: 1, peer: nodes[1], isUnderWay: false }
  const statuses = [
    { ...pair, state: 'equal', equalAsOfMs: 50 },
    { ...pair, state: 'behind', equalAsOfMs: 90 },
    { ...pair, state: 'behind', equalAsOfMs: 40 },
    { ...pair, state: 'dirty', equalAsOfMs: 80 },
    { ...pair, state: 'unknown', equalAsOfMs: undefined, peer: nodes[2] },
  ] as const
  const distinct = statuses.map((status, partition) => ({ ...status, partition }))
  const { pairs, oldestEqualMs, run, worst } = repairReportOf(
    distinct,
    new RepairRun(45, distinct),
    (nodeId) => nodeId !== nodes[2],
  )
  assert.deepEqual(pairs, { unknown: 1, equal: 1, behind: 2, dirty: 1 })
  assert.equal(oldestEqualMs, 40)
  assert.deepEqual(run, { beganMs: 45, pairs: 5, done: 2, blocked: 1 })
  assert.deepEqual(
    worst.map(({ state, equalAsOfMs }) => [state, equalAsOfMs]),
    [
      ['dirty', 80],
      ['unknown', undefined],
      ['behind', 40],
      ['behind', 90],
    ],
  )
  assert.equal(worstOf(statuses, 2).length, 2)
})

test('A finished repair stays finished when a node joins or a replica misses a write', () => {
  const pair = { partition: 1, peer: nodes[1], isUnderWay: false }
  const run = new RepairRun(45, [pair])
  const leftOf = (...statuses: Parameters<RepairRun['update']>[0][]): number => {
    const { pairs, done } = repairReportOf(statuses, run, () => true).run!
    return pairs - done
  }
  assert.equal(leftOf({ ...pair, state: 'dirty', equalAsOfMs: 40 }), 1)
  assert.equal(leftOf({ ...pair, state: 'equal', equalAsOfMs: 50 }), 0)
  const joined = { ...pair, peer: nodes[2], state: 'unknown', equalAsOfMs: undefined } as const
  assert.equal(leftOf({ ...pair, state: 'dirty', equalAsOfMs: 50 }, joined), 0)
})
