/** The pages of a restore (src/cluster/bulk/bulk-loads.ts), against faults and the writes of other clients. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { checkRows, type WrittenRows, writeRows } from '../../../../src/buckets/row-writes.ts'
import { BucketLimits } from '../../../../src/config.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { sortedPageOf } from '../../../cluster/bulk/pages.ts'
import { seeds } from '../../../tier.ts'
import { DotLedger } from '../checkers/dot-ledger.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = ['{a}1', '{a}2', '{a}3', '{b}1', '{b}2', '{c}1']
const key = keys[1]!
const partitionOf = (text: string): number => partitionOfKey(Buffer.from(text))
const withoutRepair = { exchangePauseMs: 600_000 }

class Restorer extends SimClient {
  /** Begins to write a page. `onlyLoads`: its client goes away before the first put. */
  beginPage(at: SimNode, onlyLoads = false, names = keys): { written?: WrittenRows } {
    const result: { written?: WrittenRows } = {}
    const { bucket } = this.sim
    const page = sortedPageOf(names.map((name) => [name, 'row']))
    at.act(({ router }) => {
      const options = {
        router,
        clock: at.runClock,
        bucket,
        timeoutMs: 20_000,
        loadBytesMin: 1,
        signal: { aborted: onlyLoads },
      }
      writeRows(checkRows(bucket, page, at.runClock), options, (written) => Object.assign(result, { written }))
    })
    return result
  }

  /** Returns how many rows were loaded, and how many were put. */
  writePage(at: SimNode, onlyLoads = false): [number, number] {
    const result = this.beginPage(at, onlyLoads)
    this.until(() => result.written !== undefined)
    return [result.written!.loaded, result.written!.put]
  }

  until(isDone: () => boolean): void {
    assert.ok(this.sim.passUntil(isDone, 60_000), `In time: ${isDone}`)
  }

  assertHeld(name: string, expected: string | undefined): void {
    for (const node of this.sim.replicasOf(name))
      assert.equal(this.held(node, name), expected, `${name} on ${node.name}`)
  }

  assertNoGaps(): void {
    for (const name of keys)
      for (const node of this.sim.replicasOf(name))
        assert.equal(node.shard.store.partitions.dotSets.hasGap(partitionOf(name)), false, `A gap on ${node.name}`)
  }

  /** Deletes keys, and waits until no replica has their tombstones. */
  purge(at: SimNode, name: string): void {
    this.delete(at, name, { w: 'all' })
    this.passHorizon()
    this.sim.pass(40_000)
    this.assertHeld(name, undefined)
  }

  /** Writes a key while one replica gets no records. */
  writeWithout(missing: SimNode, at: SimNode, value: string | undefined): () => void {
    const untap = tapData(this.sim, ({ to, type }) => to !== missing.name || type !== 'replicate')
    this.put(at, key, value)
    return untap
  }
}

function start(t: TestContext, options: Partial<ClusterSimOptions> = {}) {
  const sim = new ClusterSim({
    seed: 'loads',
    nodes: 3,
    operations: 0,
    faults: [],
    keys,
    exchangePauseMs: 300,
    ...options,
  })
  t.after(() => sim.dispose())
  const [a, b, c] = sim.nodes as [SimNode, SimNode, SimNode]
  return { sim, client: new Restorer(sim).start(), a, b, c }
}

const isWriting = (node: SimNode) => (): boolean => node.shard.store.ingests.isWriting

test('Loads: all replicas of two sites have the rows in tables, durably, and without gaps (slow)', (t) => {
  const { sim, client, a } = start(t, { nodes: 7, sites: [4, 3], ...withoutRepair })
  assert.deepEqual(client.writePage(a), [keys.length, 0])
  for (const node of sim.nodes) assert.equal(node.shard.counts.writes, 0)
  for (const node of sim.replicasOf(key)) client.put(node, '{a}later', 'x', { w: 'all' })
  client.assertNoGaps()
  for (const node of sim.nodes) node.cutPower()
  client.start()
  for (const name of keys) client.assertHeld(name, 'row')
})

