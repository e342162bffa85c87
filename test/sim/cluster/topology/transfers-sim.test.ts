/** Transfers between simulated nodes: joins and resyncs, with kills and damaged messages. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { changeMembers } from '../../../../src/cluster/topology/transitions.ts'
import { Limits } from '../../../../src/config.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { decodePage } from '../../../../src/engine/shard/list-codec.ts'
import { decodeSet } from '../../../../src/engine/storage/portable-record.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import type { VersionSet } from '../../../../src/model/versions/version-set.ts'
import { pageResultOf } from '../../../support/pages.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = Array.from({ length: 300 }, (_, index) => `{moved}${String(index).padStart(3, '0')}`)
const partition = partitionOfKey(Buffer.from(keys[0]!))
const paddedOf = (key: string): string => key.padEnd(4000, '.')
const dataBytes = 4000 * keys.length

/** Members with one large partition, and a node that may join. */
class Fixture {
  readonly sim: ClusterSim
  readonly client: SimClient
  /** The chunks with keys that have arrived, and when. */
  readonly chunks: { readonly from: string; readonly entries: Uint8Array; readonly atMs: number }[] = []
  onChunk = (_entries: Uint8Array): void => {}

  constructor(seed: string, options: Partial<ClusterSimOptions>, valueBytes = 4000) {
    const sim = new ClusterSim({
      seed,
      nodes: 3,
      members: 2,
      replicationFactor: 3,
      operations: 0,
      faults: [],
      ...options,
    })
    this.sim = sim
    this.client = new SimClient(sim).start()
    for (const key of keys) this.client.put(sim.nodes[0]!, key, paddedOf(key).slice(0, valueBytes), { w: 'all' })
    tapData(sim, ({ from, type, result }) => {
      const page = type === 'listResult' && result!.kind === FrameKind.response ? decodePage(result!) : undefined
      if (page === undefined || page.entries.length === 0) return true
      this.chunks.push({ from, entries: page.entries, atMs: sim.events.nowMs })
      this.onChunk(page.entries)
      return pageResultOf(page, result!.flags)
    })
  }

  /** The node that receives the data. */
  get last(): SimNode {
    return this.sim.nodes.at(-1)!
  }

  get bytesSent(): number {
    return this.chunks.reduce((sum, { entries }) => sum + entries.length, 0)
  }

  until(isDone: () => boolean): void {
    assert.ok(this.sim.passUntil(isDone, 300_000), this.sim.explain())
  }

  join(weight = 1): void {
    const change = { type: 'join', nodeId: this.last.nodeId, address: this.last.name, weight } as const
    const requested = requestChange(this.sim.nodes[0]!, (topology) => changeMembers(topology, [change]))
    this.until(() => requested.outcome !== undefined)
  }

  /** Checks that the transfer brought every key, before any exchange. */
  assertTransferred(): void {
    const { last } = this
    this.until(
      () =>
        this.chunks.length > 0 && last.node.topology !== undefined && !last.node.repair.transfers.isCopying(partition),
    )
    for (const key of keys) assert.equal(valuesAt(last, key), paddedOf(key))
    assert.equal(last.node.repair.exchanges.keysRepaired, 0)
  }
}

/** Returns the live values that a node holds, even while it resyncs. */
function valuesAt({ node }: SimNode, key: string): string {
  let bytes: Uint8Array | undefined
  node.replicas.own.read(
    { bucketId: 1, key: Buffer.from(key) },
    { purpose: 'repair', timeoutMs: 1000 },
    (_error, held) => (bytes = held!.set),
  )
  const { versions } = decodeSet(bytes!, 0, bytes!.length, new ActorRegistry().indexOf) as VersionSet
  return versions
    .flatMap(({ tombstone, value }) => (tombstone ? [] : Buffer.from(value).toString()))
    .sort()
    .join(' ')
}

/** Routine exchanges would bring keys too. */
const slow = { repairBytesPerSecond: 100_000, exchangePauseMs: 1e9 }

