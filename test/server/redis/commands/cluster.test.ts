import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { runCommandLine } from '../../../../src/cli/program.ts'
import { Limits } from '../../../../src/config.ts'
import { FakeTerminal } from '../../../cli/fake-terminal.ts'
import { MemberFixture } from '../../../node/member/member-fixture.ts'
import { type Resp, RespClient } from '../../../support/redis.ts'
import { until } from '../../../support/wait.ts'
import { fieldsOf, numbered, scanAll, setAll, useServer } from './fixture.ts'

const connect = useServer()
const redis = { host: '127.0.0.1', port: 0 }
const names = ['a', 'b', 'c']

/** Returns the port of the master, and those of its replicas. */
async function portsOf(client: RespClient): Promise<number[]> {
  const ranges = (await client.call('CLUSTER', 'SLOTS')) as [number, number, ...[string, number][]][]
  const [first, last, ...nodes] = ranges[0]!
  assert.deepEqual([ranges.length, first, last], [1, 0, Limits.slots - 1])
  return nodes.map(([, port]) => port)
}

async function foundCluster(fixture: MemberFixture): Promise<RespClient[]> {
  await fixture.found(names, { a: { redis }, b: { redis, shards: 2, memoryBytes: 192 * 1024 * 1024 }, c: { redis } })
  await until('the cluster is at rest', async () => {
    const { health, nodes } = await fixture.read<{ health: string; nodes: unknown[] }>('a', '/v1/status')
    return health === 'ok' && nodes.length === names.length
  })
  return Promise.all(names.map((name) => RespClient.connect(fixture.server(name).redisAddress!.port)))
}

test('A single node has all slots, at the address that the client used (slow)', async (t) => {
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
  const info = fieldsOf(await client.call('CLUSTER', 'INFO'))
  assert.deepEqual(
    ['state', 'slots_ok', 'slots_pfail', 'slots_fail'].map((name) => info[`cluster_${name}`]),
    ['ok', `${Limits.slots}`, '0', '0'],
  )
  assert.equal(await client.call('CLUSTER', 'KEYSLOT', 'a{foo}b'), 12182)
  assert.equal(await client.call('READONLY'), 'OK')
})

/** The fixture founds its cluster with the oldest version. */
async function upgrade(fixture: MemberFixture): Promise<void> {
  assert.equal((await fixture.request('a', 'POST', '/v1/cluster/upgrade', '{}')).status, 200)
}

test('WATCH notices that another node has created and deleted an absent key, and nothing else (slow)', async () => {
  await using fixture = new MemberFixture()
  const clients = await foundCluster(fixture)
  await upgrade(fixture)
  using held = new DisposableStack()
  for (const client of clients) held.use(client)
  const callAll = async (client: RespClient, lines: string): Promise<Resp | undefined> =>
    (await Promise.all(lines.split(', ').map((line) => client.call(...line.split(' '))))).at(-1)
  for (const [index, client] of clients.entries()) {
    const other = clients[(index + 1) % clients.length]!
    const lock = `{${index}}lock`
    for (const changes of [
      [`SET ${lock} 1`, `DEL ${lock}`],
      [`MSET ${lock} 1 ${lock}2 1`, `DEL ${lock} ${lock}2`],
      [`MULTI, SET ${lock} 1, INCR ${lock}n, DEL ${lock}, EXEC`],
    ]) {
      assert.equal(await client.callPatiently('WATCH', lock), 'OK')
      for (const lines of changes) assert.doesNotMatch(JSON.stringify(await callAll(other, lines)), /error/)
      assert.equal(await callAll(client, `MULTI, SET ${lock}sum 1, EXEC`), null, changes[0])
    }
    await client.call('WATCH', lock)
    await callAll(other, `WATCH ${lock}, UNWATCH, DEL ${lock}, MSET ${lock}2 1 ${lock}3 1`)
    assert.deepEqual(await callAll(client, `MULTI, INCR ${lock}sum, SET ${lock} 1, EXEC`), [1, 'OK'])
  }
})

