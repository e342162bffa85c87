/**
 * The rules by which a scan reads one replica (src/cluster/bulk/confirm.ts), and keeps transactions
 * whole. In random runs, listers.ts also checks scans against the history.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../../src/base/bytes.ts'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import type { ScanPage, ScanRequest } from '../../../../src/buckets/router/scan.ts'
import { UndoLogs } from '../../../../src/buckets/strong/undo-logs.ts'
import { Congestion } from '../../../../src/cluster/replica/congestion.ts'
import { PartitionDotSets } from '../../../../src/engine/storage/log/partition-dot-sets.ts'
import { PartitionTrees } from '../../../../src/engine/storage/partitions/partition-trees.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { toBytes } from '../../../support/bytes.ts'
import { scanRequestOf, textsOfRows } from '../../../support/rows.ts'
import { seeds } from '../../../tier.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import type { SimNode } from '../sim-node.ts'
import { isolate, key, refuseRecords, simCluster, transact, withStranded } from '../strong/strong-cluster.ts'

const [a, b, tag] = ['{key}a', '{key}b', '{key}']
const partition = partitionOfKey(toBytes(key))
const available = { consistency: 'available' } as const
const put = (name: string, value: string) => ({ op: 'put', key: toBytes(name), value: toBytes(value) }) as const

function pageAt(sim: ClusterSim, at: SimNode, request: ScanRequest): ScanPage | SunwiseError {
  let result: ScanPage | SunwiseError | undefined
  at.act(({ router }) =>
    router.scan(sim.bucket, request, (error, page) => {
      result = error ?? page
    }),
  )
  assert.ok(sim.passUntil(() => result !== undefined, 2 * request.timeoutMs))
  return result!
}

/** Returns the values of all keys with the prefix, and how many came from lists. */
function scan(sim: ClusterSim, at: SimNode, options: Partial<ScanRequest> = {}, prefix = tag) {
  const found = { values: [] as string[], listed: 0 }
  for (let { cursor } = scanRequestOf(prefix); cursor.partitions.length > 0; ) {
    const page = pageAt(sim, at, scanRequestOf(prefix, { ...options, cursor }))
    if (page instanceof Error) throw page
    found.values.push(...textsOfRows(page.rows).map(([, value]) => value))
    found.listed += page.listed
    cursor = page.next
  }
  return found
}

test('Scans: at rest one replica is read, also after a restart of all nodes (nightly)', () => {
  for (const options of [available, {}, { ...available, nodes: 6, sites: [3, 3] }]) {
    const { sim, client, leader } = simCluster('at rest', options)
    for (const name of [a, b]) client.put(leader, name, name)
    client.delete(leader, b)
    for (let starts = 0; starts < 2; starts++) {
      sim.pass(5000)
      for (const at of sim.nodes)
        for (const r of ['all', 'each'] as const) assert.deepEqual(scan(sim, at, { r }), { values: [a], listed: 0 })
      for (const node of sim.nodes) node.stop()
      for (const node of sim.nodes) node.start()
    }
  }
})

test('Scans: a page says when the other clients of its node wait longer than usual (slow)', (t) => {
  const { sim, client, leader } = simCluster('congested', {})
  client.put(leader, a, a)
  const isCongested = () => (pageAt(sim, leader, scanRequestOf(tag)) as ScanPage).isCongested
  assert.equal(isCongested(), false)
  t.mock.method(Congestion.prototype, 'recordChunk', () => true)
  assert.equal(isCongested(), true)
})

test('Scans: each level shows the writes that a list would show, or fails like it (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('levels', available)
  refuseRecords(a, second, third)
  client.put(leader, a, 'on one', { w: 'one' })
  assert.deepEqual(scan(sim, third, { r: 'all' }), { values: ['on one'], listed: 1 })
  assert.deepEqual(scan(sim, leader, { r: 'all' }), { values: ['on one'], listed: 0 })
  second.kill()
  assert.deepEqual(scan(sim, leader), { values: ['on one'], listed: 0 })
  sim.pass(10_000)
  assert.throws(() => scan(sim, leader, { r: 'all' }), { code: 'QUORUM_NOT_MET' })
})

