/**
 * Tests single cases of a changing cluster, step by step. topology-sim.test.ts draws random ones.
 * "Under load" means sequential reads and writes at any node. Each read must show the last
 * acknowledged write.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { abortMoves, movesLeft, stageOfMoves } from '../../../../src/cluster/topology/moves.ts'
import { isSettled, type PartitionState, type Stage } from '../../../../src/cluster/topology/topology.ts'
import {
  changeMembers,
  changeReplicationFactor,
  forceRemove,
  type MemberChange,
} from '../../../../src/cluster/topology/transitions.ts'
import { putBucket } from '../../../cluster/topology/bucket-changes.ts'
import { ClusterSim, type ClusterSimOptions, idOf } from '../cluster-sim.ts'
import { Channel, EpochWatch, tap, tapData } from '../message-tap.ts'
import { requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const movesMs = 600_000

function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  const sim = new ClusterSim({ seed, nodes: 4, operations: 0, faults: [], ...options })
  return new SimClient(sim).start()
}

function keysOf(count: number): string[] {
  return Array.from({ length: count }, (_, index) => `{case${index}}key`)
}

/** Requests a change of members, and waits until it is decided. */
function change({ sim }: SimClient, at: SimNode, ...changes: readonly MemberChange[]): void {
  const requested = requestChange(at, (topology) => changeMembers(topology, changes))
  assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  assert.equal(requested.outcome?.type, 'decided')
}

/** Joins a node with a low weight, so that little data moves. */
const join = (name: string, weight = 0.2): MemberChange => ({ type: 'join', nodeId: idOf(name), address: name, weight })
const replace = (leaver: string, joiner: string): MemberChange => ({
  type: 'replace',
  leaver: idOf(leaver),
  joiner: { nodeId: idOf(joiner), address: joiner },
})

function rest({ sim }: SimClient): void {
  assert.ok(
    sim.passUntil(() => sim.isAtRest, movesMs),
    sim.explain(),
  )
}

function until({ sim }: SimClient, stage: Stage): void {
  assert.ok(
    sim.passUntil(() => stageOfMoves(sim.topology) === stage, movesMs),
    sim.explain(),
  )
}

/** Runs sequential reads and writes, and checks that each read shows the last acknowledged write. */
class Load {
  readonly #client: SimClient
  readonly #acked = new Map<string, string>()
  readonly #keys: readonly string[]
  #count = 0

  constructor(client: SimClient, keys: readonly string[]) {
    this.#client = client
    this.#keys = keys
    for (const key of keys) this.write(client.sim.nodes[0]!, key)
  }

  write(at: SimNode, key: string): void {
    const value = `${this.#count++}`
    const said = this.#client.get(at, key)
    this.#client.put(at, key, value, { context: said.context })
    this.#acked.set(key, value)
  }

