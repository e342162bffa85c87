/** Pauses and kills one of three nodes while clients use the other two. No request may fail. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { Load } from '../support/load.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'
import { type Founder, foundCluster } from './found-cluster.ts'
import { type HttpResponse, pathOf, type ServerProcess } from './server-process.ts'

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
    send: (server) => server.request('GET', `/v1/kv/default${query}`),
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