test('Transfers: a new node receives tables, no faster than the repair rate (slow)', () => {
  const fixture = new Fixture('rate', slow)
  fixture.join()
  fixture.assertTransferred()
  assert.equal(fixture.last.shard.counts.writes, 0, 'No key is merged on its own')
  const { chunks } = fixture
  const seconds = (chunks.at(-1)!.atMs - chunks[0]!.atMs) / 1000
  const rate = (fixture.bytesSent - chunks.at(-1)!.entries.length) / seconds
  assert.ok(rate < 1.1 * slow.repairBytesPerSecond && rate > 0.7 * slow.repairBytesPerSecond, `${rate} B/s`)
})

test('Transfers: members that stall together shed no clients to the node that joins (slow)', () => {
  const fixture = new Fixture('stall', slow)
  const { sim, last } = fixture
  fixture.join()
  fixture.until(() => fixture.chunks.length > 0)
  const members = sim.nodes.filter((node) => node !== last)
  for (const member of members) member.hangDisk()
  const shedsClients = (): boolean => members.some(({ node }) => node.peers.slowNodes.shedsClients)
  assert.ok(!sim.passUntil(shedsClients, 6000))
  const speeds = sim.nodes.map(({ nodeId }) => members[0]!.node.peers.speedOf(nodeId))
  assert.deepEqual(speeds, ['stalled', 'stalled', 'normal'])
})

test('Transfers: a source keeps its own repair rate, although the new node has a higher one (slow)', () => {
  const fixture = new Fixture('rate of the source', slow)
  const { last, chunks } = fixture
  last.stop()
  Object.assign(last.options, { repairBytesPerSecond: 10 * slow.repairBytesPerSecond })
  last.start()
  fixture.join()
  fixture.assertTransferred()
  for (const sent of Map.groupBy(chunks, ({ from }) => from).values()) {
    const bytes = sent.slice(0, -1).reduce((sum, { entries }) => sum + entries.length, 0)
    const seconds = (sent.at(-1)!.atMs - sent[0]!.atMs) / 1000
    assert.ok(bytes <= 1.1 * slow.repairBytesPerSecond * seconds, `${bytes} bytes in ${seconds} s`)
  }
  assert.ok(chunks.length > 2, 'Some source has sent several chunks')
})

test('Transfers: the tables of a move do not make watchers list their keys again (slow)', (t) => {
  const fixture = new Fixture('watched', slow)
  fixture.join()
  fixture.until(() => fixture.chunks.length > 0)
  const { topics, tables } = fixture.last.shard.store
  const reset = t.mock.method(topics, 'reset')
  fixture.assertTransferred()
  assert.deepEqual([tables.storedRecords > 0, reset.mock.callCount()], [true, 0])
})

test('Transfers: a new node that loses power continues after its last table (slow)', () => {
  const fixture = new Fixture('receiver', slow)
  fixture.join()
  fixture.until(() => fixture.chunks.length === 4)
  fixture.last.cutPower()
  fixture.last.start()
  fixture.assertTransferred()
  assert.ok(fixture.bytesSent < 1.5 * dataBytes, `${fixture.bytesSent} bytes were sent`)
})

test('Transfers: another replica continues where a killed one stopped (slow)', () => {
  const fixture = new Fixture('sender', { ...slow, nodes: 4, members: 3, replicationFactor: 4 })
  const { sim, chunks } = fixture
  fixture.join()
  fixture.until(() => chunks.length === 2)
  const sender = sim.nodes.find(({ name }) => name === chunks[1]!.from)!
  sender.kill()
  fixture.assertTransferred()
  assert.ok(fixture.bytesSent < 1.1 * dataBytes, `${fixture.bytesSent} bytes were sent`)
})

test('Transfers: a chunk that is damaged on its way is fetched again (slow)', () => {
  // A large page covers several partitions, and the node thread checks it. A job checks the small ones.
  for (const options of [{ exchangePauseMs: 1e9 }, slow]) {
    const fixture = new Fixture('damaged', options)
    // Exchanges compare dots, so they would never notice a wrong value.
    fixture.onChunk = (entries) => {
      if (fixture.chunks.length === 2) entries[Buffer.from(entries).lastIndexOf('....')]! ^= 1
    }
    fixture.join()
    fixture.assertTransferred()
    assert.ok(fixture.bytesSent > dataBytes + 200_000)
  }
})

