/**
 * Decides when the cluster forgets a former member, and whose data this node refuses
 * (../topology/former-members.ts). The driver forgets a node after its day. A node that is back by
 * then gets the time that it needs.
 *
 * Cluster version 1 keeps no tombstones for a removed node, and does not record when it left. Its
 * data is then safe only right after its removal. So the driver forgets it as soon as it is down.
 * And any node forgets those that were listed before it started, and refuses their data until then,
 * because an earlier release may have removed them a year ago.
 */

import type { Reachability } from '../membership/reachability.ts'
import { awaitedNodesOf, keepsTombstonesForRemoved, standingOf } from '../topology/former-members.ts'
import { forget, noteDown } from '../topology/removals.ts'
import { isRefusal, type Topology, type TopologyRefusal } from '../topology/topology.ts'

export class Forgetter {
  readonly #reachability: Pick<Reachability, 'isAlive' | 'isSuspect'>
  /** The removed nodes of the stored topology, if they may have old data. */
  #listedAtStart: readonly string[]

  constructor(reachability: Pick<Reachability, 'isAlive' | 'isSuspect'>, stored: Topology | undefined) {
    this.#reachability = reachability
    this.#listedAtStart = stored === undefined || keepsTombstonesForRemoved(stored) ? [] : stored.removed
  }

  /** Whether the tombstones that defeat the data of a node may be gone. */
  refusesDataOf(topology: Topology, nodeId: string): boolean {
    return standingOf(topology, nodeId) === 'unknown' || this.#listedSinceStart(topology).includes(nodeId)
  }

  /** Returns the next topology, or NO_CHANGE if nothing is due. `nowMs` is the store time. */
  next(topology: Topology, nowMs: number, isDriver: boolean): Topology | TopologyRefusal {
    const old = this.#listedSinceStart(topology)
    if (!isDriver) return forget(topology, old)
    const reachability = this.#reachability
    const isAlive = (nodeId: string): boolean => reachability.isAlive(nodeId)
    const overdue = [...awaitedNodesOf(topology)].flatMap(([nodeId, untilMs]) => (nowMs >= untilMs ? nodeId : []))
    // One missed probe must not end the hand-over of a node that has just left.
    const unprotected = keepsTombstonesForRemoved(topology)
      ? []
      : topology.removed.filter((nodeId) => !reachability.isSuspect(nodeId))
    const after = forget(topology, [...old, ...[...overdue, ...unprotected].filter((nodeId) => !isAlive(nodeId))])
    return isRefusal(after) ? noteDown(topology, nowMs, isAlive) : after
  }

  /** A node that was off the list meanwhile is on it again because an operator has accepted its data. */
  #listedSinceStart({ removed }: Topology): readonly string[] {
    if (this.#listedAtStart.length > 0) this.#listedAtStart = this.#listedAtStart.filter((id) => removed.includes(id))
    return this.#listedAtStart
  }
}
