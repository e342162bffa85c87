/**
 * Tests a cluster of real processes. Every node serves every key. No acknowledged write is lost
 * when a node is killed and restarted, and another one joins. The join makes no node look dead.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { connect } from '../../../src/client/connect.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { ClientLoad } from '../client-load.ts'
import { type HttpResponse, pathOf, problemOf, requestAt, ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()

const common = ['--durability', 'os']

function start(name: string, peer: string, seeds: readonly string[]): ServerProcess {
  const joins = seeds.length === 0 ? [] : ['--join', seeds.join(',')]
  // With one shard the node thread serves HTTP, with more the workers do.
  const size = name === 'b' ? ['--shards', '2', '--memory', '192mb'] : ['--shards', '1', '--memory', '96mb']
  return new ServerProcess(join(root, name), { flags: [...common, ...size, '--peer', peer, ...joins] })
}

async function ready(server: ServerProcess): Promise<ServerProcess> {
  assert.ok(await server.isReady(), server.stderr)
  return server
}

/** Waits until each node sees all nodes alive. Returns how often they have declared a member dead. */
async function deathsSeenBy(servers: readonly ServerProcess[]): Promise<number> {
  let deaths = 0
  for (const server of servers) {
    let metrics = ''
    const seesAll = async (): Promise<boolean> => {
      metrics = (await server.request('GET', '/metrics')).body.toString()
      return metrics.includes(`sunwise_cluster_members{state="alive"} ${servers.length}\n`)
    }
    await until('the node sees all nodes alive', seesAll, server.waiting())
    deaths += Number(/^sunwise_cluster_member_failures_total\{state="dead"\} (\d+)$/m.exec(metrics)![1])
  }
  return deaths
}

type ListPage = {
  readonly keys: readonly { readonly key: string; readonly value: string }[]
  readonly cursor: string
  readonly complete: boolean
}

/** Writes keys, retries refusals that are temporary, and records the acknowledged writes. */
class Writer {
  readonly acknowledged = new Map<string, string>()
  refused = 0

  async write(server: ServerProcess, key: string, value: string): Promise<void> {
    await until(
      `${key} is taken`,
      async () => {
        const response = await server.request('PUT', `${pathOf(key)}?w=quorum`, value)
        if (response.status !== 204) this.refused++
        assert.ok(response.status === 204 || response.status >= 503, response.body.toString())
        return response.status === 204
      },
      server.waiting(),
    )
    this.acknowledged.set(key, value)
  }

  async check(server: ServerProcess): Promise<void> {
    for (const [key, value] of this.acknowledged) {
      let text = ''
      await until(
        `${key} can be read`,
        async () => {
          const response = await server.request('GET', `${pathOf(key)}?r=quorum`)
          text = response.body.toString()
          assert.ok(response.status === 200 || response.status >= 503, `${key}: ${text}`)
          return response.status === 200
        },
        { explain: () => text },
      )
      assert.equal(text, value, key)
    }
  }

  /** Lists all keys in pages, each from the next server. Retries a page if a refusal is temporary. */
  async checkList(servers: readonly ServerProcess[]): Promise<void> {
    const listed = new Map<string, string>()
    let cursor = ''
    let pages = 0
    for (let isThrough = false; !isThrough; ) {
      const path = `/v1/kv/default?r=quorum&values=1&limit=20${cursor}`
      let text = ''
      await until(
        'a page can be read',
        async () => {
          const server = servers[pages++ % servers.length]!
          const response = await server.request('GET', path)
          text = response.body.toString()
          assert.ok(response.status === 200 || response.status >= 503, `${path}: ${text}`)
          return response.status === 200
        },
        { explain: () => text },
      )
      const page = JSON.parse(text) as ListPage
      for (const { key, value } of page.keys) {
        assert.ok(!listed.has(key), `${key} is listed once`)
        listed.set(key, value)
      }
      cursor = `&cursor=${page.cursor}`
      isThrough = page.complete
    }
    assert.ok(pages > this.acknowledged.size / 20)
    for (const [key, value] of this.acknowledged) assert.equal(listed.get(key), value, key)
  }
}

