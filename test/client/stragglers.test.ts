import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay, setImmediate } from 'node:timers/promises'
import type { HttpCall } from '../../src/client/call.ts'
import { connect } from '../../src/client/connect.ts'
import { processEnvironment } from '../../src/client/credentials.ts'
import { Endpoint } from '../../src/client/endpoint.ts'
import { LoadBalancer } from '../../src/client/load-balancer.ts'
import { type AttemptEvents, Request, RequestAttempt } from '../../src/client/request.ts'
import type { HttpResponse } from '../../src/client/response-parser.ts'
import { replicasOf } from '../../src/client/ring-routes.ts'
import { StragglingServers } from '../../src/client/stragglers.ts'
import { FakeServer } from './fake-server.ts'

/** `home` is the first replica of the call's key. */
type Sent = { server: number; home: number; atMs: number; call: HttpCall }
type Scenario = {
  durationMs: (sent: Sent) => number
  /** The site of each server, one letter each. */
  sites?: string
  seconds?: number
  callFor?: (home: number, key: Uint8Array) => Partial<HttpCall>
  isThreadBlocked?: boolean
}

const responseOf = (document: unknown) => ({ status: 200, body: Buffer.from(JSON.stringify(document)) }) as HttpResponse
const put = { method: 'PUT', path: '', isRead: false, isPipelined: true, group: 'b', latencyClass: 'write' } as const
const ignore = (): void => {}

/** Routes 200 calls a second on a fake clock, and returns where they went. */
async function run({ durationMs, sites = 'aaa', seconds = 4, callFor, isThreadBlocked }: Scenario): Promise<Sent[]> {
  const endpoints = [...sites].map((_, index) => new Endpoint(`http://n${index}`, 1, {}, processEnvironment()))
  const partitions = Array.from({ length: 16 }, (_, first) => [0, 1, 2].map((n) => `${(first + n) % sites.length}`))
  const ring = { epoch: 1, partitions: partitions.map((replicas, partition) => ({ partition, replicas })) }
  const members = [...sites].map((site) => ({ site }))
  const get = async (endpoint: Endpoint, path: string) => {
    const index = endpoints.indexOf(endpoint)
    const identity = { nodeId: `${index}`, clusterId: 'c', epoch: 1, site: sites[index], members }
    return responseOf(path === '/v1/ring' ? ring : identity)
  }
  let atMs = 0
  const balancer = new LoadBalancer(endpoints, get, () => (isThreadBlocked ? 0 : atMs))
  await setImmediate(balancer.advance(0))
  const startMs = performance.now()
  const due: RequestAttempt[][] = []
  const all: Sent[] = []
  const response = responseOf('')
  for (; atMs < seconds * 1000; atMs++) {
    const nowMs = startMs + atMs
    for (const attempt of due[atMs] ?? []) balancer.recordResponse(attempt, response, nowMs)
    if (atMs % 5 !== 0) continue
    const key = Buffer.from(`key${atMs}`)
    const home = Number(replicasOf({ epoch: 1, partitions }, key)[0])
    const call = { ...put, key, accepted: [200], options: {}, ...callFor?.(home, key) }
    const request = new Request(call, nowMs, 5000, 1, ignore, ignore)
    const endpoint = balancer.route(request, undefined, nowMs) as Endpoint
    request.attempt = new RequestAttempt(request, endpoint, nowMs, {} as AttemptEvents)
    balancer.recordStart(request.attempt)
    const sent = { server: endpoints.indexOf(endpoint), home, atMs, call: request.call }
    const endMs = atMs + durationMs(sent)
    due[endMs] = [...(due[endMs] ?? []), request.attempt]
    all.push(sent)
  }
  return all
}

const since = (fromMs: number, all: Sent[]): Sent[] => all.filter(({ atMs }) => atMs >= fromMs)
const moved = (all: Sent[]): Sent[] => all.filter(({ server, home }) => server !== home)
const homesOf = (all: Sent[]): number[] => [...new Set(all.map(({ home }) => home))]
const slowServer = ({ server }: Sent): number => (server === 0 ? 50 : 2)
const slowKeys = ({ home }: Sent): number => (home === 0 ? 50 : 2)
const stops = (stopMs: number, everyMs: number) => (sent: Sent) =>
  2 + (sent.server === 0 ? Math.max(0, stopMs - (sent.atMs % everyMs)) : 0)
const exclusive = { isPipelined: false, isRead: true }

const faults: Record<string, Scenario> = {
  'is always slow': { durationMs: slowServer },
  'stops for 40 of 50 ms': { durationMs: stops(40, 50) },
  'stops for 300 ms of each second': { durationMs: stops(300, 1000) },
  'is slow at batches': { durationMs: slowServer, callFor: () => ({ ...exclusive, latencyClass: 'batch' }) },
  'is slow at lists': {
    durationMs: slowServer,
    callFor: () => ({ ...exclusive, latencyClass: 'list', key: undefined }),
  },
}
for (const [name, scenario] of Object.entries(faults)) {
  test(`Stragglers: a server that ${name} delays under 0.5 % of the calls`, async () => {
    const calls = since(5000, await run({ ...scenario, seconds: 20 }))
    const late = calls.filter((sent) => scenario.durationMs(sent) > 25)
    assert.ok(late.length < calls.length / 200, `${late.length} of ${calls.length} calls were late`)
  })
}

