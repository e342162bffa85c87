/**
 * Tests three zones with 50 ms latency between them, each with a replica of every key. Reads of one
 * replica stay in the zone of the node that receives them, even if that node has no replica. Losing
 * a zone loses no acknowledged write.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { TorturedCluster, type TorturedNode } from '../../torture/tortured-cluster.ts'
import type { HttpResponse } from '../server-process.ts'

const delayMs = 50
const keys = Array.from({ length: 24 }, (_, index) => `key ${index}`)
const pathOf = (key: string, query: string): string => `/v1/kv/default/${encodeURIComponent(key)}?${query}`

test('Zones 50 ms apart: r=one reads stay local, and a lost zone costs no acknowledged write (nightly)', async () => {
  await using cluster = new TorturedCluster({ random: new SeededRandom('zones'), hasHook: false, log: () => {} })
  const zones = ['a', 'a', 'b', 'c']
  await cluster.begin(zones.length, zones)
  const [one, two, , lost] = cluster.nodes as [TorturedNode, TorturedNode, TorturedNode, TorturedNode]
  const put = async (node: TorturedNode, key: string, value: string, w: string): Promise<HttpResponse> =>
    node.server!.request('PUT', pathOf(key, `w=${w}&timeout=20s`), value)
  const mustPut = async (node: TorturedNode, key: string, value: string, w: string): Promise<void> => {
    const response = await put(node, key, value, w)
    assert.equal(response.status, 204, response.body.toString())
  }
  for (const key of keys) await mustPut(one, key, `${key}, first`, 'all')
  for (const [from, position] of zones.entries()) {
    for (const [to, other] of zones.entries()) {
      if (position !== other) cluster.links.slow(cluster.nodes[from]!.name, cluster.nodes[to]!.name, delayMs)
    }
  }
  /** Reads all keys. Returns how many reads needed no round trip to another zone. */
  const readAll = async (node: TorturedNode, r: string, value: string): Promise<number> => {
    let near = 0
    for (const key of keys) {
      const beganMs = performance.now()
      const response = await node.server!.request('GET', pathOf(key, `r=${r}&timeout=20s`))
      if (performance.now() - beganMs < 2 * delayMs) near++
      assert.deepEqual([response.status, response.body.toString()], [200, `${key}, ${value}`])
    }
    return near
  }
  assert.equal(await readAll(one, 'quorum', 'first'), 0, 'Two replicas are in two zones')
  // Tolerates short stalls of the machine. Each of the two nodes has half of the keys.
  const most = 0.9 * keys.length
  for (const node of [one, two])
    assert.ok((await readAll(node, 'one', 'first')) > most, `${node.name} reads from its own zone`)

  await cluster.kill(lost)
  // Until its loss is noticed, the lost node still gets requests. Their outcome is unknown, so they
  // are retried.
  const requested = await put(two, keys[0]!, `${keys[0]}, second`, 'quorum')
  if (requested.status !== 204)
    assert.match(requested.body.toString(), /Lost the connection to .* before it responded.*"outcome":"unknown"/)
  for (const key of keys) await mustPut(two, key, `${key}, second`, 'quorum')
  // A read of one replica may miss a recent write, so these reads need a quorum.
  for (const node of [one, two]) await readAll(node, 'quorum', 'second')
  assert.ok((await readAll(one, 'one', 'second')) > most, 'Reads stay in their zone')
  await cluster.recover()
  await readAll(lost, 'one', 'second')
  assert.deepEqual(cluster.wrong, [])
})
