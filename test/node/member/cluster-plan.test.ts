import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planDocument } from '../../../src/node/member/cluster-plan.ts'
import type { NodeReport } from '../../../src/replication/repair/reports.ts'
import { clusterOf, idOf, joinOf } from '../../cluster/topology/topology-fixture.ts'
import { reportWith } from '../../support/node-report.ts'

test('A plan warns if the disk of a node that would get data is full or too small', () => {
  const topology = clusterOf(3)
  const held = topology.members.map(({ nodeId }) => [nodeId, reportWith({ figures: { dataBytes: 2 ** 30 } })] as const)
  const risksWith = (joiner: Partial<NodeReport>): string => {
    const reports = new Map([...held, [idOf(9), reportWith(joiner)]])
    const plan = planDocument({ topology, reports, isAlive: () => true, bytesPerSecond: 1000 }, [joinOf(9)])
    return JSON.stringify(plan['risks'])
  }
  const findings = [{ kind: 'diskFull', detail: '', sinceMs: 0 }]
  assert.match(risksWith({ figures: { diskFreeBytes: 0 }, findings }), /DISK_SPACE.*its disk is full/)
  assert.match(risksWith({ figures: { diskFreeBytes: 2 ** 20 } }), /DISK_SPACE.*1 MiB free/)
  assert.equal(risksWith({ figures: { diskFreeBytes: 2 ** 40 } }), '[]')
  assert.equal(risksWith({ figures: { diskFreeBytes: 0 } }), '[]', 'The free space is unknown')
})
