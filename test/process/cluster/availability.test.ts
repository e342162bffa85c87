/** One of three nodes fails while clients use the other two. No request may fail. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Load } from '../../support/load.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { TorturedCluster, type TorturedNode } from '../../torture/tortured-cluster.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'
import { type HttpResponse, pathOf, problemOf, type ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()
const keys = Array.from({ length: 30 }, (_, index) => `key${index}`)
const timeoutMs = 3000
const query = `?timeout=${timeoutMs}ms`

function founder(name: string): Founder {
  return { directory: join(root, name), flags: ['--durability', 'os', '--shards', '1', '--memory', '96mb'] }
}

type Operation = {
  readonly send: (server: ServerProcess, key: string) => Promise<HttpResponse>
  readonly isRight: (body: string) => boolean
}

/** A slow page ends early with a cursor. Returns the bodies of all pages, and the status of the last. */
async function listFrom(server: ServerProcess, position = '', pagesLeft = 5): Promise<HttpResponse> {
  assert.ok(pagesLeft > 0, 'The list does not end')
  const page = await server.request('GET', `/v1/kv/default${query}${position}`)
  const { cursor } = JSON.parse(page.body.toString())
  if (cursor === undefined) return page
  const rest = await listFrom(server, `&cursor=${cursor}`, pagesLeft - 1)
  return { ...rest, body: Buffer.concat([page.body, rest.body]) }
}

const operations: Record<string, Operation> = {
  get: { send: (server, key) => server.request('GET', pathOf(key) + query), isRight: (body) => body === 'value' },
  batch: {
    send: (server) => {
      const body = JSON.stringify(keys.slice(0, 10).map((key) => ({ op: 'get', key })))
      return server.request('POST', `/v1/batch/default${query}`, body, { 'content-type': 'application/json' })
    },
    isRight: (body) => body.match(/"status":200/g)?.length === 10,
  },
  put: { send: (server, key) => server.request('PUT', pathOf(`new-${key}`) + query, 'value'), isRight: () => true },
  delete: { send: (server, key) => server.request('DELETE', pathOf(`new-${key}`) + query), isRight: () => true },
  list: {
    send: (server) => listFrom(server),
    isRight: (body) => keys.every((key) => body.includes(`"${key}"`)),
  },
}

test('No read, write or list fails while one node of three is paused, continues, and is killed (slow)', async () => {
  await using held = new AsyncDisposableStack()
  const [victim, ...others] = await foundCluster(held, [founder('a'), founder('b'), founder('c')])
  for (const key of keys) {
    const put = (): Promise<HttpResponse> => victim.request('PUT', `${pathOf(key)}?w=3`, 'value')
    await until(`${key} is on all nodes`, async () => (await put()).status === 204)
  }
  const kinds = Object.entries(operations)
  const failures: string[] = []
  let responses = 0
  await using load = new Load(2 * kinds.length, async (client, count) => {
    const [name, { send, isRight }] = kinds[client >>> 1]!
    const { status, body } = await send(others[client % 2]!, keys[count % keys.length]!)
    if (status >= 300 || !isRight(body.toString())) failures.push(`${name}: ${status} ${body}`)
    responses++
    await delay(20)
  })
  const untilSeen = (alive: number): Promise<void> =>
    until(`both nodes reach ${alive} members`, async () => {
      const views = await Promise.all(others.map((server) => server.request('GET', '/v1/cluster')))
      return views.every(({ body }) => body.toString().match(/"isAlive":true/g)?.length === alive)
    })

  victim.signal('SIGSTOP')
  // A request that waits for the paused node has timed out by then.
  await Promise.all([untilSeen(2), delay(timeoutMs + 500)])
  victim.signal('SIGCONT')
  await untilSeen(3)
  victim.signal('SIGKILL')
  await untilSeen(2)
  const before = responses
  await until('requests go on', () => responses > before + 60)
  await load.stop()
  assert.deepEqual(failures, [])
})

/** Only a request that hangs may time out. The percentile judges those that are slow. */
const patience = '?timeout=30s'
const strongPath = (key: string): string => `/v1/kv/strong/${encodeURIComponent(key)}${patience}`
/** Each is in one partition, so each node leads some. */
const tags = Array.from({ length: 13 }, (_, index) => `{tag${index}}`)

const strongOperations: Record<string, (server: ServerProcess, tag: string) => Promise<HttpResponse>> = {
  get: (server, tag) => server.request('GET', strongPath(`${tag}value`)),
  put: (server, tag) => server.request('PUT', strongPath(`${tag}value`), 'value'),
  increment: (server, tag) => server.request('POST', `${strongPath(`${tag}count`)}&increment=1`),
  transaction: (server, tag) => {
    const body = JSON.stringify(['a', 'b'].map((name) => ({ op: 'put', key: `${tag}${name}`, value: 'value' })))
    return server.request('POST', `/v1/transaction/strong${patience}`, body, { 'content-type': 'application/json' })
  },
  /** It needs no leader, so its time shows how busy the machine is. */
  control: (server, tag) => server.request('PUT', `${pathOf(tag)}${patience}&durability=sync`, 'value'),
}

