/**
 * A coordinator that is a stage behind must not use the old replicas alone, once the move counts on
 * the new ones. In most cases a partition moves from A, B and C to A, B and D. X holds no replica.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TopologyChange } from '../../../../src/cluster/topology/proposals.ts'
import { nextOf, type Stage } from '../../../../src/cluster/topology/topology.ts'
import { topologyLogCodec } from '../../../../src/cluster/topology/topology-log-messages.ts'
import { changeReplicationFactor } from '../../../../src/cluster/topology/transitions.ts'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { toBytes } from '../../../support/bytes.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { Channel, tap, tapData } from '../message-tap.ts'
import { partFromData, requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

function beforeMove(seed: string) {
  const sim = new ClusterSim({ seed, nodes: 5, operations: 0, faults: [], exchangePauseMs: 1e9 })
  const client = new SimClient(sim).start()
  // A drives the moves, so it is never behind.
  const a = sim.nodes.find(({ nodeId }) => nodeId === sim.topology.voters[0])!
  const key = Array.from({ length: 100 }, (_, index) => `key${index}`).find((each) => sim.replicasOf(each)[0] === a)!
  const partition = partitionOfKey(toBytes(key))
  const [, b, c] = sim.replicasOf(key) as [SimNode, SimNode, SimNode]
  const [d, x] = sim.nodes.filter((node) => ![a, b, c].includes(node)) as [SimNode, SimNode]
  client.put(a, key, 'early', { w: 'all' })
  const stageAt = ({ node }: SimNode) => node.topology!.partitions[partition]!.stage
  /** These nodes learn of no stage after the given one. They still vote. */
  const held = new Map<string, Stage>()
  tap(sim, ({ to, channel, body }) => {
    if (channel !== Channel.topologyLog || held.get(to) !== stageAt(sim.nodes.find(({ name }) => name === to)!))
      return true
    return !['delta', 'whole'].includes(topologyLogCodec.decode(body)!.type)
  })
  const moveUntil = (stage: Stage) =>
    assert.ok(
      sim.passUntil(() => stageAt(a) === stage, 30_000),
      sim.explain(),
    )
  const added = [a, b, d].map(({ nodeId }) => nodeId)
  requestChange(a, (before) =>
    nextOf(before, { partitions: before.partitions.with(partition, { ...before.partitions[partition]!, new: added }) }),
  )
  return { sim, client, key, a, b, c, d, x, held, stageAt, moveUntil }
}

test('Fences: a read at streaming does not miss a write at cleanUp (slow)', () => {
  const { sim, client, key, a, b, c, x, held, stageAt, moveUntil } = beforeMove('late reader')
  held.set(x.name, 'streaming').set(b.name, 'writeBothReadNew').set(c.name, 'writeBothReadNew')
  moveUntil('cleanUp')
  const mend = partFromData(client, b)
  const added = `{${key}}added`
  for (const each of [key, added]) client.put(a, each, 'later', { w: 'quorum' })
  mend()
  tapData(sim, ({ from, to }) => from === x.name || to === x.name)
  const reachA = tapData(sim, ({ to }) => to !== a.name)
  assert.deepEqual([x, b, c].map(stageAt), ['streaming', 'writeBothReadNew', 'writeBothReadNew'])
  assert.deepEqual(
    [b, c].map((node) => client.held(node, key)),
    ['early', 'early'],
  )
  let read: string | undefined
  x.act(({ router }) =>
    router.get(sim.bucket, toBytes(key), { r: 'quorum', timeoutMs: 5000 }, (error, response) => {
      read = error?.message ?? response!.values.map(({ value }) => Buffer.from(value)).join()
    }),
  )
  // A read also asks the new replicas, so only the list depends on the fence alone.
  let listed: string | undefined
  const options = { r: 'quorum', timeoutMs: 5000, limit: 10, values: false } as const
  x.act(({ router }) =>
    router.list(sim.bucket, { ...options, prefix: toBytes(added) }, (error, page) => {
      listed = error?.message ?? page!.keys.map((each) => Buffer.from(each.key)).join()
    }),
  )
  sim.pass(300)
  held.clear()
  reachA()
  sim.passUntil(() => read !== undefined && listed !== undefined, 5000)
  assert.deepEqual([read, listed], ['later', added])
})

