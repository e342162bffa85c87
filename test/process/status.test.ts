/** Tests the status of three real processes that pause and die. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { ConsoleCluster, type ConsoleNode } from '../browser/console-cluster.ts'
import { until } from '../support/wait.ts'

test('The next status after a node pauses or dies names it, and so does a lost quorum (slow)', async () => {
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
  assert.match(paused.summary, /^Since \S+ UTC, db2 is down\./)
  await until('all is well again', isWell)

  await db3.process.kill()
  const rowOf = ({ nodes }: ClusterStatus) => nodes.find(({ name }) => name === 'db3')!
  const { liveness, url, sinceMs } = rowOf(await status())
  assert.deepEqual([liveness, url], ['down', db3.origin])

  await db2.process.kill()
  const lost = await status()
  assert.equal(lost.health, 'critical')
  assert.match(lost.summary, /db1 cannot reach db[23] and db[23], so reads and writes at a quorum fail for all keys/)
  assert.ok(rowOf(lost).sinceMs <= sinceMs, 'The time of the failure does not advance')
  await until('the log says so', () => /problem\.began: db1 cannot reach/.test(db1.process.stderr))
})
