/**
 * Messages between members. Each carries updates about members. Full state syncs (`pull`, `state`)
 * use the bulk priority, because the member list may be long. All others use the probe priority.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { flag, hex64, type Infer, integer, list, text, u32 } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import { type MemberState, memberStates } from './member-state.ts'

/** The state of a member, as another one reports it. */
export type MemberUpdate = {
  /** Sixteen lower-case hexadecimal digits. */
  readonly nodeId: string
  readonly state: MemberState
  readonly incarnation: number
  /** The reporting member. Only distinct ones count as confirmations of a suspicion. */
  readonly from: string
  readonly address: string
}

const address = text(0, ClusterLimits.memberAddressBytesMax)
/** An update travels as a row, because the names of its fields would take half of the message. */
const row = v.tuple([hex64, integer(0, memberStates.length - 1), u32, hex64, address])
const common = { sender: hex64, updates: list(row, 0xffff) }

const messageShape = v.variant('type', [
  // A ping names its target, because the address may have passed to another node.
  v.object({ type: v.literal('ping'), ...common, sequence: u32, target: hex64 }),
  v.object({ type: v.literal('pingRequest'), ...common, sequence: u32, target: hex64, address }),
  v.object({ type: v.picklist(['ack', 'nack']), ...common, sequence: u32 }),
  v.object({ type: v.literal('gossip'), ...common }),
  // `digest` covers all that the sender knows.
  v.object({ type: v.literal('pull'), ...common, digest: hex64 }),
  // Has updates for all known members.
  v.object({ type: v.literal('state'), ...common, wantsResponse: flag }),
])

type WithUpdates<Message> = Message extends unknown
  ? Omit<Message, 'updates'> & { readonly updates: readonly MemberUpdate[] }
  : never
export type MembershipMessage = WithUpdates<Infer<typeof messageShape>>

const codec = new Codec(2, messageShape)

/** Returns the maximum size of an update in a message. */
export function updateBytes({ address }: MemberUpdate): number {
  return 43 + new TextEncoder().encode(address).length
}

/** Maximum size of a message without its updates, in bytes. */
export const headBytesMax = 102 + ClusterLimits.memberAddressBytesMax

export function encodeMessage(message: MembershipMessage): Uint8Array {
  const updates = message.updates.map(
    ({ nodeId, state, incarnation, from, address }) =>
      [nodeId, memberStates.indexOf(state), incarnation >>> 0, from, address] as const,
  )
  return codec.encode({ ...message, updates })
}

/** Returns the message, or undefined for malformed bytes. */
export function decodeMessage(bytes: Uint8Array): MembershipMessage | undefined {
  const message = codec.decode(bytes)
  if (message === undefined) return undefined
  const updates = message.updates.map(([nodeId, state, incarnation, from, address]) => ({
    nodeId,
    state: memberStates[state]!,
    incarnation,
    from,
    address,
  }))
  return { ...message, updates }
}
