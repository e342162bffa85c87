/**
 * Buckets that are created and deleted while some nodes do not know it yet. No data is lost before
 * the deletion, and none remains afterwards.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TopologyChange } from '../../../../src/cluster/topology/proposals.ts'
import { changeMembers } from '../../../../src/cluster/topology/transitions.ts'
import { emptyRecord } from '../../../../src/engine/storage/portable-record.ts'
import type { RequestedBucketProperties } from '../../../../src/model/bucket-shape.ts'
import { deleteBucket, putBucket } from '../../../cluster/topology/bucket-changes.ts'
import { ClusterSim, type ClusterSimOptions, idOf } from '../cluster-sim.ts'
import { Channel, tap, tapData } from '../message-tap.ts'
import { requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** All in one partition. */
const keys = Array.from({ length: 12 }, (_, index) => `{tag}key${index}`)

/** Starts a cluster. Returns it with the replicas of the keys, preferred first. */
function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}) {
  const client = new SimClient(new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys, ...options })).start()
  const [first, second, third] = client.sim.replicasOf(keys[0]!)
  return { client, sim: client.sim, replicas: [first!, second!, third!] as const }
}

function decide({ sim }: SimClient, at: SimNode, apply: TopologyChange): void {
  const requested = requestChange(at, apply)
  assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
  assert.equal(requested.outcome!.type, 'decided')
  // The reachable nodes learn of the change.
  sim.pass(200)
}

/** Creates a bucket and returns a client for it. */
function create(client: SimClient, at: SimNode, properties: RequestedBucketProperties = {}): SimClient {
  decide(client, at, (topology) => putBucket(topology, 'other', properties))
  return client.of('other')
}

/** Withholds new epochs from a node until the returned function is called. */
function keepUninformed({ sim }: SimClient, { name }: SimNode): () => void {
  return tap(sim, ({ channel, to }) => channel !== Channel.topologyLog || to !== name)
}

test('Buckets: comparing with a replica that does not know a new bucket loses no data (slow)', () => {
  // There is space for one hint.
  const { client, sim, replicas } = simCluster('unheard of', { hintBytesMax: 1 })
  const [first, , late] = replicas
  client.put(first, keys[0]!, 'known', { w: 'all' })
  late.kill()
  sim.passUntilNoticed()
  const other = create(client, first)
  for (const key of keys) other.put(first, key, `other ${key}`)
  const inform = keepUninformed(client, late)
  const letIn = tapData(sim, ({ type, to }) => to !== late.name || (type !== 'summarize' && type !== 'replicate'))
  late.start()
  sim.passUntilNoticed()
  const { exchanges } = late.node.repair
  assert.ok(sim.passUntil(() => exchanges.ended > 20, 60_000))
  assert.equal(late.node.topology!.buckets.length, 1, 'The node does not know the bucket yet')
  letIn()
  sim.pass(10_000)
  inform()
  client.settle()
  for (const key of keys)
    for (const node of replicas) assert.equal(other.held(node, key), `other ${key}`, `${key} on ${node.name}`)
})

test('Buckets: a replica accepts and keeps writes to a bucket that it does not know yet (slow)', () => {
  const { client, sim, replicas } = simCluster('taken')
  const [first, , late] = replicas
  const inform = keepUninformed(client, late)
  const other = create(client, first)
  for (const key of keys) other.put(first, key, `other ${key}`, { w: 'all' })
  assert.equal(late.node.topology!.buckets.length, 1)
  late.kill()
  late.start()
  sim.passUntilNoticed()
  for (const key of keys) assert.equal(other.held(late, key), `other ${key}`)
  inform()
  client.settle()
  for (const key of keys) assert.deepEqual(other.values(late, key, 'one'), [`other ${key}`])
})

test('Buckets: a forwarded write completes once the coordinator learns of the bucket', () => {
  const { client, sim, replicas } = simCluster('sent on')
  const [late, origin] = replicas
  const inform = keepUninformed(client, late)
  const other = create(client, origin, { consistency: 'strong' })
  const attempt = other.begin(origin, keys[0]!, 'value')
  sim.pass(300)
  assert.equal(attempt.isDone, false)
  inform()
  assert.ok(sim.passUntil(() => attempt.isDone, 10_000))
  assert.equal(attempt.error, undefined)
})

test('Buckets: deleting a bucket removes all its data, and a new one of the same name is empty (slow)', () => {
  const { client, sim, replicas } = simCluster('deleted')
  const [first, second, late] = replicas
  const old = create(client, first)
  const { id } = old.bucketAt(first)
  for (const key of keys) old.put(first, key, 'old', { w: 'all' })
  late.kill()
  sim.passUntilNoticed()
  for (const key of keys.slice(6)) old.put(first, key, 'missed')
  decide(client, first, (topology) => deleteBucket(topology, 'other'))
  const next = create(client, first)
  assert.notEqual(next.bucketAt(first).id, id)
  next.put(second, keys[0]!, 'new')
  const inform = keepUninformed(client, late)
  late.start()
  sim.passUntilNoticed()
  // Neither its old data nor new requests of clients bring anything back.
  let said: string | undefined
  late.act((node) =>
    node.router.mutate(
      node.bucket(id)!,
      { op: 'put', key: Buffer.from(keys[1]!), value: Buffer.from('late'), options: { timeoutMs: 1000 } },
      (error) => {
        said = error?.code ?? 'acked'
      },
    ),
  )
  sim.pass(5000)
  assert.notEqual(said, 'acked')
  inform()
  client.settle()
  sim.pass(60_000)
  for (const node of replicas) {
    assert.equal(node.node.repair.hints.count, 0)
    for (const key of keys) {
      assert.deepEqual(next.values(node, key, 'all'), key === keys[0] ? ['new'] : [])
      assert.equal(sim.held(node, key, id).length, emptyRecord.length, `${node.name} has nothing of the deleted bucket`)
    }
  }
})

test('Buckets: a cluster with one or two replicas loses no keys when a node leaves (nightly)', () => {
  const scattered = Array.from({ length: 200 }, (_, index) => `{${index}}key`)
  for (const replicationFactor of [1, 2]) {
    // No exchanges during this test.
    const quiet = { nodes: 5, replicationFactor, exchangePauseMs: 1e9 }
    const { client, sim } = simCluster(`fewer ${replicationFactor}`, { ...quiet, keys: scattered })
    const [at] = sim.nodes
    const few = create(client, at!, {})
    for (const key of scattered) few.put(at!, key, 'value', { w: 'all' })
    decide(client, at!, (topology) => changeMembers(topology, [{ type: 'leave', nodeId: idOf('n4') }]))
    assert.ok(
      sim.passUntil(() => sim.isAtRest, 1_200_000),
      sim.explain(),
    )
    const missing = scattered.filter((key) => few.values(at!, key, 'one').length === 0)
    assert.deepEqual(missing, [], `${replicationFactor} replicas`)
    sim.dispose()
  }
})
