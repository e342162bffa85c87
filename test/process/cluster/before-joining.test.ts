/** Real processes that get requests while they wait for `cluster init`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RespClient } from '../../support/redis.ts'
import { temporaryPath } from '../../support/temporary-directory.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { isFounded } from '../found-cluster.ts'
import { problemOf, requestAt, ServerProcess } from '../server-process.ts'

const context = Buffer.alloc(24).toString('base64url')
const json = { 'content-type': 'application/json' }
const early: readonly (readonly [method: string, path: string, body?: string, headers?: Record<string, string>])[] = [
  ['PUT', '/v1/kv/default/key', 'value', { 'sunwise-context': context }],
  ['POST', '/v1/kv/strong/balance?increment=10', '', { 'idempotency-key': 'payment' }],
  ['POST', '/v1/transaction/strong', '{"operations":[{"op":"put","key":"k","value":1}]}', json],
  ['GET', '/v1/kv/default/key?r=one'],
  ['GET', '/v1/kv/default'],
  ['GET', '/v1/buckets'],
  ['GET', '/v1/buckets/default'],
  ['PUT', '/v1/buckets/carts', '{}', json],
]

test('Nodes that had requests before they joined act like one store afterwards (slow)', async () => {
  await using held = new AsyncDisposableStack()
  const address = async () => ({ http: await unusedPort(), redis: await unusedPort(), peer: await unusedPort() })
  const nodes = [await address(), await address()]
  const join = nodes.map(({ peer }) => `127.0.0.1:${peer}`).join()
  // With one shard the node thread serves, and with two the workers do.
  const servers = nodes.map((ports, index) => {
    const addresses = Object.entries(ports).flatMap(([name, port]) => [`--${name}`, `127.0.0.1:${port}`])
    return held.use(
      new ServerProcess(temporaryPath(), { flags: [...addresses, '--join', join, '--shards', `${index + 1}`] }),
    )
  })
  const connections: RespClient[] = []
  for (const { http, redis } of nodes) {
    await until('the node waits', async () =>
      /cluster init/.test(`${(await requestAt(http, false, 'GET', '/readyz').catch(() => undefined))?.body}`),
    )
    for (const [method, path, body, headers] of early) {
      const { code, outcome, detail } = problemOf(await requestAt(http, false, method, path, body, headers))
      assert.deepEqual([code, outcome], ['NOT_READY', 'none'], path)
      assert.match(detail, /sunwise cluster init/)
    }
    const connection = held.use(await RespClient.connect(redis))
    for (const command of ['INCR visits', 'WATCH visits', 'DBSIZE', 'SCAN 0', 'MSET a 1 b 2'])
      assert.match(JSON.stringify(await connection.call(...command.split(' '))), /cluster init/, command)
    connections.push(connection)
  }

  await until('the cluster is founded', () => isFounded(nodes[0]!.http))
  let latest: Record<string, string> = {}
  for (const server of servers) if (await server.isReady()) await server.untilServing()
  for (const [index, server] of servers.entries()) {
    const put = await server.request('PUT', '/v1/kv/default/key?w=all', 'value', latest)
    assert.equal(put.status, 204, `${put.body}`)
    latest = { 'sunwise-context': `${put.headers['sunwise-context']}` }
    const paid = await server.request('POST', '/v1/kv/strong/balance?increment=10', '', {
      'idempotency-key': 'payment',
    })
    assert.equal(`${paid.body}`, '10')
    assert.equal(await connections[index]!.callPatiently('INCR', 'visits'), index + 1)
  }
})
