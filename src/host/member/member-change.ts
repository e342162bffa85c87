/** Converts an operator's request to a change of the current topology. */

import type { MemberWish } from '../../cluster/admin-requests.ts'
import { nodesOfChange, type Refusal, refusal, type Topology } from '../../cluster/topology/topology.ts'
import type { MemberChange, NewMember } from '../../cluster/topology/transitions.ts'

/** All requests but a forced removal, which may have to bypass the voters. */
export type OrderlyWish =
  | Exclude<MemberWish, { readonly type: 'remove' }>
  | { readonly type: 'remove'; readonly nodeId: string }

export type WishCircumstances = {
  /** The node that received the request, as it would join. */
  readonly own: NewMember
  readonly isAlive: (nodeId: string) => boolean
}

export function memberChangeOf(
  topology: Topology,
  wish: OrderlyWish,
  { own, isAlive }: WishCircumstances,
): MemberChange | Refusal {
  switch (wish.type) {
    case 'join':
      return wish.nodeId === undefined || wish.nodeId === own.nodeId
        ? { type: 'join', ...own }
        : (stagedFor(topology, wish.nodeId) ?? unknownJoiner(wish.nodeId))
    case 'leave':
      // A node that is down hands over no data, so the other replicas must be complete.
      return { type: 'leave', nodeId: wish.nodeId, isDown: !isAlive(wish.nodeId) }
    case 'remove':
      return { type: 'leave', nodeId: wish.nodeId, isDown: true }
    case 'replace': {
      const { nodeId: leaver, by } = wish
      const waiting = stagedFor(topology, by)
      if (waiting === undefined) return unknownJoiner(by)
      const joiner = waiting.type === 'join' ? waiting : waiting.joiner
      return { type: 'replace', leaver, isDown: !isAlive(leaver), joiner }
    }
    case 'adjust': {
      const { nodeId, weight, zone } = wish
      return {
        type: 'adjust',
        nodeId,
        ...(weight === undefined ? {} : { weight }),
        ...(zone === undefined ? {} : { zone }),
      }
    }
    case 'stay':
      return wish
  }
}

/** Returns the planned change with which a waiting node would be admitted. */
function stagedFor({ staged }: Topology, nodeId: string) {
  const change = staged.find((each) => nodesOfChange(each).includes(nodeId))
  return change?.type === 'join' || (change?.type === 'replace' && change.joiner.nodeId === nodeId) ? change : undefined
}

function unknownJoiner(nodeId: string): Refusal {
  const why = `Node ${nodeId} is not waiting to join: start it with --join and --staged, then see "sunwise cluster plan"`
  return refusal('MEMBER_UNKNOWN', why)
}
