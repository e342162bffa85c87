/** The transport of a member, as member-runner.ts uses it. tcp-peers.ts opens the real one. */

import type { VersionRange } from '../../cluster/cluster-version.ts'
import type { Peer, Respond } from '../../cluster/replica/peer-network.ts'
import type { Logger, Priority } from '../../env.ts'
import type { ForeignMember } from '../../member/lifecycle/empty-founding.ts'
import type { LifecycleNetwork } from '../../member/lifecycle/lifecycle-options.ts'
import type { PeerTraffic } from '../transport/peer-counters.ts'

/** Exchanges messages with other nodes. */
export type Peers = LifecycleNetwork & {
  /** Returns counters of the traffic with other nodes. */
  traffic(): PeerTraffic
  /** Returns a text for each peer with which a handshake was refused recently. */
  refusals(): readonly string[]
  /** Returns the bytes that wait on the bulk connection to an address. */
  queueBytesOf(address: string): number
  /**
   * Returns whether another process with this node's id responds at an address. False after some
   * seconds without a response.
   */
  hasDuplicateAt(address: string): Promise<boolean>
  /** Called when the cluster version has risen. The node then refuses nodes that support none of these. */
  setVersions(versions: VersionRange): void
  close(): Promise<void>
}

export type OpenPeers = (options: {
  readonly nodeId: string
  /** Undefined if the node has not joined a cluster. */
  readonly clusterId: string | undefined
  /** The cluster versions that the node can use. */
  readonly versions: VersionRange
  readonly received: (from: Peer, bytes: Uint8Array, respond: Respond | undefined) => void
  /** Called with each accepted message that was not sent, because the other node was unreachable. */
  readonly returned: (address: string, bytes: Uint8Array) => void
  /** Called when a connection was lost (cluster-peers.ts: lost). */
  readonly lost: (address: string) => void
  /**
   * Called after each attempt to reach an address where a node of another cluster responds. The two
   * nodes exchange no messages.
   */
  readonly foundOtherCluster: (address: string, priority: Priority) => void
  /** Called likewise if the cluster there can use only these versions, and this node none of them. */
  readonly foundOtherVersion: (address: string, versions: VersionRange) => void
  /** See `MemberLifecycle.givesWayTo`. */
  readonly givesWayTo: (member: ForeignMember) => boolean
  /** Returns the name of the node that the topology has at an address. */
  readonly nameAt?: (address: string) => string | undefined
  readonly logger: Logger
}) => Promise<Peers>