const slowKeysWith = (call: object): Scenario => ({ durationMs: slowKeys, callFor: (home) => (home === 0 ? call : {}) })
const firstKeys: Uint8Array[] = []
function withOneKeyPerServer(home: number, key: Uint8Array): Partial<HttpCall> {
  firstKeys[home] ??= key
  return { key: firstKeys[home] }
}
const harmless: Record<string, Scenario> = {
  'the servers are about equally fast': { durationMs: ({ server }) => 20 + 15 * server },
  'all servers become slow': { durationMs: ({ atMs }) => (atMs < 1000 ? 2 : 400) },
  'most servers are slow': { durationMs: ({ server }) => (server === 0 ? 2 : 50) },
  'a server pauses once': { durationMs: stops(150, 10_000) },
  "the client's own thread is blocked": { durationMs: slowServer, isThreadBlocked: true },
  'one server gets the large values': slowKeysWith({ body: new Uint8Array(100_000) }),
  'one server gets the writes to all replicas': slowKeysWith({ group: 'b all' }),
  'one server gets the synced writes': slowKeysWith({ options: { durability: 'sync' } }),
  'one key is contended': { durationMs: slowKeys, callFor: withOneKeyPerServer },
}
for (const [name, scenario] of Object.entries(harmless)) {
  test(`Stragglers: no call moves if ${name}`, async () => {
    assert.equal(moved(await run(scenario)).length, 0)
  })
}

test('Stragglers: an open request shows a straggler before it responds', async () => {
  const calls = since(1300, await run({ durationMs: ({ server, atMs }) => (server === 0 && atMs > 1000 ? 9000 : 2) }))
  assert.ok(calls.every(({ server }) => server !== 0))
})

test('Stragglers: a server that has recovered gets its keys back', async () => {
  const calls = await run({ durationMs: (sent) => (sent.atMs < 1000 ? slowServer(sent) : 2) })
  assert.deepEqual(homesOf(moved(calls)), [0])
  assert.equal(moved(since(3000, calls)).length, 0)
})

test('Stragglers: a straggler gets its keys back when the others slow down under the load', async () => {
  const calls = await run({ durationMs: (sent) => Math.max(slowServer(sent), sent.atMs < 1000 ? 0 : 30) })
  assert.deepEqual(homesOf(moved(calls)), [0])
  assert.equal(moved(since(1600, calls)).length, 0)
})

test('Stragglers: calls that wait for a slow leader neither count against their server nor block others', async () => {
  const detours = moved(await run({ durationMs: slowKeys, sites: 'aaaaa' }))
  assert.deepEqual(homesOf(detours), [0])
  assert.ok(detours.every(({ call }) => call.group !== put.group))
})

test('Stragglers: calls stay in the site of the client', async () => {
  const calls = await run({ durationMs: slowServer, sites: 'aabb', seconds: 2 })
  assert.ok(since(1000, calls).every(({ server }) => server === 1))
})

test('Stragglers: a real client leaves a slow server, and keeps the order of writes (slow)', async () => {
  await using slow = await FakeServer.start()
  await using fast = await FakeServer.start()
  const applied: string[] = []
  let fastInARow = 0
  for (const server of [slow, fast]) {
    server.intercept = async ({ method, body }) => {
      if (method !== 'PUT') return false
      if (server === slow) await delay(150)
      fastInARow = server === fast ? fastInARow + 1 : 0
      applied.push(body.toString())
      return false
    }
  }
  await using client = connect({ endpoints: [slow.origin, fast.origin], timeoutMs: 60_000 })
  for (let round = 0; fastInARow < 30; round++) {
    assert.ok(round < 100, 'The client still uses the slow server')
    await Promise.all(['a', 'b', 'c'].map((value) => client.put(`key${round}`, value)))
    assert.deepEqual([...new Set(applied.splice(0))], ['a', 'b', 'c'])
  }
})

test('Stragglers: a former straggler does not hide the next one', async () => {
  const durationMs = (sent: Sent) => (sent.atMs < 1000 ? (sent.server === 1 ? 50 : 2) : stops(300, 1000)(sent))
  const calls = since(3000, await run({ durationMs }))
  assert.ok(calls.every(({ server }) => server !== 0))
})

test('Stragglers: a review stays cheap while the requests at all of many servers are late', () => {
  const count = 50
  let visits = 0
  const endpointOf = () => ({
    circuit: { isOpen: false },
    get isForeign() {
      visits++
      return false
    },
  })
  const endpoints = Array.from({ length: count }, endpointOf) as unknown as Endpoint[]
  let atMs = 0
  const stragglers = new StragglingServers(endpoints, () => atMs)
  const start = (endpoint: Endpoint): RequestAttempt => {
    const request = new Request({ ...put, accepted: [200], options: {} }, atMs, 5000, 1, ignore, ignore)
    request.attempt = new RequestAttempt(request, endpoint, atMs, {} as AttemptEvents)
    stragglers.started(request.attempt)
    return request.attempt
  }
  for (const endpoint of endpoints) stragglers.succeeded(start(endpoint), 0, atMs)
  for (const endpoint of endpoints) start(endpoint)
  atMs = 1000
  stragglers.review(atMs)
  assert.equal(stragglers.hasAny, false)
  assert.ok(visits <= 3 * count ** 2, `${visits} visits of servers`)
})
