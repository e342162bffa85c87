import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { Limits } from '../../../../src/config.ts'
import { MemberFixture } from '../../../node/member/member-fixture.ts'
import { type Resp, RespClient } from '../../../support/redis.ts'
import { until } from '../../../support/wait.ts'
import { fieldsOf, numbered, scanAll, setAll, useServer } from './fixture.ts'

const connect = useServer()
const redis = { host: '127.0.0.1', port: 0 }
const names = ['a', 'b', 'c']

/** Returns the port for each slot. */
async function portsOf(client: RespClient): Promise<number[]> {
  const ports: number[] = []
  for (const [first, last, [, port]] of (await client.call('CLUSTER', 'SLOTS')) as [
    number,
    number,
    [string, number],
  ][]) {
    assert.equal(first, ports.length, 'The ranges must be adjacent')
    ports.push(...Array(last - first + 1).fill(port))
  }
  assert.equal(ports.length, Limits.slots)
  return ports
}

async function foundCluster(fixture: MemberFixture): Promise<RespClient[]> {
  await fixture.found(names, { a: { redis }, b: { redis, shards: 2, memoryBytes: 192 * 1024 * 1024 }, c: { redis } })
  await until('the cluster is at rest', async () => {
    const { health, nodes } = await fixture.read<{ health: string; nodes: unknown[] }>('a', '/v1/status')
    return health === 'ok' && nodes.length === names.length
  })
  return Promise.all(names.map((name) => RespClient.connect(fixture.server(name).redisAddress!.port)))
}

test('A single node has all slots, at the address that the client used', async (t) => {
  const client = await connect(t)
  const port = client.socket.remotePort!
  const id = String(await client.call('CLUSTER', 'MYID'))
  assert.match(id, /^[0-9a-f]{40}$/)
  assert.deepEqual(await client.call('CLUSTER', 'SLOTS'), [[0, 16383, ['127.0.0.1', port, id, []]]])
  assert.equal(
    await client.call('CLUSTER', 'NODES'),
    `${id} 127.0.0.1:${port}@0 myself,master - 0 0 0 connected 0-16383\n`,
  )
  const [[, slots, , [node]]] = (await client.call('CLUSTER', 'SHARDS')) as [[Resp, Resp, Resp, Resp[][]]]
  assert.deepEqual(
    [slots, node!.slice(0, 4)],
    [
      [0, 16383],
      ['id', id, 'port', port],
    ],
  )
  assert.equal(fieldsOf(await client.call('CLUSTER', 'INFO'))['cluster_state'], 'ok')
  assert.equal(await client.call('CLUSTER', 'KEYSLOT', 'a{foo}b'), 12182)
  assert.equal(await client.call('READONLY'), 'OK')
})

test('Slots point at the leaders, leave a node that is down, and follow it to a new port (slow)', async () => {
  await using fixture = new MemberFixture()
  const clients = await foundCluster(fixture)
  const portOf = (name: string): number => fixture.server(name).redisAddress!.port
  const untilSlotsUse = (live: readonly string[]): Promise<void> =>
    until(`the slots point at ${live}`, async () => {
      const seen = await Promise.all(clients.slice(0, 2).map(portsOf))
      return seen.every((ports) => isDeepStrictEqual(new Set(ports), new Set(live.map(portOf))))
    })
  await untilSlotsUse(names)
  const { partitions } = await fixture.read<{ partitions: { replicas: string[] }[] }>('a', '/v1/ring')
  const portsById = new Map(names.map((name) => [fixture.server(name).nodeId, portOf(name)]))
  const preferred = partitions.flatMap(({ replicas }) => Array(16).fill(portsById.get(replicas[0]!)))
  assert.deepEqual(await portsOf(clients[1]!), preferred)
  assert.equal(await clients[1]!.call('WAIT', 2, 0), 1)
  assert.deepEqual(await clients[0]!.call('WAITAOF', 1, 1, 0), [1, 1])

  await fixture.stop('c')
  await untilSlotsUse(['a', 'b'])
  assert.equal(String(await clients[0]!.call('CLUSTER', 'NODES')).match(/\n/g)!.length, 2)
  await (await fixture.start('c', names, { redis })).joined
  await untilSlotsUse(names)
})

test('SCAN returns every key that exists throughout, while others are deleted and nodes alternate (slow)', async () => {
  await using fixture = new MemberFixture()
  const clients = await foundCluster(fixture)
  const kept = [...numbered('kept', 300), ...numbered('{a}kept', 300), ...numbered('{b}kept', 50)]
  const doomed = [...numbered('doomed', 300), ...numbered('{a}doomed', 300), ...numbered('{b}doomed', 50)]
  await setAll(clients[0]!, [...kept, ...doomed])
  const found = await scanAll(clients, ['COUNT', 10], (keys) =>
    clients[1]!.call('DEL', 'absent', ...keys.filter((key) => key.includes('doomed')), ...doomed.splice(0, 2)),
  )
  assert.deepEqual(new Set(found.filter((key) => key.includes('kept'))), new Set(kept))
  assert.equal(await clients[2]!.call('DBSIZE'), kept.length)
  assert.equal(await clients[1]!.call('FLUSHDB'), 'OK')
  assert.deepEqual(await scanAll(clients, []), [])
})
