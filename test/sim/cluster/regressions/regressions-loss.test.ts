/**
 * A replica that returns with less data than it had, from an empty disk or an old image. Other
 * nodes must not rely on its responses.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { changeMembers, type MemberChange, type NewMember } from '../../../../src/cluster/topology/transitions.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { DotSet } from '../../../../src/model/versions/dot-set.ts'
import { acceptorOf, ClusterSim, type ClusterSimOptions, idOf } from '../cluster-sim.ts'
import { partFromData, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Every 16th partition moves in the first wave. */
const firstToMove = 16
const key = Array.from({ length: 1000 }, (_, index) => `{tag${index}}key`).find(
  (name) => partitionOfKey(Buffer.from(name)) % firstToMove === 0,
)!
const partition = partitionOfKey(Buffer.from(key))

function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  return new SimClient(new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys: [key], ...options })).start()
}

/** Reads the key. Returns its values or the error code. */
function seen({ sim }: SimClient, at: SimNode, timeoutMs = 500): string {
  let response: string | undefined
  at.act(({ router }) =>
    router.get(sim.bucket, Buffer.from(key), { timeoutMs }, (error, found) => {
      response = error?.code ?? found!.values.map(({ value }) => Buffer.from(value).toString()).join(' ')
    }),
  )
  assert.ok(sim.passUntil(() => response !== undefined, 5000))
  return response!
}

test('Regression: restoring an old disk image does not bring back deleted values (slow)', () => {
  const client = simCluster('old copy')
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  client.put(first!, key, 'old', { w: 'all' })
  sim.pass(1000)
  third!.takeSnapshot()
  client.delete(first!, key, { w: 'all' })
  client.passHorizon()
  const isForgotten = (): boolean => [first!, second!].every((node) => client.held(node, key) === undefined)
  for (let count = 0; !isForgotten(); count++) {
    assert.ok(count < 100, 'The other replicas purge the tombstone')
    for (let each = 0; each < 50; each++) client.put(first!, `{filler}${each % 40}`, 'x'.repeat(2000))
  }
  third!.restoreSnapshot()
  third!.start()
  assert.ok(third!.node.localShards.isResyncing(partition), 'The shard refuses reads before the first tick of the node')
  for (let tries = 0; tries < 100; tries++) {
    for (const node of [first!, second!, third!]) {
      if (node.node.topology !== undefined) assert.notEqual(seen(client, node), 'old')
    }
    sim.pass(20)
  }
  sim.passUntilNoticed()
  assert.deepEqual(client.values(third!, key, 'all'), [])
  client.settle()
  for (const node of [first!, second!, third!]) assert.notEqual(client.held(node, key), 'old')
})

test('Regression: a node with an old disk image stays in resync across restarts (slow)', () => {
  const client = simCluster('old copy twice')
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  client.put(first!, key, 'old', { w: 'all' })
  sim.pass(1000)
  third!.takeSnapshot()
  client.put(first!, key, 'new', { w: 'all', context: client.get(first!, key).context })
  const mend = partFromData(client, third!)
  third!.restoreSnapshot()
  for (let start = 0; start < 3; start++) {
    third!.start()
    sim.passUntilNoticed()
    sim.pass(3000)
    assert.ok(third!.node.localShards.isResyncing(partition), `start ${start}`)
    third!.cutPower()
  }
  third!.start()
  mend()
  sim.passUntilNoticed()
  client.settle()
  for (const node of [first!, second!, third!]) assert.equal(client.held(node, key), 'new')
  assert.ok(sim.passUntil(() => !third!.node.localShards.isResyncing(partition), 60_000))
  sim.pass(5000)
  third!.kill()
  third!.start()
  assert.ok(!third!.node.localShards.isResyncing(partition), 'The resync ends after the exchange')
})

test('Regression: a read never returns nothing because a replica lost its disk (slow)', () => {
  const client = simCluster('lost disk')
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  const mend = partFromData(client, third!)
  client.put(first!, key, 'value')
  assert.equal(client.held(third!, key), undefined, 'The third replica lacks the write')
  first!.loseDisk()
  mend()
  const mendSecond = partFromData(client, second!)
  first!.start()
  sim.passUntilNoticed()
  // Of the two reachable replicas, one never had the value, and the other has lost it.
  for (let tries = 0; tries < 20; tries++) {
    for (const node of [first!, third!]) if (node.node.topology !== undefined) assert.notEqual(seen(client, node), '')
  }
  mendSecond()
  sim.pass(5000)
  for (const node of [first!, second!, third!]) assert.equal(seen(client, node), 'value')
})

