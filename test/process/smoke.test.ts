/** The one cluster of real processes in `npm test`. It checks the wiring, and leaves the rules to the simulator. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../src/client/connect.ts'
import { DocumentedApi } from '../support/documented-api.ts'
import { RespClient } from '../support/redis.ts'
import { temporaryPath } from '../support/temporary-directory.ts'
import { program, runProcess } from '../support/test-process.ts'
import { patient } from '../support/wait.ts'
import { foundCluster } from './found-cluster.ts'
import { redisFlags } from './server-process.ts'

test('Three processes serve each kind of bucket, and keep their writes when one is killed', async () => {
  await using held = new AsyncDisposableStack()
  const founder = () => ({ directory: temporaryPath(), flags: ['--shards', '1', '--memory', '96mb', ...redisFlags] })
  const nodes = await foundCluster(held, [founder(), founder(), founder()])
  const [first, second, third] = nodes
  await using store = connect({ endpoints: nodes.map(({ ready }) => ready.http), ...patient })
  const likes = await store.putBucket('likes', { conflict: 'merge' })
  const counters = [await store.putBucket('db0', { consistency: 'strong' }), likes]

  await store.put('before', 'the kill')
  for (const bucket of counters) await bucket.increment('count')
  using redis = await RespClient.connect(third.redisPort)
  assert.equal(await redis.callPatiently('GET', 'count'), '1')

  await first.kill()
  assert.equal((await store.get('before'))?.text(), 'the kill')
  for (const bucket of counters) {
    await bucket.increment('count')
    assert.equal((await bucket.get('count'))?.text(), '2')
  }
  await store.put('after', 'the kill')
  const read = await runProcess([
    process.execPath,
    program,
    'get',
    'after',
    '--endpoint',
    second.ready.http,
    '--timeout',
    '60s',
  ])
  assert.equal(read.stdout, 'the kill', read.stderr)

  const api = await DocumentedApi.of(second)
  for (const route of ['status?since=0', 'load', 'cluster', 'ring', 'explain/default/after'])
    await api.call('GET', `/v1/${route}`)
  await api.call('POST', '/v1/cluster/remove', { nodeIds: [first.ready.nodeId], force: true, mode: 'preview' })

  for (const { code, stderr } of await Promise.all([second.stop(), third.stop()])) assert.equal(code, 0, stderr)
})
