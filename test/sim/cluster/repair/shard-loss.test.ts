/** Tests a shard that restarts while its node keeps running, with or without unsynced data. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodePartitionMessage } from '../../../../src/cluster/replica/partition-messages.ts'
import { dataBodyStart } from '../../../../src/cluster/replica/peer-network.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { toBytes } from '../../../support/bytes.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'

const key = '{tag}key'
const keys = Array.from({ length: 20 }, (_, index) => `{tag}key${index}`)

test('Cluster: writes that a shard lost after comparing them with a peer are repaired, not deleted (slow)', () => {
  const sim = new ClusterSim({
    seed: '1',
    nodes: 3,
    operations: 0,
    faults: [],
    keys: [key],
    durability: 'os',
    // Only exchanges repair b.
    hintBytesMax: 1,
    syncIntervalMs: 600_000,
    // An attestation would sync the log.
    stabilityPauseMs: 1e9,
    isSteady: true,
  })
  const client = new SimClient(sim).start()
  sim.pass(3000)
  const [a, b, c] = sim.replicasOf(key)
  for (const other of [a!, c!]) {
    sim.network.cut(other.name, b!.name)
    sim.network.cut(b!.name, other.name)
  }
  for (let missed = 0; missed < 5; missed++) client.put(a!, `{tag}missed${missed}`, 'value')
  // Only replicas that differ search, so the missed keys must wait for the exchange of a with b.
  let mayCompare = (_from: string): boolean => false
  tapData(sim, ({ type, from }) => type !== 'summarize' || mayCompare(from))
  sim.network.mend()
  sim.passUntilNoticed()
  for (const each of keys) assert.equal(client.put(a!, each, 'value', { w: 'all' }).receipt.acks, 3)
  // Now b has all keys, but none on stable storage. It reports its dot set to a, and then loses
  // them.
  let isArmed = true
  mayCompare = (from) => from === a!.name
  const { deliver } = sim.network
  sim.network.deliver = (from, to, bytes) => {
    deliver(from, to, bytes)
    if (!isArmed || from !== b!.name || to !== a!.name || bytes[0] !== 1) return
    const message = decodePartitionMessage(bytes.subarray(dataBodyStart))
    if (message?.type !== 'summarizeResponse' || message.summaries.length === 0) return
    isArmed = false
    b!.restartShard(true)
    // While a is paused it sends nothing, so it does not notice that the shard was down.
    a!.pause(1500)
  }
  assert.ok(
    sim.passUntil(() => !isArmed, 30_000),
    'An exchange begins',
  )
  sim.pass(1000)
  assert.equal(client.held(b!, keys.at(-1)!), undefined, 'The shard has lost the last writes')
  sim.pass(5000)
  mayCompare = () => true
  sim.pass(60_000)
  for (const node of [a!, b!, c!]) for (const each of keys) assert.equal(client.held(node, each), 'value', node.name)
  sim.dispose()
})

test('Cluster: a full disk does not leave a partition without its dot set', () => {
  const sim = new ClusterSim({ seed: 'track', nodes: 3, operations: 0, faults: [], keys: [key], isSteady: true })
  const [, replica] = sim.replicasOf(key)
  replica!.disk.fail({ kind: 'write', error: 'ENOSPC', nth: 1 })
  const client = new SimClient(sim).start()
  sim.pass(5000)
  assert.notEqual(replica!.shard.store.dotSetOf(partitionOfKey(toBytes(key))), undefined)
  assert.equal(client.put(replica!, key, 'value', { w: 'all' }).receipt.acks, 3)
  sim.dispose()
})

test('Cluster: a shard that ends during a flush recovers the records from its log (slow)', () => {
  const sim = new ClusterSim({ seed: 'flush', nodes: 1, operations: 0, faults: [], keys: [key] })
  const client = new SimClient(sim).start()
  const [node] = sim.nodes
  const written: string[] = []
  const write = (number: number): void =>
    node!.act(({ router }) => {
      const each = `{tag}key${number}`
      router.mutate(
        sim.bucket,
        { op: 'put', key: toBytes(each), value: toBytes('value'.padEnd(1000)), options: { timeoutMs: 1000 } },
        (error) => {
          if (error === undefined) written.push(each)
          sim.events.after(5, () => write(number + 1))
        },
      )
    })
  write(0)
  for (let ends = 0; ends < 20; ends++) {
    assert.ok(sim.passUntil(() => node!.shard.store.maintenance.waitsForJob, 10_000))
    node!.restartShard(false)
    sim.pass(1500)
  }
  for (const each of written) assert.equal(client.held(node!, each)?.trim(), 'value', each)
  sim.dispose()
})

test('Cluster: a former sole node restored from an old copy resyncs before it serves reads (slow)', () => {
  const sim = new ClusterSim({ seed: 'grow', nodes: 3, members: 1, operations: 0, faults: [], keys: [key] })
  const client = new SimClient(sim).start()
  const [first, second] = sim.nodes
  sim.pass(1000)
  client.put(first!, key, 'early')
  first!.takeSnapshot()
  sim.join('n1')
  sim.pass(300)
  sim.join('n2')
  const partition = partitionOfKey(toBytes(key))
  const isReached = (): boolean =>
    sim.assignmentOf(key).stage === 'writeBothReadNew' && first!.node.topology!.epoch === sim.topology.epoch
  assert.ok(sim.passUntil(isReached, 3_600_000))
  first!.restoreSnapshot()
  second!.pause(60_000)
  first!.start()
  assert.ok(sim.passUntil(() => first!.node.topology?.partitions[partition]?.stage === 'writeBothReadNew', 60_000))
  sim.pass(500)
  assert.ok(first!.node.localShards.isResyncing(partition))
  sim.dispose()
})

test('Cluster: the other nodes forget a member that left and stopped (slow)', () => {
  const sim = new ClusterSim({ seed: 'ghosts', nodes: 5, operations: 0, faults: [], keys: [key] })
  sim.start()
  sim.pass(2000)
  const gone = sim.nodes[4]!
  sim.leave(gone.name)
  assert.ok(sim.passUntil(() => sim.memberNames.length === 4 && sim.isAtRest, 600_000))
  gone.act((node) => node.peers.membership.leave())
  sim.pass(500)
  gone.kill()
  sim.pass(120_000)
  for (const { name, node } of sim.nodes.slice(0, 4))
    assert.equal(node.peers.membership.stateOf(gone.nodeId), undefined, name)
  sim.dispose()
})

test('Cluster: a write whose shard stops before it responds has an unknown outcome', () => {
  const sim = new ClusterSim({ seed: 'unknown', nodes: 1, operations: 0, faults: [], keys: [key] })
  const client = new SimClient(sim).start()
  const [node] = sim.nodes
  client.put(node!, key, 'old')
  node!.hangDisk()
  const attempt = client.begin(node!, key, 'new', { timeoutMs: 100 })
  sim.pass(20)
  node!.restartShard(false)
  node!.resumeDisk()
  sim.pass(2000)
  assert.deepEqual([attempt.error?.outcome, client.values(node!, key)], ['unknown', ['new']])
  sim.dispose()
})