test('Regression: after a lost disk, a move waits until a majority has the acknowledged writes (slow)', () => {
  const client = simCluster('lost disk and move', { nodes: 4, members: 3 })
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  const mendThird = partFromData(client, third!)
  client.put(first!, key, 'value')
  first!.loseDisk()
  mendThird()
  // The only node with the value goes down before the others can ask it.
  const mend = partFromData(client, second!)
  first!.start()
  sim.passUntilNoticed()
  sim.pass(5000)
  second!.kill()
  mend()
  sim.passUntilNoticed()
  const joiner = { nodeId: idOf('n3'), address: 'n3', acceptor: acceptorOf('n3') }
  third!.act((node) =>
    node.change(
      (before) => changeMembers(before, [{ type: 'replace', leaver: second!.nodeId, isDown: true, joiner }]),
      () => {},
    ),
  )
  for (let tries = 0; tries < 40; tries++) {
    sim.pass(1000)
    assert.notEqual(seen(client, third!), '', sim.explain())
  }
  assert.equal(sim.assignmentOf(key).stage, 'streaming')
  second!.start()
  assert.ok(
    sim.passUntil(() => sim.isAtRest && !sim.memberNames.includes(second!.name), 900_000),
    sim.explain(),
  )
  for (const node of sim.replicasOf(key)) assert.equal(seen(client, node), 'value')
})

test('Regression: replacing a dead node completes although the new nodes lose their disks (slow)', () => {
  const keys = Array.from({ length: 60 }, (_, index) => `{tag${index}}key`)
  const client = simCluster('all of them are lost', { nodes: 5, members: 3, keys })
  const { sim } = client
  const [lost, second, third] = sim.nodes
  const fresh = sim.nodes.slice(3)
  for (const each of keys) client.put(second!, each, each)
  lost!.kill()
  sim.passUntilNoticed()
  const joinerOf = ({ name }: SimNode): NewMember => ({ nodeId: idOf(name), address: name, acceptor: acceptorOf(name) })
  const changes: readonly MemberChange[] = [
    { type: 'replace', leaver: lost!.nodeId, isDown: true, joiner: joinerOf(fresh[0]!) },
    { type: 'join', ...joinerOf(fresh[1]!) },
  ]
  third!.act((node) =>
    node.change(
      (before) => changeMembers(before, changes),
      () => {},
    ),
  )
  // If both new nodes are among the new replicas, no majority of these keeps its data.
  const isHandedOver = (each: string): boolean => {
    const assignment = sim.assignmentOf(each)
    return assignment.stage === 'cleanUp' && fresh.every(({ nodeId }) => assignment.new.includes(nodeId))
  }
  assert.ok(
    sim.passUntil(() => keys.some(isHandedOver), 120_000),
    sim.explain(),
  )
  for (const node of fresh) node.loseDisk()
  for (const node of fresh) node.start()
  const isThrough = (): boolean => sim.isAtRest && !sim.memberNames.includes(lost!.name)
  assert.ok(sim.passUntil(isThrough, 600_000), sim.explain())
  for (const each of keys) assert.deepEqual(client.values(second!, each), [each])
})

/** Other keys of the same partition. */
const keysOf = (name: string, count: number): string[] => {
  const tag = key.slice(0, key.indexOf('}') + 1)
  return Array.from({ length: count }, (_, index) => `${tag}${name}${index}`)
}

test('Regression: a node that lost unsynced writes reuses no dot while it is cut off (slow)', () => {
  let losses = 0
  for (let seed = 0; seed < 4; seed++) {
    const client = simCluster(`unsynced ${seed}`, { durability: 'os' })
    const { sim } = client
    const [first, second] = sim.replicasOf(key)
    // The first write of a run is always synced.
    client.put(first!, key, 'first', { w: 'all' })
    const { context } = client.put(first!, key, 'synced', { w: 'all', durability: 'sync' })
    client.put(first!, key, 'unsynced', { w: 'all', context })
    const mend = partFromData(client, first!)
    first!.cutPower()
    first!.start()
    sim.passUntilNoticed()
    if (client.held(first!, key) === 'synced') losses++
    client.put(first!, key, 'later', { w: 'one', context })
    mend()
    assert.deepEqual(client.values(second!, key, 'all'), ['later', 'unsynced'])
    sim.dispose()
  }
  assert.ok(losses > 0, 'A power cut took the unsynced write')
})

test('Regression: a node restored in place does not reuse the dots of earlier writes (slow)', () => {
  const client = simCluster('set back')
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  client.put(third!, key, 'before', { w: 'all' })
  sim.pass(1000)
  third!.takeSnapshot()
  for (const name of keysOf('old', 30)) client.put(third!, name, name, { w: 'all' })
  client.settle()
  third!.restoreSnapshot(true)
  third!.start()
  sim.passUntilNoticed()
  assert.ok(
    sim.passUntil(() => third!.node.topology !== undefined, 2000),
    'The node serves',
  )
  assert.equal(seen(client, third!), 'before')
  for (const name of keysOf('new', 30)) client.put(third!, name, name)
  client.settle()
  for (const name of [...keysOf('old', 30), ...keysOf('new', 30)])
    for (const node of [first!, second!, third!]) assert.equal(client.held(node, name), name, node.name)
})

