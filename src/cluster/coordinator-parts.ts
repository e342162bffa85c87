/**
 * Declares the services and the state that all reads and writes of a coordinator share.
 * buckets/coordinator.ts creates them once, and passes them to each operation.
 */

import type { SunwiseError } from '../base/errors.ts'
import type { ByteBudget } from '../base/memory/byte-budget.ts'
import type { PauseMonitor } from '../base/pause-monitor.ts'
import type { Durability } from '../config.ts'
import type { KeyRecord } from '../engine/frames/key-record.ts'
import type { Operation, OperationPool } from '../engine/frames/operation.ts'
import type { Service } from '../engine/frames/request-frame.ts'
import type { Clock, Random } from '../env.ts'
import type { ResolvedBucket } from '../model/requests.ts'
import type { ActorRegistry } from '../model/versions/actor-registry.ts'
import type { SlowNodes } from './membership/slow-nodes.ts'
import type { Acceptor } from './replica/acceptor.ts'
import type { HintSink } from './replica/replica.ts'
import type { ReplicaMap } from './replica/replica-map.ts'
import type { ReplicaPlans } from './replica/replica-plan.ts'
import type { ReplicaWaits } from './replica-waits.ts'
import type { ResponseTimes } from './response-times.ts'
import type { SiteLinks } from './site-links.ts'

export type CoordinatorOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly pauses: PauseMonitor
  readonly random: Random
  /** Returns the current topology. */
  readonly replicaMap: () => ReplicaMap
  readonly replicaPlans: ReplicaPlans
  readonly replicas: { of(node: string): Service }
  readonly hints: HintSink
  readonly slowNodes: Pick<SlowNodes, 'stateOf' | 'hasAny'>
  /** Runs `load` requests (bulk/bulk-loads.ts). Without it, they are refused. */
  readonly bulkLoads?: Service
  /** The terms below which this node refuses the leaders of strong buckets (replica/acceptor.ts). */
  readonly promisedTerms: Pick<Acceptor, 'of' | 'highestOf' | 'learn' | 'promise'>
  /** Returns a bucket of the current topology. The object is the same until a bucket changes. */
  readonly bucketOf: (id: number) => ResolvedBucket | undefined
  /** Durability of repairs in buckets that do not set one. */
  readonly durability: Durability
  /** Returns whether this node was away, and has yet to learn what changed meanwhile. */
  readonly isCatchingUp?: () => boolean
  /** Maximum memory of unfinished requests. Default: `ThreadLimits.pendingBytesMax`. */
  readonly pendingBytesMax?: number
}

/**
 * Returns counters for the ways to settle a read that its first quorum could not settle. `quorum`:
 * a further replica agreed. `median`: the read returned the median of blind versions. `repair`: the
 * read repaired stale replicas. `proof`: a replica proved that a record of an earlier term is
 * chosen, which means that every later leader will start from it. `leader`: the read asked the
 * leader. One read can count twice, such as for `quorum` and `proof`.
 */
export const noSettlements = () => ({ quorum: 0, median: 0, repair: 0, proof: 0, leader: 0 })
export const readSettlements = Object.keys(noSettlements()) as (keyof CoordinatorParts['settledReads'])[]

export type CoordinatorParts = CoordinatorOptions & {
  /** Resolves the actor indices in decoded version sets. */
  readonly actors: ActorRegistry
  /** A scratch record that all operations share. A method must finish with it before it returns. */
  readonly record: KeyRecord
  readonly readTimes: ResponseTimes
  readonly replicaWaits: ReplicaWaits
  /** Number of reads that their first quorum could not settle, by what settled them. */
  readonly settledReads: ReturnType<typeof noSettlements>
  /** Replicas whose dot bounds agreed with the record of another. */
  readonly confirmations: { dots: number }
  readonly budget: ByteBudget
  /**
   * Returns a new pool, whose operations get the coordinator's ticks. It uses the coordinator's
   * `budget` unless it is given another.
   */
  readonly poolOf: <Type extends Operation>(create: () => Type, budget?: ByteBudget) => OperationPool<Type>
  readonly siteLinks: Pick<SiteLinks, 'send'>
  /** Returns why a new request of this size is refused, or undefined if it is accepted. */
  readonly refusal: (bytes: number) => SunwiseError | undefined
}
