/**
 * Reads that other threads than the node thread respond from the local replica, while partitions
 * move and data is lost. They must never use a replica that may be incomplete.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { readSet } from '../../../../src/cluster/topology/replica-sets.ts'
import { changeMembers, type MemberChange } from '../../../../src/cluster/topology/transitions.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ClusterSim, type ClusterSimOptions, idOf } from '../cluster-sim.ts'
import { requestChange, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = Array.from({ length: 30 }, (_, index) => `{own${index}}key`)
const movesMs = 600_000

function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  return new SimClient(new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], ...options })).start()
}

/** Reads locally. Returns the values, or undefined if the node thread must be queried. */
function own({ sim }: SimClient, { ownReads }: SimNode, key: string): string | undefined {
  let values: string | undefined
  ownReads.get(sim.bucket, Buffer.from(key), { r: 1 }, (_, response) => {
    values = response?.values.map(({ value }) => Buffer.from(value).toString()).join(' ')
  })
  return values
}

/** Reads all keys locally at all nodes. Returns the number of responses. */
function observe(client: SimClient): number {
  let responses = 0
  for (const node of client.sim.nodes.filter(({ isUp }) => isUp)) {
    for (const key of keys) {
      const found = own(client, node, key)
      if (found === undefined) continue
      responses++
      assert.equal(found, 'value', `${key} on ${node.name}`)
      const { partitions } = node.node.topology!
      assert.ok(readSet(partitions[partitionOfKey(Buffer.from(key))]!).includes(node.nodeId), `${key} on ${node.name}`)
    }
  }
  return responses
}

test('Own reads: during moves, nodes respond locally only for partitions that they fully hold (slow)', () => {
  const client = simCluster('own reads of moves', { nodes: 4, members: 3 })
  const { sim } = client
  for (const key of keys) client.put(sim.nodes[0]!, key, 'value', { w: 'all' })
  assert.equal(observe(client), 3 * keys.length)
  const changes: MemberChange[] = [
    { type: 'join', nodeId: idOf('n3'), address: 'n3' },
    { type: 'leave', nodeId: idOf('n1') },
  ]
  for (const change of changes) {
    const requested = requestChange(sim.nodes[0]!, (topology) => changeMembers(topology, [change]))
    assert.ok(sim.passUntil(() => requested.outcome !== undefined, 30_000))
    for (let waitedMs = 0; !sim.isAtRest; waitedMs += 50) {
      assert.ok(waitedMs < movesMs, 'All moves end')
      assert.ok(observe(client) > keys.length, 'Most replicas still serve local reads')
      sim.pass(50)
    }
    // Old replicas delete the moved data meanwhile.
    for (let waitedMs = 0; waitedMs < 30_000; waitedMs += 500) {
      assert.equal(observe(client), 3 * keys.length)
      sim.pass(500)
    }
  }
})

test('Own reads: a node that lost data serves nothing locally until it is repaired (slow)', () => {
  for (const isEmpty of [false, true]) {
    const client = simCluster(`own reads of losses ${isEmpty}`)
    const { sim } = client
    const [first, , third] = sim.nodes
    third!.takeSnapshot()
    for (const key of keys) client.put(first!, key, 'value', { w: 'all' })
    if (isEmpty) third!.loseDisk()
    else third!.restoreSnapshot()
    // The shard learns of the loss later than the node thread.
    third!.refusalOneIn = 1
    third!.start()
    assert.ok(sim.passUntil(() => third!.node.topology !== undefined, 10_000))
    sim.pass(100)
    assert.equal(observe(client), 2 * keys.length)
    third!.refusalOneIn = 0
    for (let waitedMs = 0; observe(client) < 3 * keys.length; waitedMs += 5) {
      assert.ok(waitedMs < movesMs, 'The replica serves local reads again')
      sim.pass(5)
    }
  }
})
