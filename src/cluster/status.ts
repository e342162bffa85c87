/**
 * The document of `GET /v1/status`. The server words every sentence, so that the command line and
 * the console show the same. Times are milliseconds since 1970. This file imports nothing, because
 * the console uses it in the browser.
 */

/**
 * `busy`: nothing is wrong, and tasks run. `warning`: an operator should act. `critical`: requests
 * fail now, or a node refuses them.
 */
export const healthLevels = ['ok', 'busy', 'warning', 'critical'] as const
export type Health = (typeof healthLevels)[number]

export type Problem = {
  /** Identifies the problem for scripts, such as `down` or `diskFull`. */
  readonly kind: string
  readonly severity: 'warning' | 'critical'
  /** Name of the node. Undefined for a problem of the whole cluster. */
  readonly node?: string | undefined
  /** Set for a problem of a whole site. */
  readonly site?: string | undefined
  readonly sinceMs: number
  /** What is wrong, as a clause that names the node: "n2 is down". */
  readonly message: string
  /** What to do, as sentences. */
  readonly advice: string
}

/** Something that an operator should know, but that is no fault. It leaves the health as it is. */
export type StatusNote = {
  /** Identifies the note for scripts: `fewCopies`, `waitingNode` or `waitingNodeDown`. */
  readonly kind: string
  /** With `fewCopies`: the site that has fewer nodes than replicas, and the copies of a key there. */
  readonly site?: string
  readonly copies?: number
  /** A clause: "each key has only 2 copies instead of 3". */
  readonly message: string
  /** What follows from that and what to do, as sentences. */
  readonly advice: string
}

/** `write`: a write that adds data. */
export const impactOperations = ['read', 'write', 'delete'] as const
export type ImpactOperation = (typeof impactOperations)[number]

/** `degrade`: the operations succeed without a majority of the replicas. */
export const impactEffects = ['fail', 'degrade'] as const
export type ImpactEffect = (typeof impactEffects)[number]

/** Operations that fail or are degraded now, at the `r` and `w` of their buckets. */
export type Impact = {
  readonly effect: ImpactEffect
  /** The sites whose nodes receive these operations. Nothing is known of a site that is isolated. */
  readonly sites: readonly string[]
  readonly operations: readonly ImpactOperation[]
  readonly buckets: readonly string[]
  /** The partitions of the affected keys. `share` is their share of all partitions, from 0 to 1. */
  readonly partitions: readonly number[]
  readonly share: number
  /** A clause: "reads fail for 25 % of the keys in all buckets". */
  readonly message: string
}

/** Estimates that count each key once, without its replicas. Deleted and expired keys do not count. */
export type BucketSize = {
  readonly name: string
  readonly keys: number
  /** Size of the keys, their values and their versions, without compression. */
  readonly bytes: number
  /** How many of the keys will expire, and the mean time that they have left. */
  readonly expiringKeys: number
  readonly meanTtlMs: number
}

export const taskKinds = ['moves', 'repair', 'resync', 'hints', 'leftOver'] as const

/** Long-running work. */
export type Task = {
  readonly kind: (typeof taskKinds)[number]
  /** A clause: "n4 is joining". */
  readonly about: string
  /** Name of the node that catches up or hands over. Undefined for work of the whole cluster. */
  readonly node?: string | undefined
  /** Set if a whole site catches up. */
  readonly site?: string | undefined
  readonly done: number
  readonly total: number
  readonly unit: string
  readonly sinceMs: number
  /** Time left. Undefined while the task is stuck, or too new for an estimate. */
  readonly etaMs?: number | undefined
  /** Why the task makes no progress, as clauses: "n2 is down". Empty while the task progresses. */
  readonly waitsOn: readonly string[]
}

export type StatusSample = {
  readonly atMs: number
  readonly readsPerSecond: number
  readonly writesPerSecond: number
  readonly errorsPerSecond: number
  readonly p99Ms: number
  readonly diskBytes: number
  readonly memoryBytes: number
}

export type StatusEvent = {
  readonly atMs: number
  readonly level: string
  readonly event: string
  /** The node that logged the event. */
  readonly node: string
  readonly message: string
}

/** What a node measures. A new figure needs a line here, and a value in node-metrics.ts. */
export type NodeFigures = {
  readonly startedMs: number
  /** An estimate that counts every replica on this node. */
  readonly keys: number
  /** Size of the data, without logs and free space in memory. */
  readonly dataBytes: number
  readonly diskBytes: number
  /** Free disk space, or 0 if the file system does not report it. */
  readonly diskFreeBytes: number
  /** Resident memory of the process. In an embedded store that includes the application. */
  readonly memoryBytes: number
  /** Resident memory to plan for: `--memory` plus the runtime, without an application. */
  readonly memoryBytesMax: number
  /** The partitions in which the node leads strong buckets, as far as it knows. */
  readonly ledPartitions: number
  /** Degraded responses to the node's clients since its start. A page of a list is one read. */
  readonly degradedReads: number
  readonly degradedWrites: number
}

/** What a node reports about itself. A node that is down keeps its last known values, but leads nothing. */
type NodeFacts = NodeFigures & {
  /**
   * The release that the node runs, with its commit after a "+" if that is known, and the cluster
   * versions that it supports.
   */
  readonly version: string
  readonly clusterVersions: { readonly oldest: number; readonly newest: number }
  /** Where clients and browsers reach the node. Undefined if it serves no HTTP. */
  readonly url?: string | undefined
}

