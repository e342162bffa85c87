/** Tests how a node gathers reports from others: one round for all concurrent callers, for at most one second. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { PeerCalls } from '../../src/cluster/replica/peer-calls.ts'
import { type GatheredReports, type NodeReport, type ReportRequest, Reports } from '../../src/cluster/reports.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { reportWith } from '../support/node-report.ts'

const nodes = ['00000000000000aa', '00000000000000bb', '00000000000000cc'] as const

class Fixture {
  readonly clock = new SimClock()
  readonly calls = new PeerCalls({ clock: this.clock, random: new SeededRandom('reports'), send: () => false })
  readonly away = new Set<string>()
  readonly repaired: string[] = []
  readonly members = new Map<string, Reports>()
  sent = 0
  backlogs: NodeReport['backlogs'] = []

  constructor() {
    for (const [epoch, self] of nodes.entries()) {
      const report = ({ startsRepair }: ReportRequest): NodeReport => {
        if (startsRepair) this.repaired.push(self)
        return reportWith({ epoch, backlogs: this.backlogs })
      }
      const send = (to: string, bytes: Uint8Array): void => {
        this.sent++
        if (!this.away.has(to)) this.members.get(to)!.receive(self, bytes)
      }
      this.members.set(
        self,
        new Reports({ self, calls: this.calls, version: { prepare: () => assert.fail() }, report, send }),
      )
    }
  }

  request(request: ReportRequest = {}): { readonly reported: (readonly string[])[] } {
    const reported: (readonly string[])[] = []
    this.members
      .get(nodes[0])!
      .gather(nodes, request, (reports: GatheredReports) => reported.push([...reports.keys()].sort()))
    return { reported }
  }
}

test('Reports: gathers the reports of all nodes, and starts repairs on all nodes', () => {
  const fixture = new Fixture()
  assert.deepEqual(fixture.request().reported, [nodes])
  assert.deepEqual(fixture.repaired, [])
  assert.deepEqual(fixture.request({ startsRepair: true }).reported, [nodes])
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
  fixture.members.get(nodes[0])!.gather(nodes.slice(1, 2), {}, (reports) => reported.push([...reports.keys()]))
  assert.deepEqual(reported, [nodes.slice(1, 2)])
  assert.deepEqual(all.reported, [])
})

test('Reports: a node of a later release still reports if it has a new kind of work', () => {
  const fixture = new Fixture()
  const backlog = { total: 2, left: 1, blocked: 0, waitsFor: [], sinceMs: 0, progressMs: 0 }
  fixture.backlogs = ['reindex', 'repair'].map((kind) => ({ ...backlog, kind }) as never)
  let kinds: string[] | undefined
  fixture.members.get(nodes[0])!.gather([nodes[1]], {}, (reports) => {
    kinds = reports.get(nodes[1])?.backlogs.map(({ kind }) => kind)
  })
  assert.deepEqual(kinds, ['repair'])
})
