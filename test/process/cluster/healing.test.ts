/** Tests what operators see while real processes heal. The simulator tests the rules. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { succeed } from '../../cli/run-command.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { ServerProcess } from '../server-process.ts'

test('A killed node is announced, evicted, and rejoins when it starts again (nightly)', async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const founder = (name: string) => ({
    directory: join(root, name),
    flags: ['--name', name, '--shards', '1', '--memory', '96mb'],
  })
  const [db1, db2, db3, db4] = await foundCluster(held, [
    founder('db1'),
    founder('db2'),
    founder('db3'),
    founder('db4'),
  ])
  const run = async (line: string) => (await succeed(`${line} --endpoint ${db1.ready.http} --timeout 60s`)).output
  const textAt = async (node: ServerProcess, path: string) => (await node.request('GET', path)).body.toString()
  const status = async (): Promise<ClusterStatus> => JSON.parse(await textAt(db1, '/v1/status'))
  const waiting = { explain: () => db1.stderr }
  const untilWell = (count: number) =>
    until(
      `${count} nodes are well`,
      async () => (await status()).summary === `All is well: all ${count} nodes are up.`,
      waiting,
    )
  const backups = join(root, 'backups')
  const backUp = async () =>
    (await succeed(`backup create ${backups} --endpoint ${db1.ready.http} --timeout 60s`)).errors
  await untilWell(4)
  await run('put greeting hello --w all')

  // The default of ten minutes keeps the eviction from overtaking the checks on a busy machine.
  await db4.kill()
  await until('the status announces the eviction', async () => (await status()).nodes[3]!.healing?.state === 'due')
  const { summary, partitionsLackingCopy, nodes } = await status()
  assert.match(summary, /will evict db4 in about \d+m.* db4 is down\. 768 of 1024 partitions lack a copy/)
  assert.deepEqual([partitionsLackingCopy, nodes[3]!.ledPartitions], [768, 0])
  await until('the metrics announce it', async () => {
    const metrics = await Promise.all([db1, db2, db3].map((node) => textAt(node, '/metrics')))
    const countOf = (line: string): number => metrics.filter((text) => text.includes(`\n${line}`)).length
    return (
      countOf('sunwise_partitions_lacking_copy 768\n') === 3 &&
      countOf('sunwise_problems{kind="down"} 1\n') === 3 &&
      countOf('sunwise_cluster_member_outages_total{member="db1"}') === 2 &&
      countOf('sunwise_eviction_due_seconds{member="db4"}') === 1
    )
  })

  await run('cluster heal-after off')
  await until('the status says why it waits', async () =>
    /because healing is turned off/.test((await status()).summary),
  )
  // The second command changes nothing, and succeeds too.
  for (let count = 0; count < 2; count++) await run('cluster heal-after 10s')
  assert.equal(await run('cluster heal-after'), '10s\n')
  const untilUnreplaced = () =>
    until(
      'the status warns that db4 was not replaced',
      async () =>
        /UTC, db4 is evicted and not replaced\..*: sunwise cluster remove db4\.$/.test((await status()).summary),
      waiting,
    )
  await untilUnreplaced()
  assert.match(await textAt(db1, '/metrics'), /^sunwise_unreplaced_nodes 1$/m)
  assert.match(await run('cluster members'), /^db4 was evicted, and may return until /m)
  // The cluster keeps its tombstones for a removed node too, so no deleted value can come back.
  assert.equal(await run('cluster remove db4 --dry-run'), 'no risks found\n')
  assert.match(await backUp(), /db4 was evicted, .*"sunwise cluster remove db4"/)

  const { directory, flags } = founder('db4')
  const addresses = ['--peer', db4.ready.peer!, '--join', db1.ready.peer!]
  const again = held.use(new ServerProcess(directory, { flags: [...flags, ...addresses] }))
  await untilWell(4)
  assert.match(again.stderr, /node\.evicted: /)
  assert.doesNotMatch(await run('cluster members'), /was evicted/)
  assert.equal(await run('get greeting --r all'), 'hello')
  assert.doesNotMatch(await backUp(), /warning/)

  await again.kill()
  await untilUnreplaced()
  await run('cluster remove db4 --yes')
  await untilWell(3)
  assert.match(await textAt(db1, '/metrics'), /^sunwise_unreplaced_nodes 0$/m)
  assert.doesNotMatch(await backUp(), /warning/)
  const { output } = await succeed(`backup list ${backups}`)
  assert.deepEqual(output.match(/(?<=read from ).*/g), ['a majority', 'all replicas', 'all replicas'])
})
