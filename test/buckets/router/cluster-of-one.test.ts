/** Writes on a node that wrongly believes that it is still the only member of its cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Router } from '../../../src/buckets/router.ts'
import { SharedReplicaMap } from '../../../src/cluster/replica/shared-replica-map.ts'
import { changeMembers, type MemberChange } from '../../../src/cluster/topology/transitions.ts'
import { ClusterSim, idOf } from '../../sim/cluster/cluster-sim.ts'
import { requestChange, SimClient } from '../../sim/cluster/sim-client.ts'

test('Cluster of one: a thread that has not noticed a new member loses no write (slow)', () => {
  const { sim } = new SimClient(
    new ClusterSim({ seed: 'sole', nodes: 2, members: 1, operations: 0, faults: [] }),
  ).start()
  const [founder, other] = [sim.nodes[0]!, sim.nodes[1]!]
  // This shared replica map is never updated. So each write is as late as that of a thread that was
  // paused.
  const sharedReplicaMap = new SharedReplicaMap()
  sharedReplicaMap.publish(founder.node.topology!, founder.nodeId, () => true)
  const worker = new Router({
    member: founder.nodeId,
    clock: founder.clock,
    random: new SeededRandom('worker'),
    localShards: founder.node.localShards,
    sharedReplicaMap,
    durability: 'sync',
    service: founder.node.coordinator,
    lists: founder.node.router,
  })
  const acknowledged: Buffer[] = []
  let count = 0
  const write = (): void => {
    const key = Buffer.from(`{${count % 20}}${count++}`)
    worker.mutate(sim.bucket, { op: 'put', key, value: key }, (error) => error ?? acknowledged.push(key))
    sim.pass(100)
  }
  while (count < 10) write()
  assert.equal(acknowledged.length, 10)

  const changes: MemberChange[] = [
    { type: 'join', nodeId: idOf('n1'), address: 'n1' },
    { type: 'leave', nodeId: founder.nodeId },
  ]
  for (const change of changes) {
    const requested = requestChange(founder, (topology) => changeMembers(topology, [change]))
    while (requested.outcome === undefined || !sim.isAtRest) {
      assert.ok(count < 6000, 'The move ends')
      write()
    }
  }
  sim.pass(5000)
  const found: Buffer[] = []
  for (const key of acknowledged) {
    other.node.router.get(sim.bucket, key, {}, (_, response) =>
      found.push(...response!.values.map(({ value }) => Buffer.from(value))),
    )
    sim.pass(20)
  }
  assert.deepEqual(found.map(String), acknowledged.map(String))
  assert.ok(acknowledged.length > 0.9 * count, `${acknowledged.length} of ${count}`)
})

test('Cluster of one: a founder that starts from old files replaces the values in its tables (slow)', () => {
  const client = new SimClient(new ClusterSim({ seed: 'old', nodes: 2, members: 1, operations: 0, faults: [] })).start()
  const { sim } = client
  const [founder, other] = [sim.nodes[0]!, sim.nodes[1]!]
  for (const key of ['deleted', 'replaced']) client.put(founder, key, 'old')
  for (let index = 0; index < 400; index++) client.put(founder, `{filler}${index}`, 'x'.repeat(2000))
  founder.takeSnapshot()
  const requested = requestChange(founder, (topology) =>
    changeMembers(topology, [{ type: 'join', nodeId: idOf('n1'), address: 'n1' }]),
  )
  assert.ok(sim.passUntil(() => requested.outcome !== undefined && sim.isAtRest, 600_000))
  other.kill()
  founder.restoreSnapshot()
  founder.start()
  sim.pass(1000)
  client.delete(founder, 'deleted')
  client.put(founder, 'replaced', 'new')
  other.start()
  sim.pass(60_000)
  assert.deepEqual([client.values(other, 'deleted'), client.values(other, 'replaced')], [[], ['new']])
})
