import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MoveMonitor } from '../../../src/cluster/topology/moves.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { changeMembers, create } from '../../../src/cluster/topology/transitions.ts'
import { tasksDocument } from '../../../src/host/member/cluster-work.ts'
import type { NodeProblem } from '../../../src/replication/repair/node-report.ts'
import { nothingLeft, repairReportOf } from '../../../src/replication/repair/work-report.ts'

const memberOf = (digit: string) => ({
  nodeId: digit.repeat(16),
  address: `10.0.0.${digit}:7071`,
  zone: '',
  weight: 1,
  acceptor: '0000000000000007',
})

test('Tasks refer to a node by name, or by id if it has no name', () => {
  const founded = create({ clusterId: '00000000000000aa', member: { ...memberOf('1'), name: 'db1' } }) as Topology
  const topology = changeMembers(founded, [
    { type: 'join', ...memberOf('2'), name: 'db2' },
    { type: 'join', ...memberOf('3') },
  ]) as Topology
  const moves = new MoveMonitor()
  moves.adopt(topology, 0)
  const work = { topology, reports: new Map(), moves, isAlive: () => false, epochMs: 0, nowMs: 0 }
  const { tasks } = tasksDocument(work) as { tasks: readonly { about: string; waitsOn: readonly object[] }[] }
  assert.equal(tasks.length, 1)
  assert.equal(tasks[0]!.about, 'db2 is joining, 3333333333333333 is joining')
  assert.deepEqual(tasks[0]!.waitsOn, [{ nodeId: '1111111111111111', name: 'db1', why: 'does not respond' }])
})

test('A cluster is at rest only if all members report the same epoch, no task and no problem', () => {
  const topology = create({ clusterId: '00000000000000aa', member: { ...memberOf('1'), name: 'db1' } }) as Topology
  const { nodeId } = memberOf('1')
  const documentOf = (
    report: { epoch?: number; problems?: NodeProblem[]; resync?: typeof nothingLeft } | undefined,
  ) => {
    const repair = repairReportOf([], undefined, () => true)
    const idle = { epoch: 1, dataBytes: 0, diskFreeBytes: 0, problems: [], leftOver: nothingLeft, resync: nothingLeft }
    const whole = { ...idle, waits: [], transfers: [], hints: [], repair, ...report }
    const reports = new Map(report === undefined ? [] : [[nodeId, whole]])
    return tasksDocument({ topology, reports, moves: new MoveMonitor(), isAlive: () => true, epochMs: 1000, nowMs: 0 })
  }
  assert.equal(documentOf({})['isAtRest'], true)
  const resync = { total: 10, left: 5, sinceMs: 0 }
  for (const report of [undefined, { epoch: 2 }, { resync }, { problems: ['starting' as const] }])
    assert.equal(documentOf(report)['isAtRest'], false, JSON.stringify(report))

  type Tasks = readonly { readonly etaMs: number | null; readonly waitsOn: readonly { readonly why: string }[] }[]
  assert.equal((documentOf({ resync })['tasks'] as Tasks)[0]!.etaMs, 1000)
  for (const [problem, why] of [
    ['diskFull', /full disk/],
    ['memoryFull', /--memory/],
    ['keyTooLarge', /--value-max/],
  ] as const) {
    const [task] = documentOf({ resync, problems: [problem] })['tasks'] as Tasks
    assert.equal(task!.etaMs, null)
    assert.match(task!.waitsOn[0]!.why, why)
  }
})