test('Regression: a restored node does not reuse dots while the node that knows them is down (slow)', () => {
  const client = simCluster('set back alone')
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  client.put(third!, key, 'before', { w: 'all' })
  sim.pass(1000)
  third!.takeSnapshot()
  first!.kill()
  sim.passUntilNoticed()
  for (const name of keysOf('old', 30)) client.put(third!, name, name)
  second!.kill()
  third!.restoreSnapshot(true)
  first!.start()
  third!.start()
  sim.passUntilNoticed()
  assert.ok(
    sim.passUntil(() => third!.node.topology !== undefined, 2000),
    'The node serves without the one that is down',
  )
  for (const name of keysOf('new', 30)) client.put(third!, name, name)
  second!.start()
  sim.passUntilNoticed()
  client.settle()
  for (const name of [...keysOf('old', 30), ...keysOf('new', 30)])
    for (const node of [first!, second!, third!]) assert.equal(client.held(node, name), name, node.name)
})

test('A node that restarts a thousand times keeps its actor: dot sets and contexts do not grow (nightly)', () => {
  const client = simCluster('many starts')
  const { sim } = client
  const [first, , third] = sim.replicasOf(key)
  client.put(third!, key, 'first', { w: 'all' })
  const { length } = client.get(third!, key).context!
  for (let start = 0; start < 1000; start++) {
    third!.kill()
    third!.start()
    assert.ok(
      sim.passUntil(() => third!.node.topology !== undefined, 2000),
      `The node serves after start ${start}`,
    )
    if (start % 10 === 0) client.put(third!, key, `${start}`, { context: client.get(third!, key).context })
  }
  client.settle()
  // Each of the three replicas may have coordinated a write.
  for (const node of [first!, third!]) assert.ok(node.shard.store.dotSetOf(partition)!.bases().length <= 3)
  assert.ok(client.get(third!, key).context!.length <= 3 * length)
})

test('Regression: a replica with data gets its dot set back if the log had no space for it', () => {
  const client = simCluster('clock left out')
  const { sim } = client
  const [first, , third] = sim.replicasOf(key)
  client.put(first!, key, 'value', { w: 'all' })
  third!.stop()
  third!.start()
  // The state after a start if the dot set did not fit into the head of the segment.
  const { store } = third!.shard
  store.partitions.dotSets.replaceDotSet(partition, new DotSet())
  assert.ok(
    sim.passUntil(() => !store.dotSetOf(partition)!.isEmpty, 30_000),
    'Without its dot set, no tombstone of the partition can ever be discarded',
  )
})

test('Regression: replicas compare a partition although no log had space for its dot set (slow)', () => {
  // The dot sets of this many partitions do not fit into the head of a simulated segment.
  const keys = Array.from({ length: 300 }, (_, index) => `key${index}`)
  const client = simCluster('all clocks left out', { keys })
  const { sim } = client
  const [first] = sim.nodes
  for (const each of keys) client.put(first!, each, 'value', { w: 'all' })
  // Moves these writes from the logs to tables.
  for (let count = 0; count < 60; count++) client.put(first!, `{filler}${count}`, 'x'.repeat(2000), { w: 'all' })
  sim.pass(5000)
  // After unsynced writes and a kill, each node has a new actor, whose counters restore no dot set.
  client.put(first!, '{filler}last', 'x', { w: 'all', durability: 'os' })
  for (const node of sim.nodes) node.kill()
  for (const node of sim.nodes) node.start()
  const partitions = keys.map((each) => partitionOfKey(Buffer.from(each)))
  const isLeftOut = (each: number, { shard }: SimNode): boolean => shard.store.dotSetOf(each)!.isEmpty
  const leftOut = partitions.filter((each) => sim.nodes.every((node) => isLeftOut(each, node)))
  assert.ok(leftOut.length > 0, 'Some dot sets are left out on every replica')
  const isCompared = ({ node }: SimNode): boolean => {
    const equal = node.repair.backlogs.repairStatus().filter(({ state }) => state === 'equal')
    return leftOut.every((each) => equal.some((status) => status.partition === each))
  }
  for (let tries = 0; tries < 30 && !sim.nodes.every(isCompared); tries++) sim.pass(5000)
  assert.ok(sim.nodes.every(isCompared), 'Every replica compares them')
})