test('Fences: a write from before the move does not miss a new replica that has its copy (slow)', () => {
  const { sim, client, key, a, b, c, d, x, held, stageAt, moveUntil } = beforeMove('late writer')
  held.set(x.name, 'stable').set(b.name, 'writeBothReadOld').set(c.name, 'writeBothReadOld')
  moveUntil('streaming')
  assert.ok(sim.passUntil(() => stageAt(d) === 'streaming' && d.node.repair.replicaManager.progress.isDone, 10_000))
  assert.deepEqual([x, b, c].map(stageAt), ['stable', 'writeBothReadOld', 'writeBothReadOld'])
  // A misses the write, and no exchange brings it.
  const mend = tapData(sim, ({ to, message }) => to !== a.name && message === undefined)
  const write = client.begin(x, key, 'later', { w: 'quorum' })
  sim.pass(300)
  held.clear()
  assert.ok(
    sim.passUntil(() => write.response !== undefined, 5000),
    write.error?.message,
  )
  moveUntil('cleanUp')
  mend()
  partFromData(client, b, c, x)
  assert.deepEqual(client.values(a, key), ['later'])
})

test('Moves: a write that a read has returned is on a majority of the new replicas (slow)', () => {
  for (const isBSilent of [false, true]) {
    const { sim, client, key, a, b, c, d, stageAt, moveUntil } = beforeMove('partial write')
    // Without exchanges the move stays in its stage, and only the read can bring the write to B or D.
    tapData(sim, ({ message, entry }) => message === undefined && entry?.has(RequestFlag.handoff) !== true)
    moveUntil('streaming')
    sim.pass(200)
    const mend = partFromData(client, b, d)
    client.put(a, key, 'partial', { w: 'one' })
    sim.pass(50)
    mend()
    const heldBy = (...nodes: SimNode[]) => nodes.filter((node) => client.held(node, key) === 'partial').length
    assert.deepEqual([heldBy(a, c), heldBy(b, d)], [2, 0])
    if (isBSilent) partFromData(client, b)
    assert.deepEqual(client.values(c, key), ['partial'])
    assert.deepEqual([stageAt(c), heldBy(b, d)], ['streaming', 1])
  }
})

const singleReplicaChanges: Record<string, TopologyChange> = {
  moves: (before) => {
    const [from, to] = before.members.map(({ nodeId }) => nodeId) as [string, string]
    const at = before.partitions.findIndex(({ old }) => old[0] === from)
    return nextOf(before, { partitions: before.partitions.with(at, { ...before.partitions[at]!, new: [to] }) })
  },
  'grows to three': (before) => changeReplicationFactor(before, 3),
}

for (const [name, change] of Object.entries(singleReplicaChanges)) {
  test(`Moves: a write that a read has returned is on the new replicas while a single one ${name} (slow)`, () => {
    const options = { nodes: 3, replicationFactor: 1, operations: 0, faults: [], exchangePauseMs: 1e9 }
    const sim = new ClusterSim({ seed: 'single replica', ...options })
    const client = new SimClient(sim).start()
    const [a, ...others] = sim.nodes as [SimNode, ...SimNode[]]
    // The move stays in its stage, and only a read can bring the write to the new replicas.
    tapData(sim, ({ message, entry }) => message === undefined && entry?.has(RequestFlag.handoff) !== true)
    requestChange(a, change)
    const findMoving = (): number =>
      a.node.topology!.partitions.findIndex(({ old, stage }) => stage === 'streaming' && old[0] === a.nodeId)
    assert.ok(sim.passUntil(() => findMoving() >= 0, 30_000))
    const moving = findMoving()
    const keys = Array.from({ length: 10_000 }, (_, index) => `key${index}`)
    const key = keys.find((each) => partitionOfKey(toBytes(each)) === moving)!
    assert.deepEqual(client.values(a, key), [])

    const mend = partFromData(client, ...others)
    assert.equal(client.attempt(a, key, 'partial', { timeoutMs: 200 }).error?.code, 'QUORUM_NOT_MET')
    assert.deepEqual(client.values(a, key, 'one'), ['partial'], 'The level `one` needs no other node')
    sim.pass(1000)
    mend()
    const isOnNewReplica = (): boolean => others.some((node) => client.held(node, key) === 'partial')
    assert.equal(isOnNewReplica(), false)
    assert.deepEqual(client.values(a, key), ['partial'])
    assert.equal(isOnNewReplica(), true)
    sim.dispose()
  })
}