test('Transfers: a disk that is restored to before its tables is noticed (slow)', () => {
  const fixture = new Fixture('restored', slow)
  const { last } = fixture
  fixture.join()
  fixture.until(() => fixture.chunks.length === 1)
  last.takeSnapshot()
  fixture.assertTransferred()
  // Its next messages carry the position.
  fixture.sim.pass(3000)
  last.restoreSnapshot(true)
  last.start()
  assert.ok(fixture.sim.passUntil(() => last.rollbacksNoticed === 1, 5000))
})

test('Transfers: a resync merges the tables with what the replica holds (slow)', () => {
  const fixture = new Fixture('resync', { members: 3, exchangePauseMs: 1e9 }, 10)
  const { sim, client, last } = fixture
  const first = sim.nodes[0]!
  const [own, changed, deleted] = [keys.slice(0, 20), keys.slice(20, 60), keys.slice(60, 100)]
  const added = keys.slice(100).map((key) => `${key}+`)
  client.writeAlone(last, own)
  last.takeSnapshot()
  for (const key of [...own, ...changed, ...deleted]) {
    const { context } = client.get(first, key)
    client.put(first, key, deleted.includes(key) ? undefined : 'later', { context })
  }
  for (const key of added) client.put(first, key, 'added')
  last.restoreSnapshot()
  last.start()
  fixture.until(() => last.node.repair.transfers.isCopying(partition))
  fixture.until(() => !last.node.repair.transfers.isCopying(partition))
  const assertMerged = (node: SimNode): void => {
    for (const key of own) assert.equal(valuesAt(node, key), 'its own later')
    for (const key of changed) assert.equal(valuesAt(node, key), 'later')
    for (const key of deleted) assert.equal(valuesAt(node, key), '')
    for (const key of added) assert.equal(valuesAt(node, key), 'added')
  }
  assertMerged(last)
  fixture.until(() => !last.resyncing.includes(partition))
  for (const node of sim.nodes) assertMerged(node)
})

/**
 * Returns the duration of a transfer. Messages between the old members take `lagMs`: its first
 * value before the transfer, and its second one from the first chunk on.
 */
function transferMs(lagMs: readonly [number, number], hasClients = true): number {
  // With a third replica, the join would count as a rebuild.
  const fixture = new Fixture('congestion', { ...slow, replicationFactor: 2, repairBytesPerSecond: 1_000_000 })
  const { sim, client, chunks } = fixture
  const members = sim.nodes.slice(0, 2)
  let writes = 0
  // Each window of congestion.ts needs eight requests. Writes to one key would wait for each other.
  const pass = (): void => {
    for (const [index, member] of members.entries()) {
      sim.network.lag(member.name, members[1 - index]!.name, lagMs[chunks.length === 0 ? 0 : 1])
      if (hasClients) client.begin(member, `{moved} new ${writes++}`, 'value')
    }
    sim.pass(25)
  }
  for (let round = 0; round < 320; round++) pass()
  // With this weight, the new node gets a replica of every partition.
  fixture.join(2)
  for (let round = 0; round < 2000 && fixture.bytesSent < dataBytes; round++) pass()
  assert.ok(fixture.bytesSent >= dataBytes, `${fixture.bytesSent} bytes were sent: ${sim.explain()}`)
  return chunks.at(-1)!.atMs - chunks[0]!.atMs
}

test('Transfers: slow down only if requests have become slower since they began (nightly)', () => {
  const fullSpeedMs = transferMs([0, 0])
  const ratios = [transferMs([0, 40]), transferMs([40, 40]), transferMs([0, 40], false)].map((ms) => ms / fullSpeedMs)
  assert.deepEqual(
    ratios.map((ratio) => ratio > 1.3),
    [true, false, false],
    ratios.join(),
  )
})

test('Transfers: a new node becomes idle although it holds only some partitions (slow)', () => {
  const fixture = new Fixture('idle', { nodes: 4, members: 3 }, 10)
  fixture.join()
  fixture.client.settle()
  fixture.until(() => fixture.last.node.isIdle)
  assert.ok(fixture.last.node.repair.replicaManager.held.length < Limits.partitions)
})
