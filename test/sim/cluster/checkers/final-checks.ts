/** Lets a `ClusterSim` recover after its faults have ended, and checks its replicas and its history. */

import assert from 'node:assert/strict'
import type { Topology } from '../../../../src/cluster/topology/topology.ts'
import { encodeTopology } from '../../../../src/cluster/topology/topology-codec.ts'
import { RepairLimits, ThreadLimits } from '../../../../src/config.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { ClusterSim } from '../cluster-sim.ts'
import type { MergingWorkload } from '../merging/merging-workload.ts'
import { bytesQueuedMax } from '../sim-network.ts'
import type { SimNode } from '../sim-node.ts'
import type { StrongWorkload } from '../strong/strong-workload.ts'
import { evictedIn } from './evictions.ts'
import { partitionOf } from './observer.ts'

const phaseTwoMs = 120_000
/** Milliseconds between exchanges, unless a run has its own. */
export const exchangePauseMs = 100
/** Time limit for several moves, including restarts of nodes and pauses before retries. */
const movesMs = 1_200_000
export const quietStepMs = 500
/** Time after which a node has compared all its data. */
const mendMsLeast = 30_000
/** Maximum number of empty partitions that are read at the end. */
const requestedMax = 8
const mendMs = 600_000
export const oldNewsMs = 3000

export function checkFinally(sim: ClusterSim): void {
  recover(sim)
  if (sim.strong !== undefined) checkStrong(sim, sim.strong)
  else if (sim.merging !== undefined) checkMerging(sim, sim.merging)
  else checkAvailable(sim)
  sim.faults.slowDisks?.checkFinal()
}

function recover(sim: ClusterSim): void {
  // Let moves, pending operations, retries and hints finish.
  passUntilMoved(sim)
  // A node that is still paused is soon considered dead, and returns after that. Messages from
  // nodes that died since also arrive.
  sim.passUntil(() => !sim.network.isClogged && sim.nodes.every((node) => !node.isPaused), movesMs)
  sim.pass(oldNewsMs)
  // A disk error just before the healing may still stop a node.
  assert.ok(
    sim.passUntil(() => sim.nodes.every((node) => node.isUp), movesMs),
    'A node does not restart',
  )
  // A paused node begins a change of members only when it wakes.
  passUntilMoved(sim)
  sim.passUntilNoticed()
  passUntilQuiet(sim, 20_000)
  for (const node of sim.nodes) repairFirst(sim, node)
  if (sim.options.faults.includes('damage')) mend(sim)
}

function checkAvailable(sim: ClusterSim): void {
  const hinted = isLeftToHints(sim) ? sim.observer.ownObservations() : []
  const early = sim.isStrict ? sim.observer.earlyObservations() : []
  compareOften(sim)
  settle(sim)
  const final = sim.finalObservations()
  if ((sim.options.listers ?? 0) > 0) sim.listers.checkFinal(final)
  sim.watchers.checkFinal()
  sim.history.check(final, sim.isStrict, sim.clocks, [...hinted, ...early])
}

function checkMerging(sim: ClusterSim, merging: MergingWorkload): void {
  compareOften(sim)
  settle(sim)
  merging.readFinally()
  sim.watchers.checkFinal()
  merging.history.check(sim.isStrict, sim.clocks)
  if (sim.options.faults.every((kind) => kind === 'busy' || kind === 'slowNode')) merging.history.checkOneWinner()
}

/** Strong buckets need no exchanges, so it does not wait for them. */
function checkStrong(sim: ClusterSim, strong: StrongWorkload): void {
  sim.isSettled = true
  strong.readFinally()
  checkQuiet(sim)
  sim.watchers.checkFinal()
  strong.history.check(sim.clocks)
  sim.faults.wrongClocks?.checkFinal()
}

function passUntilMoved(sim: ClusterSim): void {
  const endMs = sim.events.nowMs + movesMs
  const isChanging = (): boolean => sim.nodes.some((each) => each.isUp && each.node.topologyLog.changesPending > 0)
  // An evicted node must join again.
  const isAnyOut = (): boolean =>
    sim.faults.absences !== undefined &&
    (evictedIn(sim.topology).length > 0 || sim.topology.members.length < sim.founds.members.length)
  while (isChanging() || !sim.isAtRest || isAnyOut()) {
    assert.ok(sim.events.nowMs < endMs, `The moves under way do not end: ${sim.explain()}`)
    sim.pass(quietStepMs)
  }
}

/**
 * Reads partitions so that a replica repairs what it lost, including partitions without keys.
 * Partitions that the replica does not hold are not waited for.
 */
function repairFirst(sim: ClusterSim, node: SimNode): void {
  const { replicaManager, exchanges } = node.node.repair
  const isHeld = (partition: number): boolean => replicaManager.othersOf(partition).length > 0
  const requested = node.resyncing.filter(isHeld).slice(0, requestedMax)
  for (const partition of requested) exchanges.repairFirst(partition)
  const isLeft = (partition: number): boolean => requested.includes(partition) || !isHeld(partition)
  const isDone = sim.passUntil(() => !node.resyncing.some(isLeft), mendMs)
  const left = node.resyncing.filter(isLeft)
  assert.ok(isDone, `${node.name} does not finish the resync of ${left.join(', ')}: ${sim.explain()}`)
}

