/** What a `ClusterMember` (member.ts) needs from the real or simulated node that runs it. */

import type { HashSeed } from '../base/hashing/key-hash.ts'
import type { LeadershipOptions } from '../buckets/strong/leadership.ts'
import type { PeerSettings } from '../cluster/cluster-peers.ts'
import type { RepairSettings } from '../cluster/repair/repair.ts'
import type { ChannelHandlers } from '../cluster/replica/peer-network.ts'
import type { Defer } from '../cluster/replica/peer-packets.ts'
import type { SharedReplicaMap } from '../cluster/replica/shared-replica-map.ts'
import type { NodeDescription, ReportRequest } from '../cluster/reports.ts'
import type { Topology } from '../cluster/topology/topology.ts'
import type { Durability } from '../config.ts'
import type { Allocate } from '../engine/storage/record.ts'
import type { KeyReader } from '../engine/storage/shard-reader.ts'
import type { Catalog, Clock, Crc32, Random, Shards } from '../env.ts'
import type { ActorId } from '../model/versions/version-set.ts'

export interface ClusterMemberOptions extends LeadershipOptions, PeerSettings, RepairSettings {
  readonly nodeId: string
  readonly clock: Clock
  readonly random: Random
  readonly catalog: Catalog
  readonly shards: Shards
  readonly readerOf: (shard: number) => KeyReader
  readonly hashSeed: HashSeed
  readonly crc32: Crc32
  readonly clusterKey: Uint8Array
  readonly durability: Durability
  /** Limit for values, in bytes. Buckets may only lower it. Default: `Limits.valueBytesDefault`. */
  readonly valueBytesMax?: number
  /**
   * The cluster to create if the catalog has none. Undefined: the node joins its seeds' cluster.
   */
  readonly founds: Topology | undefined
  /**
   * Whether the cluster is new and this node has never held any of its data, so that it cannot have
   * lost any. Default: false.
   */
  readonly isClusterNew?: boolean
  /** Identifies the data directory. If it has changed, the catalog is a copy, which may be old. */
  readonly directoryId?: string
  /** Added to the log positions of the shards, if the log was rewritten. Default: 0. */
  readonly positionOffset?: number
  /** The actor under which this process assigns dots, until the actor is replaced. */
  readonly actor: ActorId
  /** Called if no other member knows a later write of `actor`, so that the actor can be kept. */
  readonly trustActor: () => void
  /** Whether acknowledged writes may be lost, because they were not durable at the last stop. */
  readonly mayLackWrites?: boolean
  /** Addresses where other members may be. */
  readonly seeds: readonly string[]
  /** Limit for hints, exchanges and moves together. See `RepairBudget` for the default. */
  readonly repairBytesPerSecond?: number
  /**
   * Describes this node to operators, with its history after `sinceMs`, and its load if that is
   * requested.
   */
  readonly describe: (sinceMs: number | undefined, load: ReportRequest['load']) => NodeDescription
  /** Shows all threads of this node which requests need no other node. */
  readonly sharedReplicaMap: SharedReplicaMap
  /** Lets the requests and responses of one turn of the event loop share a packet. */
  readonly defer: Defer
  /** Allocates memory for values and contexts of responses. Default: a new array for each. */
  readonly allocate?: Allocate
  /** Returns whether this node was away, and has yet to learn what changed meanwhile. */
  readonly isCatchingUp?: () => boolean
  /** Handles the channels that belong to the caller. */
  readonly handlers?: ChannelHandlers
  /**
   * Called with the latest decided epoch, which may not be stored yet. All threads must use its buckets
   * and users. They must have no buckets before the first call, because they lack the cluster's key.
   */
  readonly learned?: (topology: Topology) => void
  /** Called when this node has stored another epoch, and switched to it. */
  readonly adopted?: (topology: Topology) => void
  /** Called when the node stops being idle. */
  readonly woke?: () => void
  /** Called each time another node shows a different topology for the same epoch. */
  readonly forked?: (epoch: number, nodeId: string) => void
}
