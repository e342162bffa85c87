/** A client whose endpoints belong to different stores, or whose store is replaced. */
import assert from 'node:assert/strict'
import { createServer as createHttpServer, type RequestListener } from 'node:http'
import { createServer, connect as dial, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, describe, type TestContext, test } from 'node:test'
import { tryLock } from '../../src/client/adapters/lock.ts'
import { connect } from '../../src/client/connect.ts'
import { Endpoint } from '../../src/client/endpoint.ts'
import { StoreChoice } from '../../src/client/store-choice.ts'
import { type LocalStore, open } from '../../src/index.ts'
import { sunwise } from '../cli/run-command.ts'
import { hasCode, rejectsWith } from '../support/errors.ts'
import { listen } from '../support/listen.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { unusedPort } from '../support/unused-port.ts'
import { patient, until } from '../support/wait.ts'

function warningsIn(t: TestContext): string[] {
  const warnings: string[] = []
  t.mock.method(process, 'emitWarning', (message: string) => void warnings.push(message))
  return warnings
}

test('A client chooses a store that all name, keeps it while most have it, and changes it only if they do', (t) => {
  warningsIn(t)
  // Each word is a survey, with the store of each endpoint, or "-" if it fails.
  for (const [surveys, expected] of [
    ['aaa', 'a'],
    ['-a-', 'a'],
    ['abc', 'BAD_CONFIG'],
    ['aab', 'BAD_CONFIG'],
    ['aab aaa', 'a'],
    ['aa- aab', 'a'],
    ['a- ab', 'WRONG_STORE'],
    ['a- ab a-', 'a'],
    ['a- -b', 'WRONG_STORE'],
    ['a-- -bb', 'WRONG_STORE'],
    ['aaa --b', 'a'],
    ['aaa abb', 'WRONG_STORE'],
    ['aaa bcd', 'WRONG_STORE'],
    ['aaa --- bbb', 'b'],
    ['aaa b-- bb-', 'b'],
    ['a-- b--', 'b'],
  ] as const) {
    const choice = new StoreChoice()
    const endpoints = ['x', 'y', 'z'].map((host) => new Endpoint(`http://${host}`, 1, {}, {}))
    let result: string | undefined
    for (const survey of surveys.split(' ')) {
      for (const [at, id] of [...survey].entries()) choice.record(endpoints[at]!, id === '-' ? undefined : id)
      result = choice.decide() ? choice.id : choice.error().code
    }
    assert.equal(result, expected, surveys)
  }
})

test('The first calls are not sent before an endpoint has responded, even after the application was busy', async (t) => {
  const named: unknown[] = []
  const handle: RequestListener = ({ method, headers }, response) => {
    if (method === 'PUT') named.push(headers['sunwise-store'])
    if (method === 'PUT') response.writeHead(204).end()
    else response.end(JSON.stringify({ clusterId: 'one' }))
  }
  const servers = [createHttpServer(handle), createHttpServer(handle)]
  t.after(() => servers.map((server) => server.close()))
  const ports = await Promise.all(servers.map((server) => listen(server)))
  const client = clientOf(
    t,
    ports.map((port) => ({ url: `http://127.0.0.1:${port}` })),
  )
  const first = client.put('a', 'v')
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300)
  await Promise.all([first, client.put('b', 'v')])
  assert.deepEqual(named, ['one', 'one'])
})

type Target = { readonly url: string | undefined } | 'dead' | 'hangs'

/** Returns an address that can be pointed at another store. That ends its connections. */
async function addressOf(t: TestContext, first: Target) {
  let target = first
  const sockets = new Set<Socket>()
  const server = createServer((front) => {
    sockets.add(front.on('error', () => {}))
    if (target === 'dead') front.destroy()
    if (typeof target === 'string') return
    const back = dial(Number(new URL(target.url!).port), '127.0.0.1').on('error', () => front.destroy())
    front
      .on('close', () => back.destroy())
      .pipe(back)
      .pipe(front)
  })
  const pointAt = (next: Target): void => {
    target = next
    for (const socket of sockets) socket.destroy()
  }
  t.after(() => {
    pointAt('dead')
    server.close()
  })
  return { url: `http://127.0.0.1:${await listen(server)}`, pointAt }
}

function clientOf(t: TestContext, addresses: readonly Exclude<Target, string>[]) {
  const client = connect(
    addresses.map(({ url }) => url!),
    patient,
  )
  t.after(() => client.close())
  return client
}