test('Scans: a write beyond a gap in the dots of a replica counts (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('gap', available)
  refuseRecords(a, second)
  refuseRecords(b, third)
  for (const name of [a, b]) client.put(leader, name, name)
  leader.kill()
  for (const at of [second, third]) assert.deepEqual(scan(sim, at).values, [a, b])
})

test('Scans: a deleted sibling is not shown by a replica that has all dots, but still holds it (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('sibling', available)
  const base = { context: client.put(leader, a, 'base', { w: 'all' }).context }
  client.put(leader, a, 'kept', { ...base, w: 'all' })
  client.put(leader, b, 'next', { w: 'all' })
  tapData(sim, ({ to, type }) => type !== 'compare' && (to !== third.name || type !== 'replicate'))
  const { context } = client.put(leader, a, 'deleted', base)
  const late = { bucketId: sim.bucket.id, key: toBytes(a), set: sim.held(leader, a), durability: 'sync' } as const
  // The third replica writes the tombstone before it has the sibling, and misses the record that removes that.
  const accept = refuseRecords(a, third)
  client.delete(third, a, { context })
  accept()
  third.act(({ replicas }) => replicas.own.merge(late, { purpose: 'repair', timeoutMs: 1000 }, assert.ifError))
  sim.pass(5)
  assert.deepEqual([client.held(second, a), client.held(third, a)], ['kept †', 'deleted kept †'])
  assert.deepEqual(scan(sim, third, { r: 'all' }), { values: ['kept', 'next'], listed: 1 })
})

test('Scans: a replica whose dot set lags after a restart is not taken to lack its writes (slow)', (t) => {
  const { sim, client, leader, second, third } = simCluster('lag', { ...available, exchangePauseMs: 100 })
  // The exchanges before the restart must not count after it.
  sim.pass(5000)
  tapData(sim, ({ type }) => type !== 'compare')
  refuseRecords(a, third)
  client.put(leader, a, 'acknowledged')
  leader.kill()
  // The heads of the next segments are too crowded for dot sets, and replace all earlier segments.
  const { tracked } = PartitionDotSets.prototype
  t.mock.method(
    PartitionDotSets.prototype,
    'tracked',
    function (this: PartitionDotSets, ...[actors]: Parameters<typeof tracked>) {
      return tracked.call(this, actors, 0)
    },
  )
  for (let index = 0; index < 150; index++) client.put(second, `{other}${index}`, 'x'.repeat(2000))
  sim.pass(2000)
  second.stop()
  second.start()
  sim.pass(8000)
  const { dotSets } = second.shard.store.partitions
  assert.deepEqual([dotSets.highestOf(partition).isEmpty, dotSets.hasGap(partition)], [true, false])
  assert.deepEqual(scan(sim, third).values, ['acknowledged'])
})

test('Scans: a replica that a transfer has filled does not claim to know its highest dots (slow)', () => {
  const { sim, second, third } = simCluster('transfer', { ...available, exchangePauseMs: 100 })
  second.loseDisk()
  second.start()
  const seenAt = (node: SimNode): boolean | undefined => {
    let isComplete: boolean | undefined
    const request = { partition, stable: noBytes, isResyncing: false, scan: 'dots' } as const
    node.act(({ replicas }) =>
      replicas.own.summarize([request], { purpose: 'client', timeoutMs: 100 }, (_, summaries) => {
        if (summaries?.[0]?.isResyncing === false) isComplete = summaries[0].seen!.isComplete
      }),
    )
    sim.pass(500)
    return isComplete
  }
  for (let tries = 0; tries < 200 && seenAt(second) === undefined; tries++);
  assert.deepEqual([seenAt(second), seenAt(third)], [false, true])
})

