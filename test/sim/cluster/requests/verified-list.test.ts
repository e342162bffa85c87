/** The rules by which a watcher uses listed values instead of reads (src/buckets/verified-list.ts). */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyText } from '../../../../src/base/bytes.ts'
import { positionOf } from '../../../../src/buckets/strong/term.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import type { ListPage } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { diskFull, refuseEntries } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import { isolate, key, refuseRecords, simCluster, spread, withStranded } from '../strong/strong-cluster.ts'

const [a, b, c] = ['{key}a', '{key}b', '{key}c']

/** Returns the verified values, and then each unverified key with a question mark. */
function listAt(sim: ClusterSim, at: SimNode): string[] {
  const options = { prefix: toBytes('{key}'), limit: 10, values: true, verifies: true }
  const pages: ListPage[] = []
  at.act(({ router }) => router.list(sim.bucket, options, (error, page) => pages.push(page ?? assert.fail(error))))
  assert.ok(sim.passUntil(() => pages.length > 0, 10_000))
  const { keys, unverified = [] } = pages[0]!
  const values = keys.map(({ response }) => textOf(response!.values[0]!.value))
  return [...values, ...unverified.map((each) => `${keyText(each)}?`)]
}

test('Verified lists: at rest no key needs a read, also after a restart of all nodes (slow)', () => {
  for (const consistency of ['available', 'strong'] as const) {
    const { sim, client, leader } = simCluster('at rest', { consistency, stabilityPauseMs: 100 })
    for (const name of [a, b]) client.put(leader, name, name)
    client.delete(leader, b)
    sim.pass(50)
    for (const at of sim.nodes) assert.deepEqual(listAt(sim, at), [a])
    for (const node of sim.nodes) node.stop()
    for (const node of sim.nodes) node.start()
    sim.pass(5000)
    client.put(leader, c, 'begins a term')
    sim.pass(5000)
    for (const at of sim.nodes) assert.deepEqual(listAt(sim, at), [a, 'begins a term'])
  }
})

test('Verified lists: a write or a delete that only one replica has needs a read', () => {
  const { sim, client, leader, second, third } = simCluster('on one', { consistency: 'available' })
  for (const name of [a, b]) client.put(leader, name, 'old', { w: 'all' })
  for (const name of [a, b, c]) refuseRecords(name, second, third)
  for (const name of [a, c]) client.put(leader, name, 'new', { w: 'one' })
  client.delete(leader, b, { w: 'one' })
  assert.deepEqual(listAt(sim, leader), [`${a}?`, `${b}?`, `${c}?`])
})

test('Verified lists: a strong record that a majority has needs a read while it may have a rival (slow)', () => {
  const { sim, client, leader, second, third, accept } = withStranded('rival', undefined, { stabilityPauseMs: 100 })
  isolate(sim, leader)
  client.put(second, b, 'begins a term')
  const next = sim.replicasOf(key)[positionOf(second.node.promisedTerms.of(partitionOfKey(toBytes(key))))]!
  const other = next === second ? third : second
  accept()
  for (const node of [leader, other])
    refuseEntries(node, ({ kind, body }) =>
      kind === FrameKind.replicate && keyText(body).includes('rival') ? diskFull : undefined,
    )
  assert.equal(client.attempt(next, a, 'rival').error?.outcome, 'unknown')
  sim.network.mend()
  sim.passUntilNoticed()
  spread(client, a, leader, other)
  isolate(sim, next)
  sim.passUntilNoticed()
  for (const at of [leader, other]) {
    assert.equal(client.held(at, a), 'stranded')
    assert.ok(listAt(sim, at).includes(`${a}?`))
  }
})
