/** The figures of healing. They are not in metric-table.ts, because shard threads load that file too. */
import { partitionsLackingCopy } from '../../../cluster/healing/decision.ts'
import { type WaitReason, waitReasons } from '../../../cluster/healing/healing-report.ts'
import { memberOperand } from '../../../cluster/topology/topology.ts'
import { awaitingReplacement } from '../../../cluster/topology/unreplaced-nodes.ts'
import type { ClusterMember } from '../../../member/member.ts'

export type HealingFigures = {
  readonly lackingCopy: number
  readonly unreplaced: number
  /** For each other member, how often it has returned after an outage. */
  readonly outages: readonly { readonly name: string; readonly count: number }[]
  /** The members that will be evicted. Empty unless this node decides that. */
  readonly due: readonly { readonly name: string; readonly dueInMs: number }[]
  /** For each reason, the number of members whose eviction waits. */
  readonly waits: readonly { readonly reason: WaitReason; readonly count: number }[]
}

/** Requires a member that has a topology. */
export function healingFiguresOf(member: ClusterMember): HealingFigures {
  const topology = member.topology!
  const outlooks = member.healer.outlooks ?? []
  return {
    lackingCopy: partitionsLackingCopy(topology, (nodeId) => member.isAlive(nodeId)),
    unreplaced: awaitingReplacement(topology).length,
    outages: member.peers.events.outages.map(({ nodeId, count }) => ({
      name: memberOperand(topology.members, nodeId),
      count,
    })),
    due: outlooks
      .filter(({ wait }) => wait === undefined)
      .map(({ nodeId, dueInMs }) => ({ name: memberOperand(topology.members, nodeId), dueInMs })),
    waits: waitReasons.map((reason) => ({
      reason,
      count: outlooks.filter(({ wait }) => wait?.reason === reason).length,
    })),
  }
}