  check(at: SimNode, key: string): void {
    assert.deepEqual(this.#client.values(at, key), [this.#acked.get(key)], `${key} at ${at.name}`)
  }

  checkAll(at: SimNode): void {
    for (const key of this.#keys) this.check(at, key)
  }

  /** Runs operations until `isDone`, with a pause after each. */
  until(isDone: () => boolean, betweenMs: number): void {
    const { sim } = this.#client
    for (let step = 0; !isDone(); step++) {
      assert.ok(step < 5000, sim.explain())
      const at = sim.random.pick(sim.nodes.filter((node) => node.isUp && node.node.topology !== undefined))
      const key = sim.random.pick(this.#keys)
      if (sim.random.chance(1, 3)) this.write(at, key)
      else this.check(at, key)
      sim.pass(betweenMs)
    }
    assert.ok(this.#count > this.#keys.length)
  }
}

test('Topology cases: a move to a dead node aborts after a minute, and completes when it returns (slow)', () => {
  const client = simCluster('abort', { nodes: 4, members: 3 })
  const { sim } = client
  const load = new Load(client, keysOf(24))
  const joiner = sim.nodes[3]!
  change(client, sim.nodes[0]!, join('n3'))
  until(client, 'streaming')
  // Abort the move from another node. It restarts by itself.
  const { wave } = sim.topology
  const requested = requestChange(sim.nodes[1]!, (topology) => abortMoves(topology, wave))
  assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  assert.equal(requested.outcome?.type, 'decided')
  until(client, 'streaming')
  assert.notEqual(sim.topology.wave, wave)
  joiner.kill()
  const diedMs = sim.events.nowMs
  load.until(() => stageOfMoves(sim.topology) === 'stable' || sim.events.nowMs > diedMs + 120_000, 400)
  const tookMs = sim.events.nowMs - diedMs
  assert.ok(tookMs > 60_000 && tookMs < 100_000, `${tookMs} ms`)
  assert.ok(sim.topology.members.some(({ nodeId, state }) => nodeId === joiner.nodeId && state === 'joining'))
  load.until(() => sim.events.nowMs > diedMs + 130_000, 1000)
  assert.equal(stageOfMoves(sim.topology), 'stable', 'The move does not restart while its target is down')
  joiner.start()
  rest(client)
  assert.deepEqual(sim.memberNames, ['n0', 'n1', 'n2', 'n3'])
  load.checkAll(joiner)
})

test('Topology cases: a dead node delays only moves of data it alone holds, and no key is lost (slow)', () => {
  const client = simCluster('alone', { replicationFactor: 1, nodes: 5, members: 4 })
  const { sim } = client
  const keys = keysOf(40)
  for (const key of keys) client.put(sim.nodes[0]!, key, key)
  const dead = sim.nodes[2]!
  dead.kill()
  sim.passUntilNoticed()
  const left = requestChange(sim.nodes[0]!, (topology) =>
    changeMembers(topology, [{ type: 'leave', nodeId: dead.nodeId, isDown: true }]),
  )
  assert.ok(sim.passUntil(() => left.outcome !== undefined, 30_000))
  assert.equal(left.outcome?.type, 'refused', 'Removing the node would lose keys')
  change(client, sim.nodes[0]!, join('n4'))
  const needsIt = ({ old, new: added }: PartitionState): boolean =>
    old[0] !== added[0] && [old[0], added[0]].includes(dead.nodeId)
  const isBlocked = (): boolean => sim.topology.partitions.every((each) => isSettled(each) || needsIt(each))
  assert.ok(sim.passUntil(isBlocked, 60_000), sim.explain())
  assert.ok(movesLeft(sim.topology) > 0)
  dead.start()
  rest(client)
  for (const key of keys) assert.deepEqual(client.values(sim.nodes[4]!, key), [key])
})

test('Topology cases: a forced removal during a move loses no quorum writes (slow)', () => {
  const client = simCluster('force', { nodes: 5, members: 4 })
  const { sim } = client
  const load = new Load(client, keysOf(24))
  change(client, sim.nodes[0]!, join('n4'))
  until(client, 'streaming')
  const dead = sim.nodes[2]!
  dead.loseDisk()
  sim.passUntilNoticed()
  const requested = requestChange(sim.nodes[1]!, (topology) => forceRemove(topology, dead.nodeId))
  assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  assert.equal(requested.outcome?.type, 'decided')
  assert.equal(stageOfMoves(sim.topology), 'stable', 'Moves under way are cancelled first')
  assert.ok(sim.topology.partitions.every((partition) => !partition.old.includes(dead.nodeId)))
  // Nodes that have not received the new topology refuse requests, and are refused.
  sim.pass(50)
  load.until(() => sim.isAtRest, 500)
  assert.deepEqual(sim.memberNames, ['n0', 'n1', 'n3', 'n4'])
  assert.ok(sim.topology.partitions.every((partition) => partition.old.length === 3))
  load.checkAll(sim.nodes[4]!)
})

test('Topology cases: a node removed while it was down catches up and hands over its own writes (slow)', () => {
  const client = simCluster('away', { nodes: 4, exchangePauseMs: 1e9 })
  const { sim } = client
  const away = sim.nodes[3]!
  const keys = keysOf(40).filter((key) => sim.replicasOf(key).includes(away))
  client.writeAlone(away, keys)
  for (const key of keys) assert.deepEqual(client.values(sim.nodes[1]!, key), ['early'])
  change(client, sim.nodes[0]!, { type: 'leave', nodeId: away.nodeId, isDown: true })
  rest(client)
  for (let count = 0; count < 100; count++) {
    const requested = requestChange(sim.nodes[count % 3]!, (topology) => putBucket(topology, `bucket${count}`, {}))
    assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  }
  assert.deepEqual(sim.memberNames, ['n0', 'n1', 'n2'])
  away.start()
  assert.ok(
    sim.passUntil(() => away.node.topology?.epoch === sim.topology.epoch, 5000),
    'The returning node learns the new epochs',
  )
  // Give it time to find its leftover data.
  sim.pass(1000)
  assert.ok(
    sim.passUntil(() => away.node.repair.replicaManager.leftOver.length === 0, movesMs),
    sim.explain(),
  )
  for (const key of keys) assert.deepEqual(client.values(sim.nodes[1]!, key), ['its own'])
})

test('Topology cases: writes from a coordinator that is one stage behind survive the move (slow)', () => {
  const client = simCluster('one behind', { nodes: 5, members: 3, exchangePauseMs: 1e9 })
  const { sim } = client
  const behind = sim.nodes[4]!
  const keys = keysOf(200)
  for (const key of keys) client.put(behind, key, 'early', { w: 'all' })
  const end = tap(sim, ({ channel, to }) => channel !== Channel.topologyLog || to !== behind.name)
  change(client, sim.nodes[0]!, replace('n2', 'n3'))
  until(client, 'writeBothReadOld')
  // Let all other nodes reach this stage.
  sim.pass(20)
  const moving = keys.filter((key) => sim.assignmentOf(key).stage === 'writeBothReadOld')
  assert.ok(moving.length > 5)
  assert.equal(behind.node.topology!.epoch, 1)
  // The replicas refuse its requests until it has fetched the stage.
  end()
  for (const key of moving) {
    const { context, values } = client.get(behind, key)
    assert.equal(Buffer.from(values[0]!.value).toString(), 'early')
    client.put(behind, key, 'late', { context })
  }
  until(client, 'cleanUp')
  for (const key of moving) {
    if (sim.assignmentOf(key).stage === 'cleanUp') assert.deepEqual(client.values(sim.nodes[0]!, key), ['late'])
  }
  assert.ok(sim.passUntil(() => behind.node.topology!.epoch === sim.topology.epoch, 5000))
  for (const key of moving) assert.deepEqual(client.values(behind, key), ['late'])
})

test('Topology cases: reads show the last acknowledged write while a member is replaced (slow)', () => {
  const client = simCluster('replace', { nodes: 4, members: 3 })
  const { sim } = client
  const load = new Load(client, keysOf(60))
  const before = sim.topology.partitions.map(({ old }) => old)
  change(client, sim.nodes[0]!, replace('n1', 'n3'))
  load.until(() => sim.isAtRest, 150)
  assert.deepEqual(sim.memberNames, ['n0', 'n2', 'n3'])
  const [leaver, joiner] = [idOf('n1'), idOf('n3')]
  for (const [partition, { old }] of sim.topology.partitions.entries()) {
    const expected = before[partition]!.map((nodeId) => (nodeId === leaver ? joiner : nodeId))
    assert.deepEqual([...old].sort(), [...expected].sort(), 'The remaining nodes keep their partitions')
  }
  load.checkAll(sim.nodes[3]!)
  load.checkAll(sim.nodes[1]!)
})

test('Topology cases: reads show the last acknowledged write while a member gains weight (slow)', () => {
  const client = simCluster('weight', { nodes: 5 })
  const { sim } = client
  const load = new Load(client, keysOf(60))
  const heavy = sim.nodes[2]!
  const count = (): number => sim.topology.partitions.filter(({ old }) => old.includes(heavy.nodeId)).length
  const before = count()
  change(client, sim.nodes[0]!, { type: 'adjust', nodeId: heavy.nodeId, weight: 1.25 })
  load.until(() => sim.isAtRest, 150)
  assert.ok(count() > 1.1 * before, `${before}, then ${count()} partitions`)
  load.checkAll(heavy)
})

test('Topology cases: concurrent changes at different nodes apply once each, without data loss (slow)', () => {
  const client = simCluster('two at once', { nodes: 5, members: 4 })
  const { sim } = client
  const watch = new EpochWatch(sim)
  const load = new Load(client, keysOf(40))
  const requested = [
    requestChange(sim.nodes[0]!, (topology) => changeMembers(topology, [join('n4')])),
    requestChange(sim.nodes[1]!, (topology) =>
      changeMembers(topology, [{ type: 'adjust', nodeId: idOf('n3'), weight: 0.9 }]),
    ),
    // The same change as the first. One of the two is refused.
    requestChange(sim.nodes[2]!, (topology) => changeMembers(topology, [join('n4')])),
  ]
  assert.ok(sim.passUntil(() => requested.every(({ outcome }) => outcome !== undefined), 30_000))
  const types = requested.map(({ outcome }) => outcome!.type)
  assert.equal(types.filter((type) => type === 'decided').length, 2, `${types}`)
  assert.equal(types[1], 'decided')
  load.until(() => {
    assert.equal(watch.problem(), undefined)
    return sim.isAtRest
  }, 100)
  assert.deepEqual(sim.memberNames, ['n0', 'n1', 'n2', 'n3', 'n4'])
  assert.deepEqual(
    sim.topology.members.map(({ weight }) => weight),
    [1, 1, 1, 0.9, 0.2],
  )
  load.checkAll(sim.nodes[4]!)
})

for (const consistency of ['available', 'strong'] as const) {
  test(`Topology cases: a lower replication factor keeps ${consistency} writes that a replica missed (nightly)`, () => {
    const client = simCluster('lower', { nodes: 3, consistency, exchangePauseMs: 1e9 })
    const { sim } = client
    const [first, , behind] = sim.nodes as [SimNode, SimNode, SimNode]
    const keys = keysOf(120)
    const reconnect = tap(sim, ({ to }) => to !== behind.name)
    for (const key of keys) client.put(first, key, key)
    reconnect()
    // No hint reaches this replica either, so only the move can bring it the keys.
    const mend = tapData(sim, ({ to, type }) => to !== behind.name || type !== 'replicate')
    assert.ok(sim.passUntil(() => first.node.isAlive(behind.nodeId), 30_000))
    requestChange(first, (topology) => changeReplicationFactor(topology, 1))
    until(client, 'writeBothReadNew')
    const moved = keys.filter((key) => sim.replicasOf(key).length === 1 && sim.replicasOf(key)[0] === behind)
    assert.ok(moved.length > 0)
    sim.pass(200)
    for (const key of moved) assert.deepEqual(client.values(behind, key, 'one'), [key])
    mend()
    rest(client)
    for (const key of keys) assert.deepEqual(client.values(first, key), [key])
    sim.dispose()
  })
}

test('Topology cases: if the only new replica is removed by force, the old replicas serve again (slow)', () => {
  const client = simCluster('lower and lose', { nodes: 4, consistency: 'strong' })
  const { sim } = client
  const [first, lost] = sim.nodes as [SimNode, SimNode]
  // A partition without any replica would go to the first node, which has none of these keys.
  const keys = keysOf(400).filter((key) => !sim.replicasOf(key).includes(first))
  for (const key of keys) client.put(first, key, key)
  requestChange(first, (topology) => changeReplicationFactor(topology, 1))
  const isReadFromLost = (key: string): boolean => sim.replicasOf(key).every((node) => node === lost)
  assert.ok(
    sim.passUntil(() => stageOfMoves(sim.topology) === 'writeBothReadNew' && keys.some(isReadFromLost), movesMs),
  )
  lost.kill()
  const moved = keys.filter(isReadFromLost)
  const removal = requestChange(first, (topology) => forceRemove(topology, lost.nodeId))
  assert.ok(sim.passUntil(() => removal.outcome?.type === 'decided', 30_000))
  for (const key of moved) assert.deepEqual(client.values(first, key), [key])
  sim.dispose()
})
