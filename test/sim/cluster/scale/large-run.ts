/**
 * One run of a large cluster, while clients write, delete and read keys in all partitions. The seed
 * orders these events, and chooses their nodes:
 *
 *   deaths   up to three nodes of one zone die for good, and the cluster evicts them. Often one
 *            of them is the driver of moves and evictions
 *   joins    ten nodes join at once, or fewer if the cluster is small
 *   outage   one of the three zones is down or isolated for twice `heal-after`, and must not be
 *            evicted
 *
 * In the end, each key must be on three running nodes, with the values that its history allows.
 */
import assert from 'node:assert/strict'
import type { ClusterSimResult } from '../cluster-sim.ts'
import type { SimNode } from '../sim-node.ts'
import { healAfterMs, LargeCluster } from './large-cluster.ts'

export const largePrefix = 'large-'
/** With fewer members, the deaths would leave a zone without nodes. */
export const largeMembersMin = 12

const joinersMax = 10
const clients = 16
/** Time for the last requests of the clients, and their retries between replicas. */
const drainMs = 4000

const events = {
  deaths(cluster) {
    const { random, topology } = cluster.sim
    const driver = cluster.members.find(({ nodeId }) => nodeId === topology.voters[0])!
    const first = random.chance(1, 2) ? driver : random.pick(cluster.members)
    // Nodes of one zone share no partition, so no quorum is lost.
    const zone = zonesOf(cluster).find((nodes) => nodes.includes(first))!
    const others = random.shuffle(zone.filter((node) => node !== first))
    const dead = [first, ...others.slice(0, random.below(3))]
    for (const node of dead) node.kill()
    cluster.untilEvicted(dead)
    cluster.untilAtRest()
  },
  joins(cluster) {
    const { sim } = cluster
    const spares = sim.nodes.filter(({ starts }) => starts === 0)
    for (const node of spares) node.start()
    cluster.until('the new nodes know the cluster', () => spares.every(({ node }) => node.topology !== undefined))
    for (const { name } of spares) sim.join(name)
    cluster.until('the new nodes are members', () => spares.every(({ name }) => sim.memberNames.includes(name)))
    cluster.untilAtRest()
  },
  outage(cluster) {
    const { sim, members } = cluster
    const zone = sim.random.pick(zonesOf(cluster))
    const { epoch } = sim.topology
    if (sim.random.chance(1, 2)) for (const node of zone) node.cutPower()
    else isolate(cluster, zone)
    sim.pass(2 * healAfterMs)
    sim.network.mend()
    for (const node of zone) if (!node.isUp) node.start()
    cluster.untilConnected()
    assert.equal(sim.topology.epoch, epoch, `evicted: the outage of a zone changed the topology: ${sim.explain()}`)
    cluster.until('the zone has caught up', () => members.every(({ node }) => node.repair.hints.count === 0))
  },
} satisfies Record<string, (cluster: LargeCluster) => void>

export function runLarge(seed: string, members = 200): ClusterSimResult {
  const load = { keysPerPartition: 1, valueBytes: 100, thinkMsMax: 2000, hasMoreMemory: members < 100 }
  const spares = Math.min(joinersMax, Math.floor(members / 4))
  const cluster = new LargeCluster({ seed, members, spares, hasZones: true, ...load })
  const { sim } = cluster
  return sim.runScript(() => {
    cluster.start()
    sim.workload.begin(clients)
    for (const [name, event] of sim.random.shuffle(Object.entries(events))) {
      const { acked } = sim.workload
      sim.faultCounts[name] = 1
      event(cluster)
      assert.ok(sim.workload.acked > acked, `unavailable: no write succeeded during the event "${name}"`)
    }
    sim.isHealed = true
    sim.pass(drainMs)
    checkFinal(cluster)
  })
}

function checkFinal(cluster: LargeCluster): void {
  const { sim, members } = cluster
  const namesOf = (nodes: readonly SimNode[]): string[] => nodes.map(({ name }) => name)
  const running = sim.nodes.filter(({ isUp }) => isUp)
  assert.deepEqual(namesOf(members), namesOf(running), 'no member: the members differ from the running nodes')
  // A write that failed may be on one replica, until an exchange finds it.
  for (const member of members) member.act(({ repair }) => repair.backlogs.repairAll())
  cluster.until('all replicas are compared', () => members.every(({ node }) => !node.repair.hasWork))
  cluster.checkData()
  for (const node of members) {
    node.checkTrees()
    assert.deepEqual(node.node.repair.replicaManager.leftOver, [], `${node.name} still has partitions to hand off`)
  }
}

function zonesOf({ sim, members }: LargeCluster): SimNode[][] {
  const zoneOf = new Map(sim.topology.members.map(({ nodeId, zone }) => [nodeId, zone]))
  return [...Map.groupBy(members, ({ nodeId }) => zoneOf.get(nodeId)).values()]
}

function isolate({ sim, members }: LargeCluster, zone: readonly SimNode[]): void {
  for (const outside of members.filter((node) => !zone.includes(node))) {
    for (const { name } of zone) {
      sim.network.cut(name, outside.name)
      sim.network.cut(outside.name, name)
    }
  }
}