/**
 * Restarts the node that may have damaged tables. It then reads all its data, finds all damage,
 * and replaces damaged tables.
 */
function mend(sim: ClusterSim): void {
  const node = sim.victim
  node.kill()
  node.start()
  node.scrub()
  sim.pass(mendMsLeast)
  assert.ok(
    sim.passUntil(() => node.isMended, mendMs),
    `${node.name} does not finish its resync`,
  )
  sim.passUntilNoticed()
}

/** Advances time until operations and hints are done, up to a limit. */
function passUntilQuiet(sim: ClusterSim, limitMs: number): void {
  const endMs = sim.events.nowMs + limitMs
  const isQuiet = (): boolean =>
    sim.isNoticed &&
    sim.nodes.every(
      ({ node: { pendingCount, coordinator, repair } }) =>
        // The calls of a failed run count only by their bytes, until their deadline.
        pendingCount + coordinator.parts.budget.bytes === 0 &&
        repair.hints.count === 0 &&
        !repair.hints.isLoading &&
        repair.tracker.dirtyCount === 0 &&
        repair.replicaManager.leftOver.length === 0,
    )
  // By then each waiting request has a response or has failed, and all messages have arrived.
  do sim.pass(quietStepMs)
  while (!isQuiet() && sim.events.nowMs < endMs)
}

/**
 * Whether only hints, and dirty flags for hints that did not fit, could repair replicas. False if
 * partitions move: a hint names only a key, and its node may have dropped the value before the
 * target is reachable. The same holds for a site that leaves.
 */
function isLeftToHints(sim: ClusterSim): boolean {
  if (sim.options.faults.includes('lastSite')) return false
  if (sim.hasMoves || sim.nodes.some(({ refusedHints }) => refusedHints > 0)) return false
  return sim.nodes.every(({ exchangePauseMs, shardStarts }) => exchangePauseMs > movesMs && shardStarts === 1)
}

/** Restarts nodes with infrequent exchanges. From then on they exchange data all the time. */
function compareOften(sim: ClusterSim): void {
  const seldom = sim.nodes.filter((node) => node.exchangePauseMs > exchangePauseMs)
  for (const node of seldom) {
    node.stop()
    node.exchangePauseMs = exchangePauseMs
    node.start()
  }
  if (seldom.length === 0) return
  // Only after this time do nodes know which partitions hold data.
  sim.pass(oldNewsMs)
  sim.passUntilNoticed()
}

/**
 * Waits until exchanges have repaired all replicas. After that, reads of all replicas must find
 * nothing to repair, and nothing may be pending.
 */
function settle(sim: ClusterSim): void {
  const endMs = sim.events.nowMs + phaseTwoMs
  const pairsOf = ({ node }: SimNode): number =>
    node.repair.replicaManager.held.reduce(
      (pairs, { partition, others }) => pairs + (node.repair.replicaManager.isTouched(partition) ? others.length : 0),
      0,
    )
  const sum = (of: (node: SimNode['node']) => number): number =>
    sim.nodes.reduce((total, { node }) => total + of(node), 0)
  for (let before = -1; sim.topology.replicationFactor > 1; ) {
    const differing = sum(({ repair }) => repair.exchanges.differing)
    if (differing === before) break
    before = differing
    // Each node compares each of its partitions with every other replica, twice.
    const targets = sim.nodes.map(
      (each) => each.node.repair.exchanges.ended - each.node.repair.exchanges.partial + 2 * pairsOf(each),
    )
    const isThrough = (): boolean =>
      sim.nodes.every(
        ({ node: { repair } }, index) => repair.exchanges.ended - repair.exchanges.partial >= targets[index]!,
      )
    assert.ok(sim.passUntil(isThrough, endMs - sim.events.nowMs), 'Replicas do not converge by exchanges')
  }
  if (!sim.hasMoves) {
    // Exchanges take partitions in turn. Comparing unwritten partitions would delay the written
    // ones.
    const written = new Set(sim.keys.map(partitionOf))
    for (const { name, node } of sim.nodes)
      assert.ok(
        node.repair.replicaManager.held.every(
          ({ partition }) => written.has(partition) || !node.repair.replicaManager.isTouched(partition),
        ),
        `${name} compares partitions that were never written`,
      )
  }
  // Nodes that were wrongly suspected must be seen as alive again.
  sim.passUntilNoticed()
  let pending = 0
  for (const { bucket, key } of sim.observer.locations()) {
    pending++
    const at = sim.random.pick(sim.nodes)
    at.act((node) =>
      node.router.get(node.bucket(bucket.id)!, toBytes(key), { r: 'all', timeoutMs: 5000 }, (error, response) => {
        pending--
        if (error !== undefined) throw new Error(`A read of all replicas failed when all was healed: ${error.message}`)
        // Replicas may drop tombstones and expired values at different times.
        if (response!.values.every(({ expiresAtMs }) => !sim.observer.isLasting(expiresAtMs))) return
        assert.equal(response!.receipt.repaired ?? 0, 0, `A read found ${key} to repair after the exchanges ended`)
      }),
    )
  }
  sim.runUntil(() => pending === 0, 20_000)
  // A list with few keys per page takes long.
  sim.runUntil(() => sim.listers.underWay === 0, 120_000)
  checkQuiet(sim)
}