test('A cluster of processes keeps all acknowledged writes through a kill, a restart and a join (slow)', async () => {
  const writer = new Writer()
  await using a = await ready(start('a', '127.0.0.1:0', []))
  const first = a.ready.peer!
  assert.match(first, /^127\.0\.0\.1:\d+$/)
  for (let index = 0; index < 30; index++) await writer.write(a, `alone ${index}`, `value ${index}`)
  await using b = start('b', '127.0.0.1:0', [first])
  const c = start('c', '127.0.0.1:0', [first])
  await using _c = c
  await Promise.all([ready(b), ready(c)])
  const nodes = [a, b, c]
  for (let index = 0; index < 60; index++) await writer.write(nodes[index % 3]!, `moving ${index}`, `value ${index}`)
  await until(
    'three replicas take a write',
    async () => {
      const response = await b.request('PUT', `${pathOf('all')}?w=3`, 'x')
      return response.status === 204 && response.headers['sunwise-acks'] === '3/3'
    },
    a.waiting(),
  )
  for (const node of nodes) await writer.check(node)
  await writer.checkList(nodes)

  const timeoutMs = 6_000
  await using client = connect({ endpoints: nodes.map(({ ready }) => ready.http), timeoutMs })
  await until(
    'the client knows the ring',
    async () => {
      await client.get('all')
      return client.ringEpoch !== undefined
    },
    a.waiting(),
  )
  const lanes = 8
  await using load = new ClientLoad(client, timeoutMs, lanes)
  const loaded = (count: number) => until(`${count} operations are done`, async () => load.done >= count, a.waiting())
  await loaded(100)
  const { peer } = c.ready
  await c.kill()
  await loaded(load.done + 200)
  // Per lane, at most two requests fail: one sent to the killed node, and one forwarded to it.
  const failures = await load.finish()
  assert.ok(failures <= 2 * lanes, `${failures} operations failed`)
  const left = [a, b]
  for (let index = 0; index < 40; index++) await writer.write(left[index % 2]!, `down ${index}`, `value ${index}`)
  for (const node of left) await writer.check(node)
  await writer.checkList(left)

  await using again = await ready(start('c', peer!, []))
  await until(
    'three replicas take a write again',
    async () => (await again.request('PUT', `${pathOf('back')}?w=3`, 'x')).status === 204,
    again.waiting(),
  )
  await writer.check(again)

  const deaths = await deathsSeenBy([a, b, again])
  await using joinLoad = new ClientLoad(client, timeoutMs, lanes)
  await using d = await ready(start('d', '127.0.0.1:0', [peer!, first]))
  for (let index = 0; index < 20; index++) await writer.write(d, `fourth ${index}`, `value ${index}`)
  for (const node of [a, d]) await writer.check(node)
  await writer.checkList([a, b, d])
  assert.ok(writer.acknowledged.size >= 150)
  const hasJoined = async (): Promise<boolean> => {
    const { isAtRest, members } = JSON.parse((await a.request('GET', '/v1/cluster')).body.toString())
    return isAtRest && members.length === 4
  }
  await until('the fourth node has its share', hasJoined, { ...a.waiting(), limitMs: 600_000 })
  await joinLoad.finish()
  const all = [a, b, again, d]
  assert.equal(await deathsSeenBy(all), deaths, 'No running node is declared dead during the join')
  for (const node of all) await writer.check(node)
  for (const node of all) assert.equal((await node.stop()).code, 0)
})

test('Nodes with the same --join list wait for "cluster init", which works only once (slow)', async () => {
  const ports = await Promise.all(Array.from({ length: 4 }, () => unusedPort()))
  const [firstPeer, secondPeer, firstHttp, secondHttp] = ports as [number, number, number, number]
  const listed = `127.0.0.1:${firstPeer},127.0.0.1:${secondPeer}`
  const waiting = (name: string, peer: number, http: number): ServerProcess => {
    const own = ['--name', name, '--peer', `127.0.0.1:${peer}`, '--http', `127.0.0.1:${http}`]
    return new ServerProcess(join(root, name), {
      flags: [...common, '--shards', '1', '--memory', '96mb', '--join', listed, ...own],
    })
  }
  await using first = waiting('first', firstPeer, firstHttp)
  await using second = waiting('second', secondPeer, secondHttp)
  const request = (port: number, method: string, path: string): Promise<HttpResponse> =>
    requestAt(port, false, method, path)
  const command = `sunwise cluster init --data-dir ${join(root, 'first')}`
  for (const port of [firstHttp, secondHttp])
    await until(
      'it listens',
      async () => (await request(port, 'GET', '/healthz').catch(() => undefined))?.status === 200,
    )
  assert.ok((await request(firstHttp, 'GET', '/readyz')).body.includes(command))
  const refused = problemOf(await request(firstHttp, 'GET', pathOf('key')))
  assert.ok(refused.code === 'NOT_READY' && refused.detail.includes(command), refused.detail)
  const founded = await request(firstHttp, 'POST', '/v1/cluster/init')
  assert.equal(founded.status, 200, founded.body.toString())
  await Promise.all([ready(first), ready(second)])
  const { isAtRest, members } = JSON.parse((await second.request('GET', '/v1/cluster')).body.toString())
  assert.deepEqual([isAtRest, members.length], [true, 2], 'No data moves: both found the cluster')
  for (const port of [firstHttp, secondHttp])
    assert.match(
      problemOf(await request(port, 'POST', '/v1/cluster/init')).detail,
      /is in cluster [0-9a-f]{16} already/,
    )
  const names = async (): Promise<readonly string[]> => {
    const { members } = JSON.parse((await second.request('GET', '/v1/cluster')).body.toString())
    return members.map(({ name }: { name?: string }) => name).sort()
  }
  await until('both have their names', async () => isDeepStrictEqual(await names(), ['first', 'second']))
})
