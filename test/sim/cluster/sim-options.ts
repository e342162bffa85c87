/** The settings and the result of a simulated run. */
import type { LimitName } from '../../../deploy/limit-groups.ts'
import type { Durability } from '../../../src/config.ts'
import type { Counts } from '../../support/counts.ts'
import type { FaultKind } from './faults/fault-kinds.ts'
import type { Feature } from './workload.ts'

export type ClusterSimOptions = {
  readonly seed: string
  readonly nodes: number
  readonly operations: number
  readonly faults: readonly FaultKind[]
  /** Maximum number of changes of members or replicas. Default: as many as faults are drawn. */
  readonly changesMax?: number
  /** Replicas per key at the start. Default: 3, or the number of nodes if that is lower. */
  readonly replicationFactor?: number
  /** With `strong`, the clients are those of strong-workload.ts. Default: available. */
  readonly consistency?: 'available' | 'strong'
  /** Adds a second bucket of the same kind. */
  readonly hasOtherBucket?: boolean
  /** Number of tags that the keys of strong buckets have. Default: 1. */
  readonly tags?: number
  /** Maximum time that a node's commit to its catalog takes. Default: it ends at once. */
  readonly commitMsMax?: number
  /** Number of initial members, starting with the first node. Others may join. Default: all. */
  readonly members?: number
  /** The first topology is placed as in production. By default, a partition is on consecutive nodes. */
  readonly isPlaced?: boolean
  /** Time after which the cluster evicts a member that is down. Default: it never does. */
  readonly healAfterMs?: number
  /** The cluster has 64 partitions while it runs, so that an eviction is cheap. */
  readonly hasFewPartitions?: boolean
  readonly durability?: Durability
  /** The number of nodes in each site, which add up to `nodes`. Default: all are in one site. */
  readonly sites?: readonly number[]
  /** Time of a message between sites. Default: 40 ms. */
  readonly linkMs?: number
  /** Whether strong buckets span the sites at the start. */
  readonly spans?: boolean
  /** Whether the default bucket has the level `prefer-quorum`. Otherwise it has `quorum`. */
  readonly degrades?: boolean
  /** Level of writes in the default bucket. Default: a quorum. */
  readonly w?: 'one' | 'quorum'
  /** With `merge`, the clients are those of merging-workload.ts. Default: siblings. */
  readonly conflict?: 'siblings' | 'lww' | 'merge'
  /** Lower limits on the recent writes of a key in a merging bucket. Requests may then fail. */
  readonly mergingLimits?: { readonly recentWritesBytesMax: number; readonly hedgedWritesBytesMax: number }
  /** Clients use hundreds of keys, with many times more data than fits into memory. */
  readonly hasManyKeys?: boolean
  /** Nodes flush all the time, and keys are read once they are in tables (cold-keys.ts). */
  readonly hasColdKeys?: boolean
  /** Replicas give dot bounds even for keys that they lack, as after a false positive of a filter. */
  readonly hasFalsePositives?: boolean
  /** Limits of src/config.ts that are lower in this run. */
  readonly limits?: Partial<Record<LimitName, number>>
  /** Lets small data be compacted like large data (TablesOptions). */
  readonly sliceBytesMin?: number
  /** Nodes have enough memory for keys in all partitions. */
  readonly hasMoreMemory?: boolean
  /** Keys that clients use. Default: some dozens in four partitions. */
  readonly keys?: readonly string[]
  readonly clients?: number
  /** All clients of a node use one connection, so that it combines their writes. Not with `impatience`. */
  readonly sharesConnections?: boolean
  /** Size of each value in bytes. Default: 1000. */
  readonly valueBytes?: number
  /** Maximum milliseconds between a response and the client's next operation. Default: a few. */
  readonly thinkMsMax?: number
  /** Faults strike this many times as often as usual. Default: 1. */
  readonly faultRate?: number
  /** Slow links delay only merges, so a replica that is behind can still coordinate at full speed. */
  readonly lagsOnlyMerges?: boolean
  /** With the fault `lag`, one in this many links is slow. Default: 3. */
  readonly lagOneIn?: number
  /** Clients read this many times less often than usual. Reads repair replicas, which hides faults. */
  readonly readsOneIn?: number
  /** Clients read a key before they write it, and always send the context. */
  readonly hasOnlyContexts?: boolean
  /** Clients never send a context. */
  readonly hasNoContexts?: boolean
  /** Share of deletes among the writes. Default: 25. */
  readonly deletePercent?: number
  /** Maximum offset of a clock with the fault `offset`. Default: 240. */
  readonly offsetMsMax?: number
  /**
   * Nodes use the time that they agree on, as in production. By default each uses its machine's
   * clock, which tests that the order of writes does not depend on that agreement.
   */
  readonly usesStoreTime?: boolean
  /** What clients do beside reads, writes and deletes. Default: nothing. */
  readonly features?: readonly Feature[]
  /** Number of clients that repeatedly list all keys, each page from another node. Default: none. */
  readonly listers?: number
  /** The listers count the keys instead. */
  readonly counts?: boolean
  /** The listers scan at this level, as backups do. */
  readonly scans?: 'quorum' | 'all'
  /** Number of clients that watch a key or a prefix of the default bucket. Default: none. */
  readonly watchers?: number
  /** Pauses of nodes and links take between 1 s and this many milliseconds. Default: up to 4 s. */
  readonly absenceMsMax?: number
  /** Milliseconds between two exchanges of a node. */
  readonly exchangePauseMs?: number
  /** Milliseconds between two stability rounds of a node. Default: twice that between exchanges. */
  readonly stabilityPauseMs?: number
  /** Limits of all repair traffic (hints, exchanges, moves) and of hints. Default: as in production. */
  readonly repairBytesPerSecond?: number
  readonly hintBytesMax?: number
  /** A lower limit on the age of hints. */
  readonly hintLimits?: { readonly hintAgeMsMax: number }
  /** How long a node must be healthy before it leads its partitions again. Default: as in production. */
  readonly leadershipWaitMs?: number | undefined
  /** Milliseconds until writes below `sync` are on stable storage. Default: 100. */
  readonly syncIntervalMs?: number
  /** Makes every iteration take equally long, so the order of responses does not depend on the seed. */
  readonly isSteady?: boolean
}

export type ClusterSimResult = {
  readonly seed: string
  readonly nodes: number
  readonly ops: number
  readonly acked: number
  readonly faults: Counts
  readonly evictions: number
  /** See `SimNode.declarations`. */
  readonly declarations: Counts
  /** Shows how often the run used each rule for reads (src/buckets/available/reads.ts). */
  readonly settledReads: Counts
  /** See `SimNode.confirmations` and `BoundsOracle.counts`. */
  readonly coldReads: Counts
  readonly hash: string
  readonly violations: readonly string[]
  readonly simulatedSeconds: number
  readonly wallSeconds: number
}
