import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { sunwise } from '../../cli/run-command.ts'
import { rejectsWith } from '../../support/errors.ts'
import { until } from '../../support/wait.ts'
import { TorturedCluster, type TorturedNode } from '../../torture/tortured-cluster.ts'
import { pathOf, problemOf } from '../server-process.ts'

test('The last node of three serves degraded requests, and the others catch up when they return (nightly)', async () => {
  await using cluster = new TorturedCluster({ random: new SeededRandom('last'), hasHook: false, log: () => {} })
  await cluster.begin(3)
  const [last, ...others] = cluster.nodes as [TorturedNode, TorturedNode, TorturedNode]
  const server = last.server!
  await using client = connect({ endpoints: [server.ready.http] })
  for (const key of ['kept', 'deleted']) await client.put(key, 'old', { w: 'all' })
  assert.equal((await client.get('kept'))!.receipt.degraded, false)
  await Promise.all(others.map((node) => cluster.kill(node)))

  // The first request waits until the others have been silent for long enough. None may fail.
  const responses = [
    await server.request('PUT', pathOf('added'), 'new'),
    await server.request('DELETE', pathOf('deleted')),
    await server.request('GET', pathOf('kept')),
    await server.request('GET', pathOf('deleted')),
    await server.request('GET', '/v1/kv/default'),
  ]
  assert.deepEqual(
    responses.map(({ status, headers }) => `${status} ${headers['sunwise-degraded']}`),
    ['202 1', '202 1', '200 1', '404 1', '200 1'],
  )
  const listed = JSON.parse(responses[4]!.body.toString()).keys.map(({ key }: { key: string }) => key)
  assert.deepEqual(listed.sort(), ['added', 'kept'])
  const { receipt } = await client.put('kept', 'new')
  assert.deepEqual([receipt.acks, receipt.replicas, receipt.degraded], [1, 3, true])

  for (const path of [`${pathOf('kept')}?r=quorum`, '/v1/kv/default?r=quorum'])
    assert.equal(problemOf(await server.request('GET', path)).code, 'QUORUM_NOT_MET', path)
  await rejectsWith(client.put('refused', 'x', { w: 'quorum', timeoutMs: 3000 }), 'QUORUM_NOT_MET', 'none')
  const exported = await sunwise('export -', '', { SUNWISE_ENDPOINT: server.ready.http })
  assert.match(exported.errors, /QUORUM_NOT_MET/)
  // The output has no record, but only the line that `import` refuses.
  assert.equal(JSON.parse(exported.output).problem.code, 'QUORUM_NOT_MET')

  const status: ClusterStatus = JSON.parse((await server.request('GET', '/v1/status')).body.toString())
  assert.deepEqual(
    status.impacts.map(({ effect, buckets }) => `${effect} ${buckets}`),
    ['fail strong', 'degrade default'],
  )
  assert.match(status.summary, /are degraded for all keys in the bucket "default"/)
  // The status may be a moment old.
  await until('the status counts three degraded reads and writes', async () => {
    const { nodes }: ClusterStatus = JSON.parse((await server.request('GET', '/v1/status')).body.toString())
    const { degradedReads, degradedWrites } = nodes.find(({ nodeId }) => nodeId === last.nodeId)!
    return degradedReads === 3 && degradedWrites === 3
  })
  const metrics = (await server.request('GET', '/metrics')).body.toString()
  assert.equal(metrics.match(/^sunwise_degraded_operations_total\{operation="(read|write)"\} 3$/gm)?.length, 2)
  assert.equal((await server.request('GET', '/readyz')).status, 200)

  await Promise.all(others.map((node) => cluster.start(node)))
  await until('the others have the writes', async () => {
    const status: ClusterStatus = JSON.parse((await server.request('GET', '/v1/status')).body.toString())
    return status.health === 'ok'
  })
  // Without the node that took the writes, only the copies of the others can respond.
  await cluster.kill(last)
  await using returned = connect({ endpoints: others.map((node) => node.server!.ready.http) })
  const entries = await returned.getMany(['added', 'kept', 'deleted', 'refused'], { r: 'quorum' })
  assert.deepEqual(
    entries.map((entry) => entry?.text()),
    ['new', 'new', undefined, undefined],
  )
  assert.equal((await returned.put('kept', 'newer')).receipt.degraded, false)
  assert.deepEqual(cluster.wrong, [])
})

test('A site that is cut off stays ready and is not degraded, and an export names the other site (nightly)', async () => {
  await using cluster = new TorturedCluster({ random: new SeededRandom('cut'), hasHook: false, log: () => {} })
  await cluster.begin(2, [], ['east', 'west'])
  const [east, west] = cluster.nodes as [TorturedNode, TorturedNode]
  const statusAt = async ({ server }: TorturedNode): Promise<ClusterStatus> =>
    JSON.parse((await server!.request('GET', '/v1/status')).body.toString())
  cluster.links.cut(east.name, west.name)
  cluster.links.cut(west.name, east.name)
  await until('the cut is noticed', async () =>
    /is unreachable/.test((await west.server!.request('GET', '/readyz')).body.toString()),
  )
  for (const { name, server } of [east, west]) {
    assert.equal((await server!.request('GET', '/readyz')).status, 200)
    assert.equal((await server!.request('PUT', pathOf(name), 'value')).status, 204)
  }
  const [atHome, outside] = [await statusAt(east), await statusAt(west)]
  assert.deepEqual([atHome.health, atHome.impacts], ['warning', []])
  assert.deepEqual(
    outside.impacts.map(({ message }) => message),
    ['reads, writes and deletes fail for all keys in the bucket "strong", for clients of the site "west"'],
  )

  const environment = { SUNWISE_ENDPOINT: west.server!.ready.http }
  // The strong bucket cannot be read here, so it may have keys, and the user must choose.
  assert.match((await sunwise('export -', '', environment)).errors, /could not be read: strong.*--bucket default/)
  const refused = await sunwise('export - --bucket default', '', environment)
  assert.notEqual(refused.code, 0)
  assert.match(refused.errors, /Cannot reach the site "east".*--one-site/)
  const exported = await sunwise('export - --bucket default --one-site', '', environment)
  assert.equal(JSON.parse(exported.output).key, west.name)

  await cluster.kill(west)
  await cluster.start(west)
  await until(
    'it is ready after a restart too',
    async () => (await cluster.request(west, 'GET', '/readyz'))?.status === 200,
  )
  assert.equal((await west.server!.request('GET', pathOf(west.name))).status, 200)
})
