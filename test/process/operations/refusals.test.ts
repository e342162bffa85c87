/** What an operator sees of refused requests, in real processes. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { succeed } from '../../cli/run-command.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { redisFlags, type ServerProcess } from '../server-process.ts'

test('Refusals of all nodes show in top, the status, the log and the metrics, without keys or values (slow)', async (t) => {
  await using held = new AsyncDisposableStack()
  const founders = ['db1', 'db2'].map((name) => ({
    directory: join(temporaryDirectory(t), 'data'),
    flags: ['--shards', '1', '--name', name, ...redisFlags],
  }))
  const [db1, db2] = (await foundCluster(held, founders)) as [ServerProcess, ServerProcess]
  const first = held.use(await RespClient.connect(db1.redisPort))
  const second = held.use(await RespClient.connect(db2.redisPort))
  const run = async (line: string) => (await succeed(`${line} --endpoint ${db2.ready.http} --timeout 30s`)).output

  await first.callPatiently('SET', 'my-key', 'my-value')
  assert.match(JSON.stringify(await first.callPatiently('HGET', 'my-key', 'field')), /WRONGTYPE/)
  assert.match(await run('status --wait 2m'), /^All 2 nodes are up, but each key has only 2 copies/)

  for (const client of [first, first, second]) await client.call('LPUSH', 'my-key', 'my-value')
  for (const command of [['MULTI'], ['SET', 'my-key', '1'], ['SET', 'my-other-key', '2'], ['EXEC']])
    await first.call(...command)
  assert.equal((await db1.request('PUT', '/v1/kv/default/my-key', 'x'.repeat(1_100_000))).status, 413)

  let top = ''
  await until('top has all refusals', async () => {
    top = await run('top')
    return /^put +too large +1 +default /m.test(top)
  })
  assert.match(top, /^LPUSH +Sunwise has no lists +3 +db0 +\(anonymous\) +\S+ +db1, db2$/m)
  assert.match(top, /^MULTI +keys in several slots +1 +db0 .*MULTI: Give the keys that change/ms)
  await until('the status names them', async () =>
    /^All 2 nodes are up, but requests were refused .*: LPUSH \(Sunwise has no lists\)/.test(
      await run('status --wait 2m'),
    ),
  )
  const metrics = String((await db1.request('GET', '/metrics')).body)
  assert.match(metrics, /^sunwise_refused_requests_total\{command="LPUSH",reason="unsupported"\} 2$/m)
  await until('the log has them', () => db1.stderr.includes('Refused put'))
  assert.equal(db1.stderr.match(/request\.refused.*Refused LPUSH by \(anonymous\) in the bucket/g)!.length, 1)
  assert.doesNotMatch(db1.stderr + metrics + top.split('\n\n')[1], /my-key|my-value/)
})
