/** Reads of strong records that an earlier leader wrote (src/buckets/strong/chosen-records.ts). */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyText, noBytes } from '../../../../src/base/bytes.ts'
import { ChosenRecords } from '../../../../src/buckets/strong/chosen-records.ts'
import { StepKind } from '../../../../src/buckets/strong/step-frame.ts'
import { positionOf } from '../../../../src/buckets/strong/term.ts'
import { nextOf, type PartitionState } from '../../../../src/cluster/topology/topology.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { CompareVerb } from '../../../../src/engine/shard/command.ts'
import { decodeSummary } from '../../../../src/engine/shard/partition-summary.ts'
import { ReadResult } from '../../../../src/engine/storage/memory/memtable-reader.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { DotSet } from '../../../../src/model/versions/dot-set.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { Channel, tap, tapData } from '../message-tap.ts'
import { diskFull, partFromData, refuseEntries, requestChange, type SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import { isolate, key, refuseRecords, simCluster, spread, transact, withStranded } from './strong-cluster.ts'

const [a, b] = ['{key}a', '{key}b']
const partition = partitionOfKey(toBytes(key))
/** Rounds run, but no exchanges do. */
const options = { stabilityPauseMs: 100 }
const heldBy = (client: SimClient, nodes: readonly SimNode[]) => nodes.map((node) => client.held(node, a))

/** Reads `key` at these nodes, and asserts that they send each other nothing but reads. */
function assertOnlyReads(client: SimClient, nodes: readonly SimNode[]): void {
  const types = new Set<string>()
  tapData(client.sim, ({ type, entry }) => entry === undefined || types.add(type).size > 0)
  for (const at of nodes) assert.deepEqual(client.values(at, key), ['first'])
  assert.deepEqual([...types], ['read'])
  assert.deepEqual(
    nodes.map(({ settledReads }) => settledReads['proof']),
    [1, 1],
  )
}

test('Chosen records: a read writes nothing after all nodes have restarted, or after the leader has died (slow)', () => {
  for (const isRestart of [true, false]) {
    const { sim, client, leader, second, third } = simCluster(`chosen ${isRestart}`, options)
    for (const node of isRestart ? sim.nodes : [leader]) node.kill()
    for (const node of isRestart ? sim.nodes : []) node.start()
    sim.pass(5000)
    client.put(second, b, 'begins a term')
    sim.pass(2000)
    assertOnlyReads(client, [second, third])
  }
})

test('Chosen records: the proof of one replica is enough, whichever node gets the read', () => {
  const { sim, client, leader, second, third } = simCluster('one proof', options)
  for (const node of [leader, third]) node.kill()
  third.start()
  sim.pass(10_000)
  client.put(second, b, 'begins a term')
  sim.pass(2000)
  assertOnlyReads(client, [second, third])
})

test('Chosen records: a read of an empty partition does not hurry the rounds, which skip it', (t) => {
  const { client, second } = simCluster('empty', options)
  const proofOf = t.mock.method(ChosenRecords.prototype, 'proofOf')
  assert.deepEqual([client.values(second, 'absent'), proofOf.mock.callCount()], [[], 0])
  assert.deepEqual([client.values(second, key), proofOf.mock.callCount()], [['first'], 1])
})

test('Chosen records: a read that a shard serves carries the proof, too', () => {
  const { sim, client, leader, second, third } = simCluster('by the shard', options)
  leader.kill()
  sim.pass(5000)
  client.put(second, b, 'begins a term')
  sim.pass(2000)
  for (const { node } of [second, third]) node.localShards.readerOf(partition).readRecord = () => ReadResult.contended
  assertOnlyReads(client, [second, third])
  assert.deepEqual(
    [second, third].map(({ shard }) => shard.counts.shardThreadReads),
    [2, 2],
  )
})

/** Adds the dots of a node to those of others, as an exchange does after they have merged its records. */
function shareDots(sim: ClusterSim, from: SimNode, ...nodes: SimNode[]): void {
  from.act(({ localShards }) =>
    localShards.compare(CompareVerb.summary, partition, noBytes, 1000, (_error, summary) => {
      const payload = Uint8Array.of(0, 0, 0, 0, ...decodeSummary(summary!).dotSet)
      for (const node of nodes)
        node.act(({ localShards }) =>
          localShards.compare(CompareVerb.joinDotSet, partition, payload, 1000, assert.ifError),
        )
    }),
  )
  sim.pass(50)
}

/** Lets another replica lead, while the first leader is isolated. Returns the new leader and its follower. */
function replaceLeader({ sim, client, leader, second, third }: ReturnType<typeof simCluster>): [SimNode, SimNode] {
  isolate(sim, leader)
  client.put(second, b, 'begins a term')
  const next = sim.replicasOf(key)[positionOf(second.node.promisedTerms.of(partition))]!
  return next === second ? [second, third] : [third, second]
}

/**
 * Makes a cluster in which two replicas have 'stranded', and `next` has a rival with a later
 * ballot. All have the dot of 'stranded'. Calls `change`, and asserts that no read then returns the
 * record that loses.
 */
function assertRivalIsSettled(seed: string, change: (next: SimNode, client: SimClient) => void): void {
  const cluster = withStranded(seed, undefined, options)
  const { sim, client, leader, accept } = cluster
  const [next, other] = replaceLeader(cluster)
  accept()
  const refusals = [leader, other].map((node) =>
    refuseEntries(node, ({ kind, body }) =>
      kind === FrameKind.replicate && keyText(body).includes('rival') ? diskFull : undefined,
    ),
  )
  assert.equal(client.attempt(next, a, 'rival').error?.outcome, 'unknown')
  sim.network.mend()
  sim.passUntilNoticed()
  spread(client, a, leader, next, other)
  shareDots(sim, leader, next, other)
  change(next, client)
  sim.pass(5000)
  assert.deepEqual(heldBy(client, [leader, next, other]), ['stranded', 'rival', 'stranded'])
  isolate(sim, next)
  const first = client.values(other, a)
  for (const end of refusals) end()
  sim.network.mend()
  sim.passUntilNoticed()
  isolate(sim, leader)
  assert.deepEqual([first, client.values(other, a)], [['stranded'], ['stranded']])
}

test('Chosen records: a record that a majority has is not chosen while one replica has a rival (slow)', () =>
  assertRivalIsSettled('rival', () => {}))

test('Chosen records: a rival counts even if no replica can attest its dot (slow)', () =>
  assertRivalIsSettled('gap', (next, { sim }) => {
    // As after a restart with a new actor, if the dot set did not fit into the log.
    const { partitions } = next.shard.store
    partitions.wantsActor = true
    sim.pass(500)
    partitions.dotSets.replaceDotSet(partition, new DotSet())
    for (const node of sim.nodes.filter((node) => node !== next)) shareDots(sim, node, next)
  }))

test('Chosen records: a record that all replicas have is not chosen while an intent will replace it (slow)', () => {
  const cluster = withStranded('open intent', undefined, { ...options, exchangePauseMs: 100 })
  const { sim, client, leader, accept } = cluster
  const [next] = replaceLeader(cluster)
  // The new leader finds the key absent. Its transaction gets no further than the intent.
  let isInstalling = false
  refuseEntries(next, ({ kind, stepKind }) => {
    isInstalling ||= kind === FrameKind.step && stepKind === StepKind.installIntent
    return isInstalling ? 'silent' : undefined
  })
  const puts = [a, b].map((name) => ({ op: 'put', key: toBytes(name), value: toBytes('new') }) as const)
  transact(client, next, ...puts)
  assert.ok(sim.passUntil(() => isInstalling, 1000))
  accept()
  next.kill()
  next.start()
  sim.network.mend()
  client.settle()
  sim.pass(2000)
  assert.deepEqual(heldBy(client, sim.nodes), ['stranded', 'stranded', 'stranded'])
  assert.deepEqual(client.values(leader, a), ['new'])
})

test('Chosen records: a former replica that is away may have a rival (slow)', () => {
  const cluster = withStranded('moved', undefined, { ...options, nodes: 4, exchangePauseMs: 100 })
  const { sim, client, leader, accept } = cluster
  const [next, other] = replaceLeader(cluster)
  const added = sim.nodes.find((node) => !sim.replicasOf(key).includes(node))!
  accept()
  const end = refuseRecords(a, other)
  assert.equal(client.attempt(next, a, 'rival').error?.outcome, 'unknown')
  next.kill()
  end()
  sim.network.mend()
  sim.passUntilNoticed()
  const beginMove = (...nodes: SimNode[]): void => {
    const moved = (state: PartitionState, each: number): PartitionState =>
      each === partition ? { ...state, new: nodes.map(({ nodeId }) => nodeId) } : state
    requestChange(leader, (before) => nextOf(before, { partitions: before.partitions.map(moved) }))
    assert.ok(sim.passUntil(() => sim.assignmentOf(key).stage !== 'stable', 60_000))
  }
  const passMove = (): void => {
    assert.ok(sim.passUntil(() => sim.isAtRest, 120_000))
    sim.pass(10_000)
  }
  beginMove(added, leader, other)
  passMove()
  assert.deepEqual(heldBy(client, [added, leader, other]), ['stranded', 'stranded', 'stranded'])
  assert.deepEqual(client.values(added, a), ['stranded'])
  // The node is a replica again before it has handed over its data, so it keeps the rival.
  const rejoin = partFromData(client, next)
  next.start()
  sim.pass(3000)
  beginMove(next, leader, other)
  sim.pass(1000)
  rejoin()
  passMove()
  assert.deepEqual(client.values(next, a), ['stranded'])
})

/** Returns a cluster in which the partition stays on its way from `second` and `third` to two other nodes. */
function duringMove(seed: string) {
  const cluster = simCluster(seed, { ...options, nodes: 5 })
  const { sim, leader } = cluster
  const added = sim.nodes.filter((node) => !sim.replicasOf(key).includes(node))
  const moved = (state: PartitionState, each: number): PartitionState =>
    each === partition ? { ...state, new: [leader, ...added].map(({ nodeId }) => nodeId) } : state
  sim.pass(2000)
  // Without transfers and exchanges, the move cannot go on.
  const resume = tapData(sim, ({ message }) => message === undefined)
  requestChange(leader, (before) => nextOf(before, { partitions: before.partitions.map(moved) }))
  assert.ok(sim.passUntil(() => sim.assignmentOf(key).stage === 'streaming', 60_000))
  sim.pass(1000)
  return { ...cluster, added, resume }
}

test('Chosen records: a read during a move needs no leader (slow)', () => {
  const { sim, client } = duringMove('read in a move')
  for (const node of sim.nodes) {
    assert.deepEqual(client.values(node, key), ['first'])
    assert.deepEqual([node.settledReads['proof'], node.settledReads['leader']], [1, 0])
  }
})

test('Chosen records: during a move, a record that only the old replicas have is left to the leader (slow)', () => {
  const { client, leader, second, added } = duringMove('old majority')
  client.put(leader, b, 'begins a term')
  const accept = refuseRecords(a, ...added)
  assert.equal(client.attempt(leader, a, 'on the old majority').error?.outcome, 'unknown')
  accept()
  assert.deepEqual(client.values(second, a), ['on the old majority'])
  assert.ok(heldBy(client, added).includes('on the old majority'))
})

test('Chosen records: old replicas that have missed the end of a move serve no stale read (nightly)', () => {
  const { sim, client, leader, second, third, resume } = duringMove('left behind')
  const stageAt = ({ node }: SimNode) => node.topologyLog.topology!.partitions[partition]!.stage
  resume()
  // `third` stays at its stage, and `second` at the next one.
  isolate(sim, third)
  tap(sim, ({ to, channel }) => {
    const isBehind = to === third.name || (to === second.name && stageAt(second) !== 'streaming')
    return !isBehind || channel !== Channel.topologyLog
  })
  assert.ok(sim.passUntil(() => stageAt(leader) === 'cleanUp', 60_000))
  client.put(leader, key, 'later')
  sim.network.mend()
  isolate(sim, leader)
  sim.pass(5000)
  assert.deepEqual([second, third].map(stageAt), ['writeBothReadNew', 'streaming'])
  assert.throws(() => client.values(third, key), /do not agree yet/)
})
