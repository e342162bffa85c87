/**
 * Decides when the cluster forgets a former member, and whose data this node refuses
 * (../topology/former-members.ts). The driver forgets a node after its day. A node that is back by
 * then gets the time that it needs.
 *
 * Cluster version 1 keeps no tombstones for a removed node, and does not record when it left. Its
 * data is then safe only right after its removal. So it is **outdated** as soon as it is down, or if
 * it was listed before this node started. Every node refuses and forgets the outdated ones, because
 * the driver may run a release that does neither.
 */
import type { Reachability } from '../membership/reachability.ts'
import { awaitedNodesOf, keepsTombstonesForRemoved, standingOf } from '../topology/former-members.ts'
import { forget, noteDown } from '../topology/removals.ts'
import { isRefusal, type Topology, type TopologyRefusal } from '../topology/topology.ts'

export class Forgetter {
  readonly #reachability: Pick<Reachability, 'isAlive' | 'isSuspect'>
  #outdated: ReadonlySet<string>

  constructor(reachability: Pick<Reachability, 'isAlive' | 'isSuspect'>, stored: Topology | undefined) {
    this.#reachability = reachability
    this.#outdated = new Set(stored === undefined || keepsTombstonesForRemoved(stored) ? [] : stored.removed)
  }

  /** Whether the tombstones that defeat the data of a node may be gone. */
  refusesDataOf(topology: Topology, nodeId: string): boolean {
    return standingOf(topology, nodeId) === 'unknown' || this.#outdated.has(nodeId)
  }

  /** Call this at each tick. A node that was off the list returns to it only if an operator accepts its data. */
  observe(topology: Topology): void {
    const unprotected = keepsTombstonesForRemoved(topology) ? [] : topology.removed
    if (unprotected.length + this.#outdated.size === 0) return
    const reachability = this.#reachability
    // One missed probe must not end the hand-over of a node that has just left.
    const isDown = (nodeId: string): boolean => !reachability.isAlive(nodeId) && !reachability.isSuspect(nodeId)
    this.#outdated = new Set(unprotected.filter((nodeId) => this.#outdated.has(nodeId) || isDown(nodeId)))
  }

  /** Returns the next topology, or NO_CHANGE if nothing is due. `nowMs` is the store time. */
  next(topology: Topology, nowMs: number, isDriver: boolean): Topology | TopologyRefusal {
    const outdated = topology.removed.filter((nodeId) => this.#outdated.has(nodeId))
    if (outdated.length > 0 || !isDriver) return forget(topology, outdated)
    const isAlive = (nodeId: string): boolean => this.#reachability.isAlive(nodeId)
    const overdue = [...awaitedNodesOf(topology)].flatMap(([nodeId, untilMs]) =>
      nowMs >= untilMs && !isAlive(nodeId) ? nodeId : [],
    )
    const after = forget(topology, overdue)
    return isRefusal(after) ? noteDown(topology, nowMs, isAlive) : after
  }
}