test('PUBLISH counts the subscribers of all live nodes once the cluster version allows it (slow)', async () => {
  await using fixture = new MemberFixture()
  using held = new DisposableStack()
  const clients = (await foundCluster(fixture)).map((client) => held.use(client))
  for (const name of names) {
    for (const line of ['SUBSCRIBE news', 'PSUBSCRIBE n*', 'SSUBSCRIBE news']) {
      const subscriber = held.use(await RespClient.connect(fixture.server(name).redisAddress!.port))
      await subscriber.call(...line.split(' '))
    }
  }
  const countsAt = async (client: RespClient): Promise<string> => {
    const lines = ['PUBLISH news x', 'PUBLISH nothing x', 'SPUBLISH news x', 'PUBLISH other x']
    const script = "EVAL return(redis.call('publish','news','x')) 0"
    const replies = [...lines, script, 'MULTI', lines[0]!, 'EXEC'].map((line) => client.call(...line.split(' ')))
    return String((await Promise.all(replies)).filter((reply) => typeof reply !== 'string'))
  }
  const untilCounted = (client: RespClient, nodes: number) =>
    until(
      `${nodes} nodes count`,
      async () => (await countsAt(client)) === String([2, 1, 1, 0, 2, 2].map((n) => n * nodes)),
    )
  assert.equal(await countsAt(clients[0]!), '2,1,1,0,0,2')
  await upgrade(fixture)
  for (const client of clients) await untilCounted(client, 3)
  await Promise.all([fixture.stop('b'), fixture.stop('c')])
  await untilCounted(clients[0]!, 1)
  await until('the slots fail', async () => {
    const info = fieldsOf(await clients[0]!.call('CLUSTER', 'INFO'))
    return info['cluster_slots_ok'] === '0' && info['cluster_slots_fail'] === `${Limits.slots}`
  })
})

test('All nodes name the same one master, leave out a node that is down, and follow it to a new port (slow)', async () => {
  await using fixture = new MemberFixture()
  const clients = await foundCluster(fixture)
  const portOf = (name: string): number => fixture.server(name).redisAddress!.port
  const untilSlotsUse = (live: readonly string[]): Promise<void> =>
    until(`the slots point at ${live}`, async () => {
      const seen = await Promise.all(clients.slice(0, 2).map(portsOf))
      return isDeepStrictEqual(seen[0], seen[1]) && isDeepStrictEqual(new Set(seen[0]), new Set(live.map(portOf)))
    })
  await untilSlotsUse(names)
  const [master] = await portsOf(clients[0]!)
  const lines = String(await clients[1]!.call('CLUSTER', 'NODES')).split('\n')
  assert.match(lines[0]!, new RegExp(`:${master}@0 (myself,)?master - .* 0-16383$`))
  for (const line of lines.slice(1, 3)) assert.match(line, new RegExp(`slave ${lines[0]!.slice(0, 40)} .* connected$`))
  assert.equal(await clients[1]!.call('WAIT', 2, 0), 1)
  assert.deepEqual(await clients[0]!.call('WAITAOF', 1, 1, 0), [1, 1])

  await fixture.stop('c')
  await untilSlotsUse(['a', 'b'])
  assert.equal(String(await clients[0]!.call('CLUSTER', 'NODES')).match(/\n/g)!.length, 2)
  await (await fixture.start('c', names, { redis })).joined
  await untilSlotsUse(names)
})

test('Scripts, counts and an import cover all nodes, and a node that restarts finds the scripts (nightly)', async () => {
  await using fixture = new MemberFixture()
  const clients = await foundCluster(fixture)
  const loaded = String(await clients[2]!.call('SCRIPT', 'LOAD', 'return 1'))
  await fixture.stop('c')
  assert.equal(await clients[0]!.call('EVALSHA', loaded, 0), 1)
  await clients[0]!.call('EVAL', 'return 2', 0)
  const evaluated = hash('sha1', 'return 2')
  assert.deepEqual(await clients[1]!.call('SCRIPT', 'EXISTS', loaded, evaluated, 'f'.repeat(40)), [1, 1, 0])
  await (await fixture.start('c', names, { redis })).joined
  const { port } = fixture.server('c').redisAddress!
  using restarted = await RespClient.connect(port)
  await until('all nodes reach each other', async () =>
    (await Promise.all([clients[0]!, clients[1]!, restarted].map(portsOf))).every(({ length }) => length === 3),
  )
  assert.equal(await restarted.call('EVALSHA', loaded, 0), 1)
  const transaction = [restarted.call('MULTI'), restarted.call('EVALSHA', evaluated, 0), restarted.call('EXEC')]
  assert.deepEqual((await Promise.all(transaction))[2], [2])
  assert.equal(await clients[1]!.call('SCRIPT', 'FLUSH'), 'OK')
  assert.deepEqual(await restarted.call('SCRIPT', 'EXISTS', loaded, evaluated), [0, 0])

  await setAll(clients[0]!, numbered('key', 104))
  await until('INFO counts each key once', async () =>
    /^keys=104,/.test(fieldsOf(await restarted.call('INFO'))['db0'] ?? ''),
  )
  const terminal = new FakeTerminal()
  const endpoint = `http://127.0.0.1:${fixture.server('a').address.port}`
  const words = ['import', `redis://127.0.0.1:${port}`, '--bucket', 'default', '--endpoint', endpoint, '-o', 'json']
  await runCommandLine(words, terminal, { startServer: () => assert.fail('No server') })
  assert.equal(JSON.parse(terminal.output).stored, 104, terminal.errorText)
})

test('SCAN returns every key that exists throughout, while others are deleted and nodes alternate (nightly)', async () => {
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
