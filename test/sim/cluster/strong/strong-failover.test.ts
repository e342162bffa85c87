/** The rules that keep a strong bucket linearizable when its leader or its replicas change. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { positionOf } from '../../../../src/buckets/strong/term.ts'
import { nextOf, type PartitionState } from '../../../../src/cluster/topology/topology.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { encodeCommandSequence } from '../../../../src/model/redis/command-sequence.ts'
import { dataCommands } from '../../../../src/model/redis/data-commands.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { partFromData, requestChange, type SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import { isolate, key, refuseRecords, simCluster, transact, withStranded } from './strong-cluster.ts'

const [a, b] = ['{key}a', '{key}b']

/** Reads a key in a transaction, which only a leader serves. Returns undefined if that fails. */
function readFromLeader(client: SimClient, at: SimNode, name: string): string | undefined {
  const attempt = transact(client, at, { op: 'get', key: toBytes(name) })
  assert.ok(client.sim.passUntil(() => 'read' in attempt, 5000))
  return attempt.read?.[0]
}

/**
 * Checks which replica took over. A node asks itself last, so a request at the third replica makes
 * the second one the leader.
 */
function assertLeads(sim: ClusterSim, expected: SimNode): void {
  const term = expected.node.promisedTerms.of(partitionOfKey(toBytes(key)))
  assert.equal(sim.replicasOf(key)[positionOf(term)]!.name, expected.name)
}

function restart(sim: ClusterSim, node: SimNode): void {
  node.kill()
  node.start()
  sim.passUntilNoticed()
  sim.pass(500)
}

/** Drops the records that hints and exchanges send, so that only a leader can spread a record. */
function stopRepair(sim: ClusterSim): void {
  tapData(sim, ({ entry }) => entry?.kind !== FrameKind.replicate || entry.hasTerm)
}

test('Strong failover: a new leader finds an acknowledged write that its own replica missed', () => {
  const { sim, client, leader, second, third } = simCluster('missed write')
  sim.network.cut(leader.name, second.name)
  client.put(leader, key, 'second')
  leader.kill()
  assert.equal(client.held(second, key), 'first')
  assert.equal(readFromLeader(client, third, key), 'second')
  assertLeads(sim, second)
})

test('Strong failover: a leader that does not know of its successor returns no old value', () => {
  const { sim, client, leader, second } = simCluster('deposed')
  stopRepair(sim)
  isolate(sim, leader)
  client.put(second, key, 'second')
  sim.pass(10)
  sim.network.mend()
  assert.equal(client.held(leader, key), 'first')
  assert.equal(readFromLeader(client, leader, key), 'second')
})

test('Strong failover: a replica still refuses the former leader after a restart', () => {
  const { sim, client, leader, second, third } = simCluster('kept promise')
  stopRepair(sim)
  // The former leader can learn of the new term only from the third replica.
  tapData(sim, ({ type, to }) => type !== 'replicate' || to === third.name)
  isolate(sim, leader)
  client.put(third, key, 'second')
  assertLeads(sim, second)
  sim.network.mend()
  const mend = partFromData(client, leader)
  restart(sim, third)
  mend()
  assert.equal(client.held(leader, key), 'first')
  assert.equal(readFromLeader(client, leader, key), 'second')
})

test('Strong failover: a restarted leader returns its unfinished write only once a majority has it', () => {
  const { sim, client, leader, second, accept } = withStranded('new term', 'old')
  stopRepair(sim)
  restart(sim, leader)
  accept()
  assert.equal(readFromLeader(client, leader, a), 'stranded')
  leader.kill()
  assert.deepEqual(client.values(second, a), ['stranded'])
})

test('Strong failover: a replica with a restored disk does not count for a majority (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('restored')
  third.takeSnapshot()
  sim.network.cut(leader.name, second.name)
  client.put(leader, key, 'second')
  leader.kill()
  sim.network.mend()
  third.restoreSnapshot()
  third.start()
  sim.pass(3000)
  assert.equal(client.held(second, key), 'first')
  assert.equal(readFromLeader(client, second, key), undefined)
  leader.start()
  sim.passUntilNoticed()
  assert.deepEqual(client.values(second, key), ['second'])
})

test('Strong failover: a new leader completes a transaction of which only one key was written', () => {
  const { sim, client, leader, second, third } = simCluster('half a transaction')
  for (const name of [a, b]) client.put(leader, name, 'old')
  sim.pass(10)
  const release = tapData(sim, ({ type, entry }) => type !== 'replicate' || textOf(entry!.key) !== b)
  transact(client, leader, ...[a, b].map((name) => ({ op: 'put', key: toBytes(name), value: toBytes('new') }) as const))
  sim.pass(50)
  leader.kill()
  release()
  for (const node of [second, third]) assert.deepEqual([client.held(node, a), client.held(node, b)], ['new', 'old'])
  assert.deepEqual([client.values(second, a), client.values(second, b)], [['new'], ['new']])
})

