import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LoadReport } from '../../../../src/cluster/load-report.ts'
import { type LoadView, loadDocument } from '../../../../src/node/monitoring/load/load-document.ts'

/** Describes a request that waited for db2, whose disk has seemed slow for half a minute. */
function verdictWith(starved: LoadReport['starved'], coreWaitShare = 0): unknown[] {
  const quiet: LoadReport = {
    periodMs: 60_000,
    total: { readsPerSecond: 0, writesPerSecond: 0, bytesPerSecond: 0 },
    buckets: [],
    users: [],
    keys: [],
    tags: [],
    slowCount: 0,
    slowRequests: [],
    slowDisk: [],
    starved: [],
    threads: undefined,
  }
  const request = { agoMs: 0, bucketId: 1, user: '', client: undefined, operation: 'put', key: undefined, bytes: 1 }
  const reports: LoadReport[] = [
    { ...quiet, slowRequests: [{ ...request, durationMs: 300, waitsMs: { replica: 300 }, replica: '1' }] },
    { ...quiet, slowDisk: [[-30_000, 0]], starved, threads: { nodeThreadShare: 0, shardShare: 0, coreWaitShare } },
  ]
  const nodes = reports.map((report, index) => ({ nodeId: `${index}`, name: `db${index + 1}`, site: 'east', report }))
  const caller = { name: 'ada', may: () => true } as unknown as LoadView['caller']
  const load = loadDocument({ atMs: 0, nodes, buckets: new Map([[1, 'carts']]), caller }, 'db1')
  return [load.slowRequests[0]!.waitedFor, load.nodes[1]!.slowDiskShare, ...load.causes.map(({ kind }) => kind)]
}

test('Load: the disk of a replica is not blamed for the time in which that replica lacked CPU', () => {
  assert.deepEqual(verdictWith([]), ['the disk of db2', 0.5, 'disk'])
  assert.deepEqual(verdictWith([[-27_000, 0]]), ['a core on db2', 0.09])
  assert.deepEqual(verdictWith([[-60_000, -500]], 0.4), ['a core on db2', 0.03, 'cpu'])
})
