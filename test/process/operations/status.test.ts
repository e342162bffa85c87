/** Tests the status of three real processes that pause and die. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { ConsoleCluster, type ConsoleNode } from '../../browser/console-cluster.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { faultEnvironment, giveOrder } from '../faults.ts'
import { foundCluster } from '../found-cluster.ts'

test('The next status after a node pauses or dies names it, and so does a lost quorum (nightly)', async () => {
  await using cluster = await ConsoleCluster.start()
  const [db1, db2, db3] = cluster.nodes as [ConsoleNode, ConsoleNode, ConsoleNode]
  const status = (): Promise<ClusterStatus> => db1.json('GET', '/v1/status?since=0')
  const isWell = async (): Promise<boolean> => (await status()).health === 'ok'
  await until('all is well', isWell)
  await until('each node has samples and events', async () =>
    (await status()).nodes.every(({ samples, events }) => samples?.length && events?.length),
  )

  process.kill(db2.process.pid, 'SIGSTOP')
  const paused = await status().finally(() => process.kill(db2.process.pid, 'SIGCONT'))
  assert.match(
    paused.summary,
    /^Since \S+ UTC, db2 is down\. 1024 of 1024 partitions lack a copy, but all keys have enough /,
  )
  await until('all is well again', isWell)

  await db3.process.kill()
  const rowOf = ({ nodes }: ClusterStatus) => nodes.find(({ name }) => name === 'db3')!
  const { liveness, url, sinceMs } = rowOf(await status())
  assert.deepEqual([liveness, url], ['down', db3.origin])

  await db2.process.kill()
  const lost = await status()
  assert.equal(lost.health, 'critical')
  assert.match(
    lost.summary,
    /^Reads, .* fail for all keys in the bucket "strong"\. .* are degraded .* "default"\..* db1 cannot reach db2 and db3\./,
  )
  assert.ok(rowOf(lost).sinceMs <= sinceMs, 'The time of the failure does not advance')
  await until('the log says so', () => /problem\.began: (since \S+ UTC, )?db1 cannot reach/.test(db1.process.stderr))
})

test('With one node dead and one disk full, status and metrics say what clients see (nightly)', async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const founder = (name: string) => ({ directory: join(root, name), flags: ['--name', name, '--shards', '1'] })
  const paths = { data: join(root, 'db2'), orders: join(root, 'orders') }
  const [db1, , db3] = await foundCluster(held, [
    founder('db1'),
    { ...founder('db2'), env: faultEnvironment(paths) },
    founder('db3'),
  ])
  const textOf = async (path: string): Promise<string> => (await db1.request('GET', path)).body.toString()
  const status = async (): Promise<ClusterStatus> => JSON.parse(await textOf('/v1/status'))
  for (let count = 0; count < 20; count++) await db1.request('PUT', `/v1/kv/default/${count % 10}?w=all`, 'value')
  await until('each key counts once', async () => (await status()).buckets[0]!.keys === 10)

  await db3.kill()
  assert.ok((await db1.request('GET', '/v1/kv/default/0?r=all')).status >= 500)
  assert.match((await status()).summary, /^Some requests to db1 fail with [A-Z_]+\. Since .* db3 is down/)

  await giveOrder(paths.orders, 0, 'full 600000')
  // The disk reports free space, so db2 accepts writes again after each pause, until one of them fails.
  await until('puts fail, and the metrics and the status say so', async () => {
    const { status: code } = await db1.request('PUT', '/v1/kv/default/new', 'value')
    return (
      code >= 500 &&
      (await textOf('/metrics')).includes('sunwise_failing_keys_ratio{operation="write"} 1\n') &&
      /^Writes that add data fail for all keys .* full on db2, and db3 is down/.test((await status()).summary)
    )
  })
  assert.match(await textOf('/metrics'), /^sunwise_failing_keys_ratio{operation="read"} 0$/m)
  assert.equal(await textOf('/v1/kv/default/0'), 'value')
})