export const healingStates = ['due', 'waits', 'rebuilding'] as const

/** Why a member loses its partitions. `removal` also stands for a leave that the member did not finish. */
export const healingChanges = ['eviction', 'replacement', 'removal'] as const
export type HealingChange = (typeof healingChanges)[number]

/** What the cluster does about a member that is down. The advice of its problem says the same in words. */
export type NodeHealing =
  /** The member is evicted or replaced in `dueInMs`, unless it returns. `afterJoin`: a join must end first. */
  | {
      readonly state: 'due'
      readonly change: Exclude<HealingChange, 'removal'>
      readonly dueInMs: number
      readonly afterJoin?: true
    }
  /** Its eviction waits. docs/operations/healing.md lists the reasons. `why` is a clause. */
  | { readonly state: 'waits'; readonly reason: string; readonly why: string; readonly advice: string }
  /**
   * The others rebuild its replicas, unless too few are left for that (`lacksNodes`). `blocked`
   * names the nodes that this waits for, and what to do.
   */
  | {
      readonly state: 'rebuilding'
      readonly change: HealingChange
      readonly blocked?: string | undefined
      readonly lacksNodes?: true
    }

/** Ends the first part of a summary if every problem ends by itself. */
export const noActionNeeded = 'You need not do anything.'

/** The facts are missing if the node has not responded since the serving node started. */
export type NodeStatus = Partial<NodeFacts> & {
  /** The node's name, or its id if it has no name. */
  readonly name: string
  readonly nodeId: string
  /** `standalone`: outside a cluster. `waiting`: not yet, or no longer, a member. */
  readonly state: 'normal' | 'joining' | 'leaving' | 'standalone' | 'waiting'
  /** `down`: the node does not respond to the serving node. It may be stopped, paused or isolated. */
  readonly liveness: 'up' | 'down'
  /** Why a node that is up does not serve in full, in a word or two: "disk full". */
  readonly condition?: { readonly text: string; readonly severity: Exclude<Health, 'ok'> } | undefined
  /** Undefined while the node is up, or the node that decides about evictions has not reported on it. */
  readonly healing?: NodeHealing | undefined
  /** When the node's `liveness` last changed. */
  readonly sinceMs: number
  /** The address at which other nodes reach the node. */
  readonly address?: string | undefined
  readonly site: string
  /** The node's zone, or an empty string if it has none. */
  readonly zone: string
  /** Number of partitions of which the node holds a replica. */
  readonly partitions: number
  /** The kinds of the node's entries in `ClusterStatus.problems`. */
  readonly problems: readonly string[]
  /** The node's samples and events after the time in `?since=MS`, oldest first. Absent without that parameter. */
  readonly samples?: readonly StatusSample[] | undefined
  readonly events?: readonly StatusEvent[] | undefined
}

/** Returns a node's release with its cluster versions, such as "0.2.0+84c3c94a (v1-v2)", if known. */
export function buildOf({ version, clusterVersions }: NodeStatus): string | undefined {
  if (clusterVersions === undefined) return undefined
  const { oldest, newest } = clusterVersions
  return `${version} (v${oldest}${newest > oldest ? `-v${newest}` : ''})`
}

export type SiteStatus = {
  readonly name: string
  /** Whether the site is the home of strong buckets. */
  readonly isHome: boolean
  /** Number of its members, and of those that respond to the serving node. */
  readonly nodes: number
  readonly nodesUp: number
  /**
   * Age of the oldest write of other sites that this site has not confirmed, or 0. Undefined if no
   * node of another site responds.
   */
  readonly lagMs?: number | undefined
}

/** The simulated link of `dev --sites`. A network partition separates `site` from the other sites. */
export type DevLink = { readonly site: string; readonly isCut: boolean; readonly roundTripMs: number }

export type ClusterStatus = {
  readonly atMs: number
  /** Name of the serving node. */
  readonly node: string
  /** Epoch of the topology. 0 outside a cluster. */
  readonly epoch: number
  /** The cluster version whose formats the nodes write and send. */
  readonly clusterVersion: number
  /** The replicas that a key has if there are enough nodes. */
  readonly replicationFactor: number
  readonly health: Health
  /** A text that says that all is well, or else what fails for clients, why and since when, and what to do. */
  readonly summary: string
  /** The number of partitions that have a replica on a node that is down. */
  readonly partitionsLackingCopy: number
  /** The failing operations, then the degraded ones. Of each, the largest share is first. */
  readonly impacts: readonly Impact[]
  /** Worst first. */
  readonly problems: readonly Problem[]
  /** Missing if the serving node is of release 0.1. */
  readonly notes?: readonly StatusNote[]
  readonly tasks: readonly Task[]
  /** Sorted by name. Empty outside a cluster. */
  readonly sites: readonly SiteStatus[]
  /** Sorted by name. Other nodes that cannot join come last. */
  readonly nodes: readonly NodeStatus[]
  /** The buckets that the user may see. Empty on a node that waits for a cluster. */
  readonly buckets: readonly BucketSize[]
  /** Only on the nodes of `dev --sites`. */
  readonly devLink?: DevLink | undefined
}
