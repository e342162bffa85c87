/** Converts an operator's request to a change of the current topology. */

import type { MemberIntent } from '../../cluster/admin-requests.ts'
import { refusal, type Topology, type TopologyRefusal, type WaitingNode } from '../../cluster/topology/topology.ts'
import type { MemberChange, NewMember } from '../../cluster/topology/transitions.ts'

export type IntentContext = {
  /** The member entry with which the node that received the request would join. */
  readonly own: NewMember
  readonly isAlive: (nodeId: string) => boolean
}

/** Returns the changes to make in one epoch. A forced removal does not come here. */
export function memberChangesOf(
  topology: Topology,
  intent: MemberIntent,
  { own, isAlive }: IntentContext,
): readonly MemberChange[] | TopologyRefusal {
  const waitingNode = (nodeId: string): WaitingNode | undefined =>
    topology.waiting.find((node) => node.nodeId === nodeId)
  const joinOf = ({ replaces: _, ...joiner }: WaitingNode, leaver: string | undefined): MemberChange =>
    leaver === undefined ? { type: 'join', ...joiner } : { type: 'replace', leaver, isDown: !isAlive(leaver), joiner }
  switch (intent.type) {
    case 'join': {
      const { nodeIds = [own.nodeId] } = intent
      const unknown = nodeIds.find((nodeId) => nodeId !== own.nodeId && waitingNode(nodeId) === undefined)
      if (unknown !== undefined) return unknownJoiner(unknown)
      return nodeIds.map(waitingNode).map((node) => {
        if (node === undefined) return { type: 'join', ...own }
        // The member to replace may have left while the node waited.
        return joinOf(node, topology.members.find(({ nodeId }) => nodeId === node.replaces)?.nodeId)
      })
    }
    case 'leave':
      // A node that is down hands over no data, so the other replicas must be complete.
      return intent.nodeIds.map((nodeId) => ({ type: 'leave', nodeId, isDown: !isAlive(nodeId) }))
    case 'remove':
      return intent.nodeIds.map((nodeId) => ({ type: 'leave', nodeId, isDown: true }))
    case 'replace': {
      const node = waitingNode(intent.by)
      return node === undefined ? unknownJoiner(intent.by) : [joinOf(node, intent.nodeId)]
    }
    case 'adjust': {
      const { nodeId, weight, zone } = intent
      return [
        {
          type: 'adjust',
          nodeId,
          ...(weight === undefined ? {} : { weight }),
          ...(zone === undefined ? {} : { zone }),
        },
      ]
    }
    case 'stay':
      return [intent]
  }
}

function unknownJoiner(nodeId: string): TopologyRefusal {
  return refusal('MEMBER_UNKNOWN', `Node ${nodeId} is not waiting to join: start it with --join and --manual-join`)
}
