/** Converts an operator's request to a change of the current topology. */

import type { MemberIntent } from '../../cluster/admin-requests.ts'
import { nodesOfChange, type Refusal, refusal, type Topology } from '../../cluster/topology/topology.ts'
import type { MemberChange, NewMember } from '../../cluster/topology/transitions.ts'

/** All requests but a forced removal, which may have to bypass the voters. */
export type UnforcedIntent =
  | Exclude<MemberIntent, { readonly type: 'remove' }>
  | { readonly type: 'remove'; readonly nodeId: string }

export type IntentContext = {
  /** The member entry with which the node that received the request would join. */
  readonly own: NewMember
  readonly isAlive: (nodeId: string) => boolean
}

export function memberChangeOf(
  topology: Topology,
  intent: UnforcedIntent,
  { own, isAlive }: IntentContext,
): MemberChange | Refusal {
  switch (intent.type) {
    case 'join':
      return intent.nodeId === undefined || intent.nodeId === own.nodeId
        ? { type: 'join', ...own }
        : (stagedFor(topology, intent.nodeId) ?? unknownJoiner(intent.nodeId))
    case 'leave':
      // A node that is down hands over no data, so the other replicas must be complete.
      return { type: 'leave', nodeId: intent.nodeId, isDown: !isAlive(intent.nodeId) }
    case 'remove':
      return { type: 'leave', nodeId: intent.nodeId, isDown: true }
    case 'replace': {
      const { nodeId: leaver, by } = intent
      const waiting = stagedFor(topology, by)
      if (waiting === undefined) return unknownJoiner(by)
      const joiner = waiting.type === 'join' ? waiting : waiting.joiner
      return { type: 'replace', leaver, isDown: !isAlive(leaver), joiner }
    }
    case 'adjust': {
      const { nodeId, weight, zone } = intent
      return {
        type: 'adjust',
        nodeId,
        ...(weight === undefined ? {} : { weight }),
        ...(zone === undefined ? {} : { zone }),
      }
    }
    case 'stay':
      return intent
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