test('Loads: the pages of a large partition survive a power cut (slow)', (t) => {
  const { sim, client, a } = start(t, withoutRepair)
  const pages = [1, 2, 3].map((page) => Array.from({ length: 40 }, (_, at) => `{a}${100 * page + at}`))
  for (const names of pages) {
    const page = client.beginPage(a, false, names)
    client.until(() => page.written !== undefined)
    assert.ok(page.written!.loaded > page.written!.put)
  }
  for (const node of sim.nodes) node.cutPower()
  client.start()
  for (const name of pages.flat()) client.assertHeld(name, 'row')
})

test('Loads: rows are put while a replica is down (slow)', (t) => {
  const { sim, client, a, c } = start(t)
  c.kill()
  assert.deepEqual(client.writePage(a), [0, keys.length])
  sim.passUntilNoticed()
  assert.deepEqual(client.writePage(a), [0, keys.length])
})

test('Loads: a row replaces a tombstone from a fast clock that its first replica lacks (slow)', (t) => {
  const { client, a, b } = start(t, withoutRepair)
  b.jumpClock(400)
  client.writeWithout(a, b, undefined)
  const counts = client.writePage(a)
  assert.deepEqual(client.values(b, key), ['row'])
  assert.deepEqual(counts, [keys.length - 1, 1])
})

test('Loads: a row replaces siblings (slow)', (t) => {
  const { client, a, b } = start(t)
  const { context } = client.put(b, key, 'base')
  for (const value of ['x', 'y']) client.put(b, key, value, { context, w: 'all' })
  assert.deepEqual(client.writePage(a), [keys.length - 1, 1])
  assert.deepEqual(client.values(b, key, 'all'), ['row'])
})

test('Loads: a key keeps its value if the put after the load never comes (slow)', (t) => {
  const { sim, client, a, b } = start(t)
  client.put(b, key, 'old', { w: 'all' })
  sim.pass(10)
  assert.deepEqual(client.writePage(a, true), [keys.length - 1, 0])
  client.settle()
  client.assertHeld(key, 'old')
  client.assertNoGaps()
})

test('Loads: a write that arrives during the job does not hide its row (slow)', (t) => {
  const { client, a, b } = start(t)
  b.jumpClock(-200)
  const page = client.beginPage(a)
  client.until(isWriting(a))
  // The job runs, but its table waits for the catalog.
  const { tables } = a.shard.store
  const commit = tables.commitFlush.bind(tables)
  const waiting = t.mock.method(tables, 'commitFlush', () => {})
  client.until(() => waiting.mock.callCount() > 0)
  client.put(b, key, 'concurrent')
  client.put(a, '{a}other', 'does not wait', { w: 'all' })
  const [call] = waiting.mock.calls
  waiting.mock.restore()
  a.act(() => commit(...(call!.arguments as Parameters<typeof commit>)))
  tapData(client.sim, ({ type }) => type !== 'load')
  client.sim.pass(300)
  assert.equal(page.written, undefined)
  assert.equal(client.held(a, key), 'row')
})

test('Loads: the dots of a failed load become stable, so tombstones can be purged (slow)', (t) => {
  const { sim, client, a, b, c } = start(t)
  const untap = tapData(sim, ({ type }) => type !== 'load')
  client.beginPage(a, true)
  client.until(isWriting(a))
  client.until(() => !isWriting(a)())
  a.cutPower()
  untap()
  // No other replica will ever see this row.
  client.put(b, key, 'newer')
  a.start()
  client.settle()
  client.assertHeld(keys[0]!, 'row')
  client.assertNoGaps()
  client.delete(b, key, { w: 'all' })
  client.passHorizon()
  sim.pass(40_000)
  // On the first replica the tombstone hides a table, so it waits for a compaction.
  for (const node of [b, c]) assert.equal(client.held(node, key), undefined)
})