/** Checks that the nodes agree, and have no work left. */
function checkQuiet(sim: ClusterSim): void {
  passUntilQuiet(sim, 15_000)
  passUntilAllVote(sim)
  checkAgreement(sim)
  for (const node of sim.nodes) node.checkTrees()
  for (const { name, node } of sim.nodes) {
    assert.equal(node.pendingCount, 0, `${name} has operations left`)
    assert.equal(node.coordinator.parts.budget.bytes, 0, `${name} counts bytes of operations that ended`)
    assert.equal(node.repair.hints.count, 0, `${name} has hints left`)
    for (const { site, lagMs } of node.repair.siteLags.list())
      assert.equal(lagMs, 0, `${name} still reports a lag of ${site}`)
  }
  // This loop lets time pass, in which a watcher may begin to list its keys. So it comes last.
  for (const { name, node } of sim.nodes) {
    // Over a slow link, routine exchanges overlap without end. So each partition must be free once.
    let busy = [...sim.topology.partitions.keys()]
    const isIdle = (): boolean => {
      busy = busy.filter((partition) => node.repair.exchanges.comparedWith(partition) !== undefined)
      return busy.length === 0 && node.localShards.pendingCount === 0
    }
    // After a lost disk, a node compares every partition with every other replica. Over a slow
    // link that takes more than a minute, so the node gets more time while it makes progress.
    for (
      let dirty = node.repair.tracker.dirtyCount;
      !sim.passUntil(isIdle, 20_000);
      dirty = node.repair.tracker.dirtyCount
    )
      assert.ok(node.repair.tracker.dirtyCount < dirty, `${name} never becomes idle`)
    assert.equal(node.repair.hints.isLoading, false, `${name} has hints left that were not read back`)
  }
}

/** Checks that barred voters regain their votes without an operator. */
function passUntilAllVote(sim: ClusterSim): void {
  const doAllVote = (): boolean => sim.isAtRest && sim.nodes.every(({ node }) => node.topologyLog.barred.length === 0)
  assert.ok(sim.passUntil(doAllVote, phaseTwoMs), `Voters stay barred: ${sim.explain()}`)
}

/** Checks that all members have the same topology, and nothing left to hand over. */
function checkAgreement(sim: ClusterSim): void {
  const members = sim.nodes.filter(({ name }) => sim.memberNames.includes(name))
  const { topology } = members[0]!.node
  const bytes = encodeTopology(topology!)
  for (const { name, node } of members) {
    const isSame = node.topology === topology || Buffer.compare(encodeTopology(node.topology!), bytes) === 0
    assert.ok(isSame, `${name} uses another topology of epoch ${node.topology?.epoch}`)
    assert.deepEqual(node.repair.replicaManager.leftOver, [], `${name} still has partitions to hand off`)
  }
  checkZones(sim, topology!)
}

/** Checks that each partition is in as many zones as possible after a change of members. */
function checkZones(sim: ClusterSim, { members, partitions }: Topology): void {
  if (sim.options.faults.includes('moves') || partitions.every(({ since }) => since === sim.founds.epoch)) return
  if (sim.options.sites !== undefined) return
  const zoneOf = new Map(members.map(({ nodeId, zone }) => [nodeId, zone]))
  const count = new Set(zoneOf.values()).size
  for (const [partition, { old }] of partitions.entries()) {
    const spread = new Set(old.map((nodeId) => zoneOf.get(nodeId))).size
    assert.equal(spread, Math.min(count, old.length), `Partition ${partition} spans as many zones as possible`)
  }
}

/** Checks that all queues are within their limits. */
export function checkLimits(sim: ClusterSim): void {
  for (const { name, node } of sim.nodes.filter(({ isUp }) => isUp)) {
    const { localShards } = node
    const { hints } = node.repair
    const isWithin =
      node.pendingCount - node.coordinator.waitingCount <= ThreadLimits.pendingRequestsMax &&
      localShards.pendingCount <= ThreadLimits.pendingRequestsMax &&
      hints.bytes <= RepairLimits.hintBytesMax
    assert.ok(isWithin, `A queue of ${name} exceeds its limit`)
  }
  assert.ok(sim.network.bytesUnderWay <= bytesQueuedMax, "More bytes are in flight than the network's limit")
}
