import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import type { ClusterRequests } from '../../../../src/cluster/admin-requests.ts'
import { Harness } from '../http-harness.ts'

/** Records each query and change, and responds with their number so far. */
class DoorDouble implements ClusterRequests {
  readonly requested: unknown[] = []
  error: SunwiseError | undefined

  query: ClusterRequests['query'] = (query, done) => this.#respond(query, done)
  change: ClusterRequests['change'] = (change, _requester, done) => this.#respond(change, done)

  #respond(requested: unknown, done: Parameters<ClusterRequests['query']>[1]): void {
    this.requested.push(requested)
    if (this.error === undefined) done(undefined, { requested: this.requested.length })
    else done(this.error, undefined)
  }
}

const post = (body: unknown) => ({ body: JSON.stringify(body), headers: { 'content-type': 'application/json' } })
const nodeId = '0123456789abcdef'

test('Cluster routes query the node, and return 409 on a standalone node', async () => {
  const cluster = new DoorDouble()
  await using harness = await Harness.start({ cluster })
  assert.equal((await harness.json('GET', '/v1/cluster'))['requested'], 1)
  await harness.json('GET', '/v1/ring')
  await harness.json('GET', '/v1/explain/default/a%2Fb/c')
  assert.deepEqual(cluster.requested.slice(0, 2), [{ about: 'cluster' }, { about: 'ring' }])
  const { key, ...target } = cluster.requested[2] as { key: Uint8Array; about: string; bucketId: number }
  assert.deepEqual(target, { about: 'key', bucketId: harness.buckets.find('default')!.id })
  assert.equal(Buffer.from(key).toString(), 'a/b/c')
  assert.equal((await harness.call('GET', '/v1/explain/none/key')).status, 404)
  await using alone = await Harness.start()
  for (const path of ['/v1/cluster', '/v1/ring', '/v1/explain/default/key']) {
    const response = await alone.call('GET', path)
    assert.equal(response.status, 409)
    assert.match(response.body.toString(), /--peer/)
  }
})

test('POST /v1/repair needs no body', async () => {
  const cluster = new DoorDouble()
  await using harness = await Harness.start({ cluster })
  assert.equal((await harness.call('POST', '/v1/repair')).status, 200)
  assert.deepEqual(cluster.requested, [{ type: 'repair' }])
})

test('GET /v1/status works without a cluster, and takes only a time as `since`', async () => {
  await using harness = await Harness.start()
  assert.equal((await harness.json('GET', '/v1/status?since=17'))['atMs'], 17)
  for (const since of ['', '-1', '1.5', '9'.repeat(16)])
    assert.equal((await harness.call('GET', `/v1/status?since=${since}`)).status, 400)
})

test('Cluster changes are validated before the node is queried', async () => {
  const cluster = new DoorDouble()
  await using harness = await Harness.start({ cluster })
  const by = 'fedcba9876543210'
  for (const [path, body, reason] of [
    ['leave', { nodeIds: ['short'] }, /sixteen hexadecimal digits/],
    ['leave', {}, /needs nodeId/],
    ['leave', { nodeIds: [nodeId], force: true }, /no field 'force'/],
    ['leave', { nodeIds: [nodeId], mod: 'now' }, /did you mean 'mode'/],
    ['remove', { nodeIds: [nodeId], force: 1 }, /true or false/],
    ['remove', [nodeId], /JSON object/],
    ['replace', { nodeId }, /needs by/],
    ['adjust', { nodeId, weight: 0 }, /from 0.01 to 100/],
    ['adjust', { nodeId, zone: 'a b' }, /up to 64/],
    ['add-site', {}, /needs site/],
    ['remove-site', { site: 'a b' }, /site/],
    ['home', { site: 'west', spans: 1 }, /true or false/],
    ['replicas', { replicationFactor: 6 }, /from 1 to 5/],
    ['heal-after', {}, /needs healAfterMs/],
    ['heal-after', { healAfterMs: '10m' }, /from 10000 to 2592000000, or 0 for off/],
    ['heal-after', { healAfterMs: 2 ** 32 }, /or 0 for off/],
  ] as const) {
    const response = await harness.call('POST', `/v1/cluster/${path}`, post(body))
    assert.equal(response.status, 422, JSON.stringify(body))
    assert.match(response.body.toString(), reason)
  }
  assert.deepEqual(cluster.requested, [])
  const changes = [
    ['join', {}, { type: 'join', nodeIds: undefined }, 'now'],
    ['leave', { nodeIds: [nodeId] }, { type: 'leave', nodeIds: [nodeId] }, 'now'],
    ['stay', { nodeId, mode: 'preview' }, { type: 'stay', nodeId }, 'preview'],
    ['remove', { nodeIds: [nodeId, by], force: true }, { type: 'remove', nodeIds: [nodeId, by], force: true }, 'now'],
    ['replace', { nodeId, by, mode: 'preview' }, { type: 'replace', nodeId, by }, 'preview'],
    ['adjust', { nodeId, weight: 2 }, { type: 'adjust', nodeId, weight: 2, zone: undefined }, 'now'],
  ] as const
  for (const [path, body] of changes)
    assert.equal((await harness.call('POST', `/v1/cluster/${path}`, post(body))).status, 200, path)
  assert.equal((await harness.call('POST', '/v1/cluster/replicas', post({ replicationFactor: 5 }))).status, 200)
  assert.equal((await harness.call('POST', '/v1/cluster/heal-after', post({ healAfterMs: 0 }))).status, 200)
  assert.deepEqual(cluster.requested, [
    ...changes.map(([, , intent, mode]) => ({ type: 'member', intent, mode })),
    { type: 'replicas', replicationFactor: 5, mode: 'now' },
    { type: 'healAfter', healAfterMs: 0 },
  ])
  cluster.error = new SunwiseError('CONFLICT', 'It is not a member', { extra: { refused: 'MEMBER_UNKNOWN' } })
  const refused = await harness.call('POST', '/v1/cluster/leave', post({ nodeIds: [nodeId] }))
  assert.equal(refused.status, 409)
  assert.equal(JSON.parse(refused.body.toString())['refused'], 'MEMBER_UNKNOWN')
})

test('receipt=1 returns the receipt, and the level reaches the router', async () => {
  await using harness = await Harness.start()
  const put = await harness.call('PUT', '/v1/kv/default/key?receipt=1&w=each', { body: 'x' })
  assert.equal(put.status, 204)
  assert.deepEqual(JSON.parse(put.headers['sunwise-receipt'] as string), {
    acks: 1,
    replicas: 1,
    degraded: false,
    durable: true,
    epoch: 1,
    siblings: 1,
  })
  assert.equal((harness.router.lastOptions as { w?: string }).w, 'each')
  assert.ok((await harness.call('GET', '/v1/kv/default/key?receipt=1')).headers['sunwise-receipt'] !== undefined)
  assert.equal((await harness.call('GET', '/v1/kv/default/key')).headers['sunwise-receipt'], undefined)
  assert.equal((await harness.call('PUT', '/v1/kv/default/key?w=most', { body: 'x' })).status, 400)
})