test('Scans: after a restart and an exchange, dots confirm a replica without equal roots (slow)', (t) => {
  const { sim, client, leader, second } = simCluster('exchanged', { ...available, exchangePauseMs: 100 })
  second.stop()
  second.start()
  sim.pass(10_000)
  t.mock.method(PartitionTrees.prototype, 'treeOf', () => undefined)
  client.put(leader, a, 'new')
  assert.deepEqual(scan(sim, leader, { r: 'all' }), { values: ['new'], listed: 0 })
})

test('Scans: only the partitions of a strong bucket that have records need a leader (slow)', (t) => {
  const { sim, client, leader, second } = simCluster('few keys', { nodes: 6 })
  client.put(leader, 'other', 'second')
  const { mock } = t.mock.method(UndoLogs.prototype, 'respond')
  assert.deepEqual(scan(sim, second, { r: 'all' }, '').values.sort(), ['first', 'second'])
  const asked = new Set(mock.calls.map((call) => call.arguments[0].partition))
  assert.deepEqual(asked, new Set([partition, partitionOfKey(toBytes('other'))]))
})

test('Scans: a transaction that its dead leader left half done is shown whole (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('half done')
  client.put(leader, a, 'moved')
  const accept = refuseRecords(b, second, third)
  transact(client, leader, { op: 'delete', key: toBytes(a) }, put(b, 'moved'))
  sim.pass(100)
  leader.kill()
  sim.pass(100)
  accept()
  assert.deepEqual([client.held(second, a), client.held(second, b)], ['†', undefined])
  assert.deepEqual(scan(sim, second, { timeoutMs: 20_000 }).values, ['moved'])
})

test('Scans: a strong record that has lost to a chosen one is not shown (slow)', () => {
  const { sim, client, leader, second, accept } = withStranded('lost', 'old')
  isolate(sim, leader)
  sim.pass(100)
  accept()
  client.put(second, a, 'chosen')
  refuseRecords(a, leader)
  sim.network.mend()
  sim.pass(5000)
  assert.equal(client.held(leader, a), 'stranded')
  assert.deepEqual(scan(sim, leader).values, ['chosen'])
})

test('Scans: transactions stay whole while pages come from any node, and nodes fail (slow)', (t) => {
  for (const seed of seeds(6)) {
    const { sim, client } = simCluster(`whole ${seed}`, { nodes: 4, exchangePauseMs: 500 })
    const { random, nodes } = sim
    const anyUp = (): SimNode => random.pick(nodes.filter((node) => node.isUp && node.node.topology !== undefined))
    // Each transaction gives a pair of distant keys the same value.
    const write = (): void => {
      const [pair, value] = [random.below(3), `${random.u32()}`]
      transact(client, anyUp(), put(`${a}${pair}`, value), put(`${b}${pair}`, value))
    }
    const start = scanRequestOf(tag).cursor
    let [cursor, values, ended] = [start, [] as string[], 0]
    for (let step = 0; step < 60; step++) {
      if (step % 20 === 7) random.chance(1, 2) ? anyUp().kill() : isolate(sim, anyUp())
      if (step % 20 === 13) {
        sim.network.mend()
        for (const node of nodes) if (!node.isUp) node.start()
        sim.pass(2000)
      }
      for (const delayMs of [0, 5, 20]) sim.events.after(random.fraction() * delayMs, write)
      const page = pageAt(sim, anyUp(), scanRequestOf(tag, { cursor, limit: random.between(1, 5), timeoutMs: 2000 }))
      if (page instanceof Error) {
        if (page.code === 'LIST_INTERRUPTED') [cursor, values] = [start, []]
        continue
      }
      values.push(...textsOfRows(page.rows).map(([, value]) => value))
      cursor = page.next
      if (cursor.partitions.length > 0) continue
      assert.deepEqual(values.slice(0, values.length / 2), values.slice(values.length / 2), `seed ${seed}`)
      ;[cursor, values, ended] = [start, [], ended + 1]
    }
    expectCoverage(t, { ended }, { ended: 5 })
    sim.dispose()
  }
})