test('Loads: a load that the horizon has passed brings no deleted key back (slow)', (t) => {
  const { sim, client, a, b } = start(t)
  const stampMs = a.clock.epochMs()
  sim.pass(10)
  client.purge(b, key)
  assert.ok(client.recycleUntil(() => !a.shard.store.purger.isInLog(partitionOf(key))))
  // The frame has waited since before the delete.
  const clock = t.mock.method(a.clock, 'epochMs', () => stampMs)
  const page = client.beginPage(a, true)
  clock.mock.restore()
  client.until(() => page.written !== undefined)
  client.assertHeld(key, undefined)
})

test('Loads: the horizon waits for a load that has its dots (slow)', (t) => {
  const { sim, client, a, b } = start(t)
  client.put(b, '{a}other', 'x', { w: 'all' })
  const stampMs = a.clock.epochMs()
  t.mock.method(a.shard.store.tables, 'ingest', () => {})
  client.beginPage(a, true)
  client.until(isWriting(a))
  for (const node of sim.nodes) node.leap(3 * BucketLimits.stampAgeMsMax)
  sim.pass(5000)
  for (const { shard } of sim.nodes) assert.ok(shard.store.partitions.stableMsOf(partitionOf(key))! <= stampMs)
})

const faults: readonly ((sim: ClusterSim, node: SimNode) => void)[] = [
  () => {},
  (sim, node) => sim.stop(node, () => node.cutPower()),
  (sim, node) => sim.stop(node, () => node.kill()),
  (_sim, node) => node.restartShard(false),
  (_sim, node) => node.pause(1500),
  (sim) => Object.assign(sim.network.faults, { repeatOneIn: 3, lossOneIn: 10, delayMsMax: 20 }),
  (_sim, node) => Object.assign(node, { refusalOneIn: 4 }),
  (_sim, { disk }) => Object.assign(disk, { capacityBytes: disk.usedBytes }),
]

test('Loads: with random faults and writers, no acknowledged write is lost and no gap stays (nightly)', (t) => {
  for (const seed of seeds(40)) {
    const { sim, client } = start(t, { seed: `loads ${seed}`, nodes: 4, commitMsMax: 10 })
    const { random, nodes, events, network } = sim
    const healthy = { ...network.faults }
    for (const node of nodes) node.jumpClock(random.between(0, 200))
    const page = client.beginPage(random.pick(nodes), random.chance(1, 2))
    events.after(random.between(0, 60), () => random.pick(faults)(sim, random.pick(nodes)))
    const writes = new Map(
      random
        .shuffle([...keys])
        .slice(0, 3)
        .map((name) => {
          sim.pass(random.between(0, 25))
          return [name, client.begin(sim.anyServing()!, name, 'put')]
        }),
    )
    sim.pass(2000)
    Object.assign(network.faults, healthy)
    for (const node of nodes) {
      node.refusalOneIn = 0
      node.disk.capacityBytes = Infinity
    }
    sim.passUntil(() => page.written !== undefined, 20_000)
    client.until(() => nodes.every(({ isUp }) => isUp))
    client.settle()
    const ledger = new DotLedger()
    for (const name of keys) {
      const replicas = sim.replicasOf(name)
      const value = client.held(replicas[0]!, name)
      client.assertHeld(name, value)
      if (page.written?.failures.size === 0 || writes.get(name)?.response) assert.ok(value, `Seed ${seed} lost ${name}`)
      assert.equal(ledger.note(name, sim.held(replicas[0]!, name)), undefined)
      for (const node of replicas) {
        client.put(node, `${name} next`, 'x', { w: 'all' })
        assert.equal(ledger.note(`${name} next`, sim.held(node, `${name} next`)), undefined)
      }
    }
    client.settle()
    client.assertNoGaps()
    sim.dispose()
  }
})
