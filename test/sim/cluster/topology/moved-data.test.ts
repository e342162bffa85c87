/**
 * Data that moves between nodes. Old replicas delete it only after the new replicas have it. A node
 * that gets a partition back has all of its data.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { replicasOf } from '../../../../src/cluster/topology/replica-sets.ts'
import { changeMembers, type MemberChange } from '../../../../src/cluster/topology/transitions.ts'
import { hintBucketId, Limits } from '../../../../src/config.ts'
import { bucketIdAt } from '../../../../src/engine/storage/record.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { visitPartition } from '../../../engine/storage/partitions/partition-scan.ts'
import { ClusterSim, type ClusterSimOptions, idOf } from '../cluster-sim.ts'
import { fillDisk, requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import { hashSeed } from '../sim-shard-host.ts'

const movesMs = 600_000
const deletedMs = 120_000

function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  const sim = new ClusterSim({ seed, nodes: 4, members: 3, operations: 0, faults: [], ...options })
  return new SimClient(sim).start()
}

function keysOf(count: number): string[] {
  return Array.from({ length: count }, (_, index) => `{moved${index}}key`)
}

/** A key in every partition. */
function keyOfEach(): string[] {
  const keys = new Map<number, string>()
  for (let index = 0; keys.size < Limits.partitions; index++) {
    const key = `key${index}`
    const partition = partitionOfKey(Buffer.from(key))
    if (!keys.has(partition)) keys.set(partition, key)
  }
  return [...keys.values()]
}

function change({ sim }: SimClient, at: SimNode, change: MemberChange): void {
  const requested = requestChange(at, (topology) => changeMembers(topology, [change]))
  assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  assert.equal(requested.outcome?.type, 'decided')
}

function rest({ sim }: SimClient): void {
  assert.ok(
    sim.passUntil(() => sim.isAtRest, movesMs),
    sim.explain(),
  )
}

/** Counts the records of a node, without hints, in partitions that it holds and in others. */
function recordsOf({ sim }: SimClient, { shard, nodeId }: SimNode): { readonly held: number; readonly others: number } {
  const records = { held: 0, others: 0 }
  for (const [partition, state] of sim.topology.partitions.entries()) {
    const where = replicasOf(state, 'stability').includes(nodeId) ? 'held' : 'others'
    visitPartition(shard.store, hashSeed, partition, (_u8, i32, at) => {
      if (bucketIdAt(i32, at) !== hintBucketId) records[where]++
    })
  }
  return records
}

/** Waits until all nodes have deleted the partitions that they do not hold. */
function untilDeleted(client: SimClient): void {
  const { sim } = client
  const isDeleted = (): boolean =>
    sim.nodes.every(
      (node) => node.node.repair.replicaManager.leftOver.length === 0 && recordsOf(client, node).others === 0,
    )
  for (let waitedMs = 0; !isDeleted(); waitedMs += 1000) {
    assert.ok(waitedMs < deletedMs, sim.nodes.map((node) => JSON.stringify(recordsOf(client, node))).join(' '))
    sim.pass(1000)
  }
}

test('Moves: after a join and a leave all data is intact, and former replicas have deleted theirs (nightly)', (t) => {
  const client = simCluster('moved', { sliceBytesMin: 16_384 })
  const { sim } = client
  const keys = keyOfEach()
  const value = 'v'.repeat(200)
  for (const key of keys) client.put(sim.random.pick(sim.nodes.slice(0, 3)), key, value, { w: 'all' })
  sim.pass(30_000)
  const sizeOf = ({ shard: { store } }: SimNode): number => store.tables.fileBytes
  const old = sim.nodes.slice(0, 3)
  const before = old.map(sizeOf)
  for (const node of old) assert.deepEqual(recordsOf(client, node), { held: keys.length, others: 0 })
  change(client, sim.nodes[0]!, { type: 'join', nodeId: idOf('n3'), address: 'n3' })
  rest(client)
  untilDeleted(client)
  sim.pass(30_000)
  for (const [index, node] of old.entries()) {
    const share = sizeOf(node) / before[index]!
    t.diagnostic(`${node.name} has ${Math.round(100 * share)} % of its bytes, ${recordsOf(client, node).held} keys`)
    assert.ok(share > 0.6 && share < 0.9, `${node.name} has ${share} of what it had`)
  }
  const held = sim.nodes.reduce((sum, node) => sum + recordsOf(client, node).held, 0)
  assert.equal(held, 3 * keys.length)
  for (const key of keys) assert.deepEqual(client.values(sim.nodes[3]!, key, 'all'), [value])
  // Each node gets back what it gave away, including later writes.
  for (const key of keys.slice(0, 100)) {
    const { context } = client.get(sim.nodes[1]!, key)
    client.put(sim.nodes[1]!, key, 'late', { context, w: 'all' })
  }
  change(client, sim.nodes[0]!, { type: 'leave', nodeId: idOf('n3') })
  rest(client)
  untilDeleted(client)
  assert.deepEqual(recordsOf(client, sim.nodes[3]!), { held: 0, others: 0 }, 'The node that left has no records')
  for (const node of old) {
    assert.deepEqual(recordsOf(client, node), { held: keys.length, others: 0 })
    for (const [index, key] of keys.entries()) {
      assert.equal(client.held(node, key), index < 100 ? 'late' : value, `${key} on ${node.name}`)
    }
  }
})

test('Moves: a node with a full disk can hand over its data and leave (slow)', () => {
  const client = simCluster('full', { nodes: 4, members: 4, exchangePauseMs: 1e9 })
  const { sim } = client
  const full = sim.nodes[3]!
  const tag = keysOf(60).find((key) => sim.replicasOf(key).includes(full))!
  // All in one partition, in more leaves of its hash tree than are compared at once.
  const keys = Array.from({ length: 400 }, (_, index) => `${tag}${index}`)
  const [own, late] = [keys.slice(0, 200), keys.slice(200)]
  client.writeAlone(full, own)
  full.start()
  sim.passUntilNoticed()
  fillDisk(full)
  for (const key of late) client.put(sim.nodes[0]!, key, 'late')
  change(client, sim.nodes[0]!, { type: 'leave', nodeId: full.nodeId })
  rest(client)
  untilDeleted(client)
  assert.deepEqual(recordsOf(client, full), { held: 0, others: 0 })
  for (const key of own) assert.deepEqual(client.values(sim.nodes[0]!, key, 'all'), ['its own'])
  for (const key of late) assert.deepEqual(client.values(sim.nodes[0]!, key, 'all'), ['late'])
})

test('Moves: a node that was down during a move hands over its unique data, then deletes it (slow)', () => {
  const client = simCluster('away', { nodes: 4, members: 4, exchangePauseMs: 1e9 })
  const { sim } = client
  const away = sim.nodes[3]!
  const keys = keysOf(60).filter((key) => sim.replicasOf(key).includes(away))
  client.writeAlone(away, keys)
  change(client, sim.nodes[0]!, { type: 'leave', nodeId: away.nodeId, isDown: true })
  rest(client)
  for (let stops = 0; stops < 6; stops++) {
    away.start()
    sim.pass(300 + 700 * stops)
    away.cutPower()
    sim.pass(200)
  }
  away.start()
  sim.passUntilNoticed()
  untilDeleted(client)
  for (const key of keys) assert.deepEqual(client.values(sim.nodes[1]!, key), ['its own'])
  away.cutPower()
  away.start()
  sim.pass(5000)
  assert.deepEqual(recordsOf(client, away), { held: 0, others: 0 }, 'The moved records do not return')
  assert.deepEqual(away.node.repair.replicaManager.leftOver, [])
})
