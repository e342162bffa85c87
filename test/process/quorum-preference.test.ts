/** A client leaves a node without a quorum, and does not wait for a site that is cut off. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { connect } from '../../src/client/connect.ts'
import { unusedPort } from '../support/unused-port.ts'
import { until, within } from '../support/wait.ts'
import { TorturedCluster } from '../torture/tortured-cluster.ts'

const newCluster = () => new TorturedCluster({ random: new SeededRandom('quorum'), hasHook: false, log: () => {} })

test('A client gets degraded responses only if it reaches no node with a quorum (slow)', async () => {
  await using cluster = newCluster()
  await cluster.begin(3)
  const endpoints = cluster.nodes.map(({ server }) => server!.ready.http)
  const check = async (path: string) => (await cluster.nodes[0]!.server!.request('GET', path)).status
  await using free = connect({ endpoints, timeoutMs: 60_000 })
  await using bound = connect({ endpoints: [endpoints[0]!, `http://127.0.0.1:${await unusedPort()}`] })
  await free.putBucket('counts', { conflict: 'merge' })
  for (const other of ['n2', 'n3']) {
    cluster.links.cut('n1', other)
    cluster.links.cut(other, 'n1')
  }
  await until('the check of the isolated node fails', async () => (await check('/readyz/quorum')) === 503)
  assert.equal(await check('/readyz'), 200)
  const options = { onDegraded: () => assert.fail('The response is degraded') }
  for (let round = 0; round < 12; round++) {
    const key = `key${round}`
    // A new client knows no ring, and begins with the isolated node.
    await using fresh = connect({ endpoints, timeoutMs: 60_000 })
    for (const client of [fresh, free]) {
      assert.equal((await client.put(key, key)).receipt.degraded, false)
      assert.equal((await client.get(key, options))?.text(), key)
      await client.batch([{ op: 'put', key, value: key }], options)
      assert.equal((await Array.fromAsync(client.list(options))).length, round + 1)
      await client.bucket('counts').increment('count', 1)
    }
  }
  assert.equal((await bound.put('alone', 'v')).receipt.degraded, true)
  cluster.links.heal()
  await until('the check passes again', async () => (await check('/readyz/quorum')) === 200)
  assert.equal((await free.bucket('counts').get('count', { r: 'all' }))?.text(), '24')
})

test('A call to a strong bucket fails before its deadline while the home is cut off (slow)', async () => {
  await using cluster = newCluster()
  await cluster.begin(3, [], ['east', 'west', 'west'])
  const west = cluster.nodes.slice(1).map(({ server }) => server!)
  cluster.links.cutOff('east')
  const isNoticed = async (server: (typeof west)[number]) =>
    (await server.request('GET', '/v1/kv/strong/k?timeout=200ms')).body.includes('siteUnreachable')
  for (const server of west) await until('a node has noticed the cut', () => isNoticed(server))
  await using client = connect({ endpoints: west.map(({ ready }) => ready.http), timeoutMs: 600_000, attemptsMax: 999 })
  const strong = client.bucket('strong')
  const refusal = { code: 'QUORUM_NOT_MET', outcome: 'none', message: /"east", which is the home.*r=one/ }
  const calls: Promise<unknown>[] = [strong.get('k'), strong.put('k', 'v'), Array.fromAsync(strong.list())]
  await within('the calls fail', Promise.all(calls.map((call) => assert.rejects(call, refusal))))
})