test('Strong failover: a Redis INCR counts once if its node repeats it at a new leader', () => {
  const { sim, client, leader, third } = simCluster('repeated command')
  const calls = [{ command: dataCommands.get('incr')!, args: ['incr', a] }]
  const value = encodeCommandSequence({ version: 2, seed: 0, valueBytesMax: 99, mayStop: false, isHeavy: false, calls })
  const request = { key: toBytes(a), checks: [], value, neverGrows: false, options: {} }
  tapData(sim, ({ type, from }) => type !== 'applyResult' || from !== leader.name)
  let outcome = 'pending'
  third.act(({ router }) =>
    router.runCommandSequence(sim.bucket, request, (error) => {
      outcome = error?.code ?? 'applied'
    }),
  )
  sim.pass(50)
  assert.deepEqual([outcome, client.held(third, a)], ['pending', '1'])
  leader.kill()
  sim.passUntil(() => outcome !== 'pending', 5000)
  assert.deepEqual([outcome, client.values(third, a)], ['applied', ['1']])
})

test('Strong failover: a read of three different records returns a value that survives the leader', () => {
  const { sim, client, leader, second, third } = simCluster('three records')
  stopRepair(sim)
  const acceptAtThird = refuseRecords(key, third)
  client.put(leader, key, 'second')
  const acceptAtSecond = refuseRecords(key, second)
  assert.equal(client.attempt(leader, key, 'third').error?.outcome, 'unknown')
  acceptAtSecond()
  acceptAtThird()
  assert.deepEqual(
    [leader, second, third].map((node) => client.held(node, key)),
    ['third', 'second', 'first'],
  )
  assert.deepEqual(client.values(leader, key), ['third'])
  leader.kill()
  assert.deepEqual(client.values(second, key), ['third'])
})

test('Strong failover: during a move, a write also needs a majority of the new replicas (slow)', () => {
  const { sim, client, leader } = simCluster('both majorities', { nodes: 5 })
  const joining = sim.nodes.filter((node) => !sim.replicasOf(key).includes(node))
  const moved = (state: PartitionState, partition: number): PartitionState =>
    partition === partitionOfKey(toBytes(key))
      ? { ...state, new: [leader, ...joining].map(({ nodeId }) => nodeId) }
      : state
  // Without transfers and exchanges, the move stays in its first stage.
  tapData(sim, ({ message }) => message === undefined)
  requestChange(leader, (before) => nextOf(before, { partitions: before.partitions.map(moved) }))
  assert.ok(sim.passUntil(() => sim.assignmentOf(key).stage === 'writeBothReadOld', 60_000))
  sim.pass(100)
  client.put(leader, key, 'on both majorities')
  refuseRecords(key, ...joining)
  const { error } = client.attempt(leader, key, 'on the old majority')
  assert.deepEqual([error?.code, sim.assignmentOf(key).stage], ['QUORUM_NOT_MET', 'writeBothReadOld'])
})

test('Strong failover: a write that was lost with its leader succeeds within a second, even if the leader restarts at once', () => {
  const { sim, client, leader, second } = simCluster('quick restart')
  leader.kill()
  const beganMs = sim.events.nowMs
  const attempt = client.begin(second, key, 'second')
  sim.pass(100)
  // The new process responds to pings, so the leader never seems silent. Only the reset of the
  // connection tells the second node that its request is lost.
  second.act(({ peers }) => peers.lost(leader.name))
  leader.start()
  assert.ok(sim.passUntil(() => attempt.isDone, 5000))
  assert.equal(attempt.error, undefined)
  assert.ok(sim.events.nowMs - beganMs < 1000, `The write took ${sim.events.nowMs - beganMs} ms`)
  assert.deepEqual(client.values(second, key), ['second'])
})

test('Strong failover: a new leader does not wait for the paused one in each prepare (slow)', () => {
  const { sim, client, leader, second, third } = simCluster('prepares')
  leader.pause(10_000)
  assert.equal(readFromLeader(client, third, a), '')
  assertLeads(sim, second)
  // The new leader needs this time to find out by itself that the old one is slow.
  sim.pass(500)
  assert.ok(second.node.isAlive(leader.nodeId), 'the paused node still counts as up')
  const beganMs = sim.events.nowMs
  // Each new key needs a prepare. A hedge would come only with the next tick, after 100 ms.
  for (let index = 0; index < 5; index++) client.put(second, `{key}${index}`, 'new')
  assert.ok(sim.events.nowMs - beganMs < 100, `The puts took ${sim.events.nowMs - beganMs} ms`)
})
