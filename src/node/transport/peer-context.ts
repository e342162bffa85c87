/** State and callbacks that the connections of a transport share. */

import type { Socket } from 'node:net'
import type { ByteBudget } from '../../base/memory/byte-budget.ts'
import type { VersionRange } from '../../cluster/cluster-version.ts'
import type { Peer, Respond } from '../../cluster/replica/peer-network.ts'
import type { Priority, Random } from '../../env.ts'
import type { Address } from './peer-address.ts'
import type { PeerCounters, PeerProblem } from './peer-counters.ts'

export type PeerContext = {
  readonly nodeId: string
  /** Returns the cluster versions that this node can use. */
  readonly versions: () => VersionRange
  /** Returns the address where other nodes reach this one. */
  readonly address: () => string
  readonly clusterId: () => string | undefined
  readonly nowMs: () => number
  readonly random: Random
  readonly counters: PeerCounters
  readonly sendBudget: ByteBudget
  readonly receiveBudget: ByteBudget
  /** Opens a connection. `ready` is called once it is writable. It ends only when both sides have ended it. */
  readonly dial: (address: Address, priority: Priority, ready: () => void) => Socket
  /** Returns whether the other end's certificate allows it to be this node. Always true without certificates. */
  readonly isProven: (socket: Socket, nodeId: string) => boolean
  /** `respond` sends on the message's connection. A message that is itself such a response has none. */
  readonly receive: (from: Peer, message: Uint8Array, respond: Respond | undefined) => void
  /** Called with each accepted message that never left this process. */
  readonly returned: (address: string, message: Uint8Array) => void
  /** Called when a connection was lost, so that messages sent to the address may not have arrived. */
  readonly lost: (address: string) => void
  /** Called if the node at an address belongs to another cluster. */
  readonly foundOtherCluster: (address: string, priority: Priority) => void
  /** Called if a proven member of another cluster expects one of its own here. Returns whether this node stops. */
  readonly givesWayTo: (member: { readonly clusterId: string; readonly address: string }) => boolean
  /** Called if the cluster of the node at an address can use only these versions, and this node none of them. */
  readonly foundOtherVersion: (address: string, versions: VersionRange) => void
  /** Logs why this node does not talk to a peer. `more` is added to the message. */
  readonly warn: (where: string, problem: PeerProblem, more?: string) => void
}
