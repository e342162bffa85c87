/** Changes of buckets in a cluster, as clients of the other members see them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Channel } from '../../../src/cluster/replica/peer-network.ts'
import { problemOf } from '../../process/server-process.ts'
import { until } from '../../support/wait.ts'
import { MemberFixture } from './member-fixture.ts'

const names = ['a', 'b', 'c']

test('Every member acts on a change of buckets once it has returned (nightly)', async (context) => {
  await using fixture = new MemberFixture()
  // With two shards, the workers serve HTTP.
  const twoShards = { shards: 2, memoryBytes: 192 * 2 ** 20 }
  await fixture.found(names, { c: twoShards })
  await until('all vote', async () => (await fixture.read<{ voters: [] }>('a', '/v1/cluster')).voters.length > 2)
  fixture.peers.delayMsOf = (to, bytes) => (to === 'c:1' && bytes[0] === Channel.topologyLog ? 150 : 0)
  const change = async (method: string, bucket: string, properties?: object): Promise<void> => {
    const response = await fixture.request(
      'a',
      method,
      `/v1/buckets/${bucket}`,
      properties && JSON.stringify(properties),
    )
    assert.ok(response.status < 300, response.body.toString())
  }
  let keys = 0
  /** Writes through `c`, and returns how many of the values expire. Each member coordinates some. */
  const expiring = async (bucket: string): Promise<number> => {
    const paths = Array.from({ length: 12 }, () => `/v1/kv/${bucket}/key${keys++}`)
    const put = (path: string): Promise<void> =>
      until('the write is accepted', async () => {
        const response = await fixture.request('c', 'PUT', `${path}?w=quorum&timeout=20s`, 'value')
        assert.ok(response.status === 204 || response.status === 503, response.body.toString())
        return response.status === 204
      })
    await Promise.all(paths.map(put))
    const responses = await Promise.all(paths.map((path) => fixture.request('a', 'GET', path)))
    return responses.filter(({ headers }) => headers['sunwise-expires'] !== undefined).length
  }

  await context.test('a slow member', async () => {
    await change('PUT', 'one')
    assert.equal(await expiring('one'), 0)
    await change('PUT', 'one', { ttl: '1h' })
    assert.equal(await expiring('one'), 12)
    await change('DELETE', 'one')
    assert.notEqual((await fixture.request('c', 'GET', '/v1/buckets/one')).status, 200)
    await change('PUT', 'one')
    assert.equal(problemOf(await fixture.request('c', 'GET', '/v1/kv/one/key0?r=one')).code, 'NOT_FOUND')
  })

  await context.test('a second caller, whose change is already made', async () => {
    const first = change('PUT', 'two')
    await until('it is decided', async () => (await fixture.request('a', 'GET', '/v1/buckets/two')).status === 200)
    await change('PUT', 'two')
    assert.equal((await fixture.request('c', 'GET', '/v1/buckets/two')).status, 200)
    await first
  })

  await context.test('a member that is cut off', async () => {
    fixture.peers.cut.add('c:1')
    await change('PUT', 'three')
    await change('PUT', 'one', { ttl: '1h' })
    assert.ok(fixture.log.some((line) => line.endsWith(`once they respond again: ${fixture.server('c').nodeId}`)))
    const codeAtC = async (): Promise<string> => problemOf(await fixture.request('c', 'GET', '/v1/kv/three/key')).code
    await until('it notices the cut', async () => (await codeAtC()) === 'NOT_READY')
    fixture.peers.cut.clear()
    assert.equal(await expiring('one'), 12)
  })

  await context.test('a member that restarts', async () => {
    await fixture.stop('c')
    await change('PUT', 'one', { ttl: null })
    await change('PUT', 'four')
    await fixture.start('c', names, twoShards)
    assert.deepEqual(await Promise.all([expiring('one'), expiring('four')]), [0, 0])
  })
})