describe('With real stores (slow)', () => {
  const small = { shards: 1, memoryBytes: 128 * 2 ** 20, durability: 'os', http: '127.0.0.1:0' } as const
  const root = temporaryDirectory()
  let opened: Promise<[LocalStore, LocalStore]> | undefined
  /** A single node, and a cluster of one. */
  const stores = async () => {
    opened ??= Promise.all([
      open({ ...small, dir: join(root, 'a') }),
      open({ ...small, dir: join(root, 'b'), peer: '127.0.0.1:0' }),
    ])
    const both = await opened
    for (const store of both) {
      await store.clear({ all: true, ...patient })
      // The first request for a document loads code, which takes longer than a client waits.
      await (await fetch(`${store.url}/v1/cluster`)).arrayBuffer()
    }
    return both
  }
  after(async () => {
    for (const store of (await opened) ?? []) await store.close()
  })
  const countIn = async (store: LocalStore): Promise<number> => (await Array.fromAsync(store.list(patient))).length
  const putMany = (client: ReturnType<typeof connect>) =>
    Promise.all(Array.from({ length: 20 }, (_, index) => client.put(`k${index}`, 'v')))

  test('Every first call fails and changes nothing, and no caller gets a lock', async (t) => {
    const [a, b] = await stores()
    const client = clientOf(t, [a, b])
    const calls = [
      client.put('k', 'v'),
      client.get('k'),
      client.listPage(),
      client.watch().next(),
      client.putBucket('new'),
      client.batch([{ op: 'put', key: 'j', value: 'v' }]),
      tryLock(clientOf(t, [a, b]), 'job'),
      tryLock(clientOf(t, [b, a]), 'job'),
    ]
    const isNamed = hasCode('BAD_CONFIG', /different stores: http\S+ is in \w{16}, http\S+ is in \w{16}\. /)
    await Promise.all(calls.map((call) => assert.rejects(call, isNamed)))
    const { code, errors } = await sunwise(`put k v --timeout 60s --endpoint ${a.url},${b.url}`)
    assert.deepEqual([code, /different stores/.test(errors)], [2, true])
    assert.deepEqual([await countIn(a), await countIn(b)], [0, 0])
  })

  test('A client does not fail over to a store that was down at its start', async (t) => {
    const warnings = warningsIn(t)
    const [a, b] = await stores()
    const addresses = [await addressOf(t, a), await addressOf(t, 'dead')] as const
    const client = clientOf(t, addresses)
    await putMany(client)
    addresses[0].pointAt('dead')
    addresses[1].pointAt(b)
    await rejectsWith(client.get('k0'), 'WRONG_STORE', 'none')
    await rejectsWith(client.put('k', 'v'), 'WRONG_STORE', 'none')
    assert.deepEqual([await countIn(b), warnings.length], [0, 1])
  })

  test('A client skips one endpoint of three that has changed its store, and warns', async (t) => {
    const warnings = warningsIn(t)
    const [a, b] = await stores()
    const addresses = await Promise.all([a, a, a].map((store) => addressOf(t, store)))
    const client = clientOf(t, addresses)
    await client.get('k')
    addresses[0]!.pointAt(b)
    await until('the client warns', async () => (await putMany(client)) && warnings.length > 0)
    assert.deepEqual([await countIn(a), await countIn(b)], [20, 0])
    assert.match(warnings.join('\n'), /^The endpoints belong to different stores: .*$/)
  })

  test('A client and its watch follow a restore behind the same addresses, and warn', async (t) => {
    const warnings = warningsIn(t)
    const [a, b] = await stores()
    const addresses = await Promise.all([a, a, a].map((store) => addressOf(t, store)))
    const client = clientOf(t, addresses)
    await client.put('watched', 'old')
    await b.put('watched', 'restored', patient)
    const events = client.watch({ key: 'watched' })
    assert.equal((await events.next()).value?.entry?.text(), 'old')
    for (const address of addresses) address.pointAt(b)
    await putMany(client)
    assert.equal((await events.next()).value?.entry?.text(), 'restored')
    assert.deepEqual([await countIn(a), await countIn(b)], [1, 21])
    assert.match(warnings.at(-1)!, /has changed from \w{16} to \w{16}/)
  })

  test('A first call goes around endpoints that hang, are dead, or wait to join a cluster', async (t) => {
    const warnings = warningsIn(t)
    const [a] = await stores()
    const http = `127.0.0.1:${await unusedPort()}`
    const aborted = new AbortController()
    const waiting = open({
      ...small,
      http,
      dir: join(root, 'waiting'),
      join: ['127.0.0.1:1'],
      signal: aborted.signal,
      logger: { info() {}, warn() {}, error() {} },
    })
    t.after(() => {
      aborted.abort()
      return assert.rejects(waiting)
    })
    await until('the node listens', () => fetch(`http://${http}/readyz`).then(Boolean, () => false))
    await putMany(clientOf(t, [await addressOf(t, 'hangs'), await addressOf(t, 'dead'), { url: `http://${http}` }, a]))
    assert.deepEqual([await countIn(a), warnings], [20, []])
  })

  test('A single node stays the same store when it becomes a cluster', async (t) => {
    const warnings = warningsIn(t)
    const options = { ...small, dir: join(root, 'growing') }
    await using single = await open(options)
    const addresses = [await addressOf(t, single), await addressOf(t, 'dead')] as const
    const client = clientOf(t, addresses)
    await client.put('k', 'v')
    await single.close()
    await using member = await open({ ...options, peer: '127.0.0.1:0' })
    addresses[1].pointAt(member)
    assert.deepEqual([(await client.get('k'))?.text(), warnings], ['v', []])
  })
})
