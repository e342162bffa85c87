import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Client, connect } from '../../src/client/connect.ts'
import { until } from '../support/wait.ts'
import { type FakeRequest, FakeServer } from './fake-server.ts'

const keysOf = (count: number): string[] => Array.from({ length: count }, (_, index) => `k${index}`)
const isBatch = ({ path }: FakeRequest): boolean => path.startsWith('/v1/batch/')

/** Returns a client that takes `server` for a proxy, because it does not offer pipelining. */
async function clientOf(server: FakeServer): Promise<Client> {
  const client = connect({ endpoints: [server.origin], timeoutMs: 60_000 })
  await until('the client sends batches', async () => {
    await Promise.all([client.get('a'), client.get('b')])
    return server.requests.some(isBatch)
  })
  server.requests.length = 0
  return client
}

test('Client sends no batch to a server that pipelines', async () => {
  await using server = await FakeServer.start()
  server.pipelines = true
  await using client = connect({ endpoints: [server.origin], timeoutMs: 60_000 })
  for (let round = 0; round < 5; round++) await Promise.all(keysOf(10).map((key) => client.get(key)))
  assert.deepEqual([server.asides, server.requests.filter(isBatch)], [['/readyz'], []])
})

test('Behind a proxy, the small calls of one iteration travel in a batch of reads and one of writes', async () => {
  await using server = await FakeServer.start()
  await using client = await clientOf(server)
  const keys = keysOf(64)
  const [written] = await Promise.all([
    Promise.all(keys.map((key) => client.put(key, key, { ttlMs: 60_000 }))),
    ...keys.map((key) => client.get(`other ${key}`)),
  ])
  assert.deepEqual(server.requests.map(isBatch), [true, true])
  const entries = await Promise.all(keys.map((key) => client.get(key)))
  assert.deepEqual(
    entries.map((entry) => [entry!.key, entry!.text(), entry!.etag, entry!.receipt.acks]),
    keys.map((key, index) => [key, key, written[index]!.etag, 1]),
  )
  assert.ok(server.values.get('k0')![0]!.expiresAtMs! > Date.now())
})

test('Behind a proxy, calls that succeed alone succeed together', async () => {
  await using server = await FakeServer.start()
  await using client = await clientOf(server)
  await Promise.all(keysOf(200).map((key, index) => client.put(key, new Uint8Array(index < 64 ? 20_000 : 8000))))
  assert.ok(server.requests.every(({ body }) => body.length < 1024 * 1024))
  server.intercept = (request, response) => {
    if (isBatch(request)) response.writeHead(413).end()
    return isBatch(request)
  }
  await Promise.all(keysOf(5).map((key) => client.put(key, 'new')))
  for (const entry of await Promise.all(keysOf(5).map((key) => client.get(key)))) assert.equal(entry?.text(), 'new')
})

test('Behind a proxy, a write of a batch that may have been applied is repeated only with its id', async () => {
  await using server = await FakeServer.start()
  await using client = await clientOf(server)
  server.intercept = (_, response) => {
    const rows = (['OVERLOADED', 'QUORUM_NOT_MET'] as const).map((code) => ({ problem: FakeServer.problemOf(code) }))
    if (server.requests.length === 1) response.end(JSON.stringify([...rows, { status: 204 }]))
    if (server.requests.length === 2) response.socket!.destroy()
    return server.requests.length <= 2
  }
  await Promise.all(keysOf(3).map((key) => client.put(key, 'v')))
  const [first, ...repeats] = server.requests.filter(isBatch)
  const failed = JSON.parse(first!.body.toString())[1]
  assert.ok(failed.writeId > 0)
  assert.deepEqual(
    repeats.map(({ body, query }) => [JSON.parse(body.toString()), query.get('repeat')]),
    Array(2).fill([[failed], '1']),
  )
  assert.deepEqual([...server.values.keys()], ['k1', 'k0'])
})

test('Behind a proxy, writes of one key keep their order although they need several requests', async () => {
  await using server = await FakeServer.start()
  await using client = await clientOf(server)
  const values = keysOf(10).map((value, index) => value.padEnd(index === 3 ? 20_000 : 0))
  await Promise.all([...values.map((value) => client.put('same', value)), client.put('a', 'v'), client.put('b', 'v')])
  assert.deepEqual(
    server.requests.filter(({ path }) => path.endsWith('/same')).map(({ body }) => body.toString()),
    values,
  )
})
