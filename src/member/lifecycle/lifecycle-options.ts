/** What a member's lifecycle (member-lifecycle.ts) needs from the real or simulated node that runs it. */

import type { SunwiseError } from '../../base/errors.ts'
import type { PauseMonitor } from '../../base/pause-monitor.ts'
import type { ClusterVersion } from '../../cluster/cluster-version.ts'
import type { ClusterIdentity } from '../../cluster/membership/admission.ts'
import type { Topology, TopologyMember } from '../../cluster/topology/topology.ts'
import type { Creation, NewMember } from '../../cluster/topology/transitions.ts'
import type { Catalog, Clock, Done, Logger, Network, Random } from '../../env.ts'
import type { ClusterMember } from '../member.ts'
import type { ClusterMemberOptions } from '../member-options.ts'
import type { EmptyFounding } from './empty-founding.ts'
import type { EpochGateOptions } from './epoch-gate.ts'

/** The operator's settings for this node as a member. */
export type MemberSettings = {
  /** Addresses of members to join. If empty, the node continues in the cluster of its data, or founds one. */
  readonly join: readonly string[]
  /** The node's name. It can change at each start. Undefined keeps the current name. */
  readonly name?: string | undefined
  /** The node's site. Undefined: not set. A joining node then gets the default site. */
  readonly site?: string | undefined
  /** Replicas of a key are placed in different zones if there are enough. Empty if the operator set none. */
  readonly zone: string
  /** The node's share of the data relative to other nodes. Undefined: not set. A joining node then gets 1. */
  readonly weight?: number | undefined
  /** Whether joining waits until an operator adds the node. */
  readonly isManualJoin?: boolean | undefined
  /** Name or id of the member that this node replaces when it joins. Undefined: it replaces none. */
  readonly replaces?: string | undefined
}

/** This node as the topology should describe it. */
export type OwnEntry = NewMember & Pick<TopologyMember, 'site' | 'zone' | 'weight'>

/** Whether the node is a member of its cluster: not yet, now, or no longer. `noCluster`: it knows no cluster yet. */
export type MemberStatus = 'noCluster' | 'waiting' | 'member' | 'removed'

/** What a node remembers of its lifecycle, beside the topology. A write is durable at its callback. */
export type LifecycleRecord = {
  /** The path of the data directory, for messages. */
  readonly directory: string
  /** Whether the node has no data. */
  isEmpty(): boolean
  /** Returns the cluster that has admitted the node, or else the one that it would found. */
  cluster(): Omit<ClusterIdentity, 'clusterVersion'>
  /** Returns the buckets and users with which the node would found a cluster. */
  metadata(): Omit<Creation, 'clusterId' | 'member'>
  /** Undefined unless the node has founded a cluster alone and without data, and no operator has confirmed that. */
  emptyFounding(): EmptyFounding | undefined
  putEmptyFounding(founding: EmptyFounding, done: Done): void
  /** Whether a cluster has admitted the node. */
  isJoining(): boolean
  putJoining(cluster: ClusterIdentity, done: Done): void
  /** Whether the node was a member. If it no longer is, it was removed or evicted. */
  wasMember(): boolean
  putMember(done: Done): void
}

/** The connections to other nodes. */
export type LifecycleNetwork = Network & {
  /** Address where other nodes reach this one. */
  readonly address: string
  /**
   * Returns the newest cluster version that this node and the one at an address both support.
   * Undefined while not connected.
   */
  versionWith(address: string): number | undefined
  /** Opens a probe connection, which tells the node at an address that this one expects a member there. */
  probe(address: string): void
  /** Called when the node has joined a cluster. It then refuses nodes of other clusters. */
  setCluster(clusterId: string): void
}

/** The options that the lifecycle only passes on to the `ClusterMember`, such as its shards. */
export type MemberResources = Omit<
  ClusterMemberOptions,
  | Exclude<keyof LifecycleOptions, 'random'>
  | ('address' | 'seeds' | 'clusterKey' | 'founds' | 'isClusterNew' | 'isCatchingUp' | 'forked')
>

export type LifecycleOptions = Pick<EpochGateOptions, 'appliedEpoch' | 'usersVersion'> & {
  readonly nodeId: string
  readonly wanted: MemberSettings
  /** The command with which an operator founds a cluster at this node. */
  readonly initCommand: string
  readonly record: LifecycleRecord
  readonly catalog: Catalog
  readonly version: ClusterVersion
  readonly clock: Clock
  readonly pauses: PauseMonitor
  readonly random: Random
  readonly logger: Logger
  /** Not called before `MemberLifecycle.start`. */
  readonly network: () => LifecycleNetwork
  /** Finds out whether another process with this node's id responds at an address. */
  readonly findDuplicateAt: (address: string, done: (isFound: boolean) => void) => void
  /** Called once, when the node knows its cluster. */
  readonly resources: () => MemberResources
  /** Called with the member that was made from those resources. */
  readonly opened: (member: ClusterMember) => void
  /** Called when the node has stored another epoch, and switched to it. */
  readonly adopted: (topology: Topology) => void
  readonly statusChanged: (status: MemberStatus) => void
  /** Called at most once, when the process must stop. */
  readonly failed: (error: SunwiseError) => void
}