type Timed = { readonly name: string; readonly response: HttpResponse; readonly ms: number }

/**
 * Sends each operation for each tag to each node, at a fixed rate. A client that waits for its
 * responses would send few requests in the pause that is to be measured.
 */
async function sendAtFixedRate(nodes: readonly TorturedNode[], rounds: number): Promise<readonly Timed[]> {
  const kinds = Object.entries(strongOperations)
  const sent: Promise<Timed>[] = []
  // The three lengths have no common divisor.
  for (let count = 0; count < rounds * kinds.length * tags.length * nodes.length; count++) {
    const [name, send] = kinds[count % kinds.length]!
    const beganMs = performance.now()
    const response = send(nodes[count % nodes.length]!.server!, tags[count % tags.length]!)
    sent.push(response.then((response) => ({ name, response, ms: performance.now() - beganMs })))
    await delay(10)
  }
  return Promise.all(sent)
}

const p99Of = (requests: readonly Timed[]): number =>
  Math.round(requests.map(({ ms }) => ms).sort((a, b) => a - b)[Math.ceil(0.99 * requests.length) - 1]!)

test('No strong request fails, and p99 stays under 1 s, while one node of three is paused, cut off or killed (slow)', async (t) => {
  await using cluster = new TorturedCluster({ random: new SeededRandom('strong'), hasHook: false, log: () => {} })
  await cluster.begin(3)
  const [a, b, c] = cluster.nodes as [TorturedNode, TorturedNode, TorturedNode]
  for (const tag of tags) assert.equal((await a.server!.request('PUT', strongPath(`${tag}value`), 'value')).status, 204)
  let increments = 0
  const send = async (nodes: readonly TorturedNode[], rounds: number): Promise<readonly Timed[]> => {
    const all = await sendAtFixedRate(nodes, rounds)
    const failed = all.filter(({ response }) => response.status >= 300)
    assert.deepEqual(
      failed.map(({ name, response }) => `${name}: ${response.body}`),
      [],
    )
    increments += all.filter(({ name }) => name === 'increment').length
    return all
  }
  const measure = async (fault: string, nodes: readonly TorturedNode[]): Promise<void> => {
    const all = await send(nodes, 2)
    const strongMs = p99Of(all.filter(({ name }) => name !== 'control'))
    const controlMs = p99Of(all.filter(({ name }) => name === 'control'))
    const text = `${fault}: p99 is ${strongMs} ms, and ${controlMs} ms for puts to an available bucket`
    t.diagnostic(text)
    // A change of leader takes several round trips, and a busy machine delays each of them.
    assert.ok(strongMs < 1000 + 4 * controlMs, text)
  }
  await send([a, b, c], 1)

  // A node that returns leads nothing, so each fault hits another one.
  cluster.pause(a)
  await measure('paused', [b, c])
  cluster.resume(a)
  await cluster.untilWhole()

  for (const other of [a, c]) {
    cluster.links.cut(b.name, other.name)
    cluster.links.cut(other.name, b.name)
  }
  await measure('cut off', [a, c])
  const [path, minority] = [strongPath(`${tags[0]}value`), b.server!]
  await until('the minority knows that it is one', async () => {
    const { body } = await minority.request('GET', '/v1/cluster')
    return body.toString().match(/"isAlive":true/g)?.length === 1
  })
  const refused = ['get', 'put', 'increment', 'transaction'].map((name) => strongOperations[name]!(minority, tags[0]!))
  for (const response of await Promise.all(refused)) {
    const { code, outcome, detail } = problemOf(response)
    assert.deepEqual([response.status, code, outcome], [503, 'QUORUM_NOT_MET', 'none'], detail)
    assert.match(detail, /1 of the key.s 3 replicas .* needs 2/)
  }
  const old = await minority.request('GET', `${path}&r=one&receipt=1`)
  assert.deepEqual([old.status, old.body.toString()], [200, 'value'])
  assert.equal(JSON.parse(String(old.headers['sunwise-receipt'])).linearizable, false)
  cluster.links.heal()
  await cluster.untilWhole()

  await cluster.kill(c)
  await measure('killed', [a, b])
  const counts = await Promise.all(tags.map((tag) => a.server!.request('GET', strongPath(`${tag}count`))))
  assert.equal(
    counts.reduce((sum, { body }) => sum + Number(body.toString()), 0),
    increments,
    'Each increment counts once',
  )
  assert.deepEqual(cluster.wrong, [])
})
