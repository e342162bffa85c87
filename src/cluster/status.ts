/**
 * The document of `GET /v1/status`. The server words every sentence, so that the command line and
 * the console show the same. Times are milliseconds since 1970. The console uses this file in the
 * browser, which limits its imports.
 */
import {
  anyOf,
  boolean,
  enumOf,
  integer,
  type JsonOf,
  listOf,
  number,
  type ObjectOf,
  objectOf,
  optional,
  partial,
  text,
} from '../base/json-schema.ts'

/**
 * `busy`: nothing is wrong, and tasks run. `warning`: an operator should act. `critical`: requests
 * fail now, or a node refuses them.
 */
export const healthLevels = ['ok', 'busy', 'warning', 'critical'] as const
export type Health = (typeof healthLevels)[number]

export type Problem = JsonOf<typeof problem>
const problem = objectOf({
  /** Identifies the problem for scripts, such as `down` or `diskFull`. */
  kind: text,
  severity: enumOf(['warning', 'critical']),
  /** Name of the node. Undefined for a problem of the whole cluster. */
  node: optional(text),
  /** Set for a problem of a whole site. */
  site: optional(text),
  sinceMs: integer,
  /** What is wrong, as a clause that names the node: "n2 is down". */
  message: text,
  /** What to do, as sentences. */
  advice: text,
})

/** Something that an operator should know, but that is no fault. It leaves the health as it is. */
export type StatusNote = JsonOf<typeof noteSchema>
export const noteSchema = objectOf({
  /** Identifies the note for scripts: `fewCopies`, `waitingNode` or `waitingNodeDown`. */
  kind: text,
  /** With `fewCopies`: the site that has fewer nodes than replicas, and the copies of a key there. */
  site: optional(text),
  copies: optional(integer),
  /** A clause: "each key has only 2 copies instead of 3". */
  message: text,
  /** What follows from that and what to do, as sentences. */
  advice: text,
})

/** `write`: a write that adds data. */
export const impactOperations = ['read', 'write', 'delete'] as const
export type ImpactOperation = (typeof impactOperations)[number]

/** `degrade`: the operations succeed without a majority of the replicas. */
export const impactEffects = ['fail', 'degrade'] as const
export type ImpactEffect = (typeof impactEffects)[number]

/** Operations that fail or are degraded now, at the `r` and `w` of their buckets. */
export type Impact = JsonOf<typeof impact>
const impact = objectOf({
  effect: enumOf(impactEffects),
  /** The sites whose nodes receive these operations. Nothing is known of a site that is isolated. */
  sites: listOf(text),
  operations: listOf(enumOf(impactOperations)),
  buckets: listOf(text),
  /** The partitions of the affected keys. `share` is their share of all partitions, from 0 to 1. */
  partitions: listOf(integer),
  share: number,
  /** A clause: "reads fail for 25 % of the keys in all buckets". */
  message: text,
})

/** Estimates that count each key once, without its replicas. Deleted and expired keys do not count. */
export type BucketSize = JsonOf<typeof bucketSize>
const bucketSize = objectOf({
  name: text,
  keys: integer,
  /** Size of the keys, their values and their versions, without compression. */
  bytes: integer,
  /** How many of the keys will expire, and the mean time that they have left. */
  expiringKeys: integer,
  meanTtlMs: integer,
})

/** The tasks of which each node reports its own part. */
export const backlogKinds = ['moves', 'repair', 'resync', 'hints', 'leftOver'] as const

/** Long-running work. */
export type Task = JsonOf<typeof task>
const task = objectOf({
  kind: enumOf([...backlogKinds, 'compact']),
  /** A clause: "n4 is joining". */
  about: text,
  /** Name of the node that catches up or hands over. Undefined for work of the whole cluster. */
  node: optional(text),
  /** Set if a whole site catches up. */
  site: optional(text),
  done: integer,
  total: integer,
  unit: text,
  sinceMs: integer,
  /** Time left. Undefined while the task is stuck, or too new for an estimate. */
  etaMs: optional(integer),
  /** Why the task makes no progress, as clauses: "n2 is down". Empty while the task progresses. */
  waitsOn: listOf(text),
})

export type StatusSample = JsonOf<typeof sample>
const sample = objectOf({
  atMs: integer,
  readsPerSecond: number,
  writesPerSecond: number,
  errorsPerSecond: number,
  p99Ms: number,
  diskBytes: integer,
  memoryBytes: integer,
})

export type StatusEvent = JsonOf<typeof event>
const event = objectOf({
  atMs: integer,
  level: text,
  event: text,
  /** The node that logged the event. */
  node: text,
  message: text,
})

/** What a node measures. A new figure needs a line here, and a value in node-metrics.ts. */
export type NodeFigures = ObjectOf<typeof figures>
const figures = {
  startedMs: integer,
  /** An estimate that counts every replica on this node. */
  keys: integer,
  /** Size of the data, without logs and free space in memory. */
  dataBytes: integer,
  diskBytes: integer,
  /** Free disk space, or 0 if the file system does not report it. */
  diskFreeBytes: integer,
  /** Resident memory of the process. In an embedded store that includes the application. */
  memoryBytes: integer,
  /** Resident memory to plan for: `--memory` plus the runtime, without an application. */
  memoryBytesMax: integer,
  /** The partitions in which the node leads strong buckets, as far as it knows. */
  ledPartitions: integer,
  /** Degraded responses to the node's clients since its start. A page of a list is one read. */
  degradedReads: integer,
  degradedWrites: integer,
}

/** What a node reports about itself. A node that is down keeps its last known values, but leads nothing. */
const facts = {
  ...figures,
  /**
   * The release that the node runs, with its commit after a "+" if that is known, and the cluster
   * versions that it supports.
   */
  version: text,
  clusterVersions: objectOf({ oldest: integer, newest: integer }),
  /** Where clients and browsers reach the node. Undefined if it serves no HTTP. */
  url: optional(text),
  /** 1 if any process could join through its peer port (node/peer-security.ts), else missing. */
  openPeerPort: integer,
}

/** Why a member loses its partitions. `removal` also stands for a leave that the member did not finish. */
export const healingChanges = ['eviction', 'replacement', 'removal'] as const
export type HealingChange = (typeof healingChanges)[number]

/** What the cluster does about a member that is down. The advice of its problem says the same in words. */
export type NodeHealing = JsonOf<typeof healing>
const healing = anyOf(
  // The member is evicted or replaced in `dueInMs`, unless it returns. `afterJoin`: a join must end first.
  objectOf({
    state: enumOf(['due']),
    change: enumOf(['eviction', 'replacement']),
    dueInMs: integer,
    afterJoin: optional(boolean),
  }),
  // Its eviction waits. docs/operations/healing.md lists the reasons. `why` is a clause.
  objectOf({ state: enumOf(['waits']), reason: text, why: text, advice: text }),
  // The others rebuild its replicas, unless too few are left for that (`lacksNodes`). `blocked`
  // names the nodes that this waits for, and what to do.
  objectOf({
    state: enumOf(['rebuilding']),
    change: enumOf(healingChanges),
    blocked: optional(text),
    lacksNodes: optional(boolean),
  }),
)

/** Ends the first part of a summary if every problem ends by itself. */
export const noActionNeeded = 'You need not do anything.'

/** The facts are missing if the node has not responded since the serving node started. */
export type NodeStatus = JsonOf<typeof nodeStatus>
const nodeStatus = objectOf({
  ...partial(facts),
  /** The node's name, or its id if it has no name. */
  name: text,
  nodeId: text,
  /** `standalone`: outside a cluster. `waiting`: not yet, or no longer, a member. */
  state: enumOf(['normal', 'joining', 'leaving', 'standalone', 'waiting']),
  /** `down`: the node does not respond to the serving node. It may be stopped, paused or isolated. */
  liveness: enumOf(['up', 'down']),
  /** Why a node that is up does not serve in full, in a word or two: "disk full". */
  condition: optional(objectOf({ text, severity: enumOf(['busy', 'warning', 'critical']) })),
  /** Undefined while the node is up, or the node that decides about evictions has not reported on it. */
  healing: optional(healing),
  /** When the node's `liveness` last changed. */
  sinceMs: integer,
  /** The address at which other nodes reach the node. */
  address: optional(text),
  site: text,
  /** The node's zone, or an empty string if it has none. */
  zone: text,
  /** Number of partitions of which the node holds a replica. */
  partitions: integer,
  /** The kinds of the node's entries in `ClusterStatus.problems`. */
  problems: listOf(text),
  /** The node's samples and events after the time in `?since=MS`, oldest first. Absent without that parameter. */
  samples: optional(listOf(sample)),
  events: optional(listOf(event)),
})

/** Returns a node's release with its cluster versions, such as "0.2.0+84c3c94a (v1-v2)", if known. */
export function buildOf({ version, clusterVersions }: NodeStatus): string | undefined {
  if (clusterVersions === undefined) return undefined
  const { oldest, newest } = clusterVersions
  return `${version} (v${oldest}${newest > oldest ? `-v${newest}` : ''})`
}

export type SiteStatus = JsonOf<typeof siteStatus>
const siteStatus = objectOf({
  name: text,
  /** Whether the site is the home of strong buckets. */
  isHome: boolean,
  /** Number of its members, and of those that respond to the serving node. */
  nodes: integer,
  nodesUp: integer,
  /**
   * Age of the oldest write of other sites that this site has not confirmed, or 0. Undefined if no
   * node of another site responds.
   */
  lagMs: optional(integer),
})

/** The simulated link of `dev --sites`. A network partition separates `site` from the other sites. */
export type DevLink = JsonOf<typeof devLinkSchema>
export const devLinkSchema = objectOf({ site: text, isCut: boolean, roundTripMs: integer })

export type ClusterStatus = JsonOf<typeof statusSchema>
export const statusSchema = objectOf({
  atMs: integer,
  /** Name of the serving node. */
  node: text,
  /** Epoch of the topology. 0 outside a cluster. */
  epoch: integer,
  /** The cluster version whose formats the nodes write and send. */
  clusterVersion: integer,
  /** The replicas that a key has if there are enough nodes. */
  replicationFactor: integer,
  health: enumOf(healthLevels),
  /** A text that says that all is well, or else what fails for clients, why and since when, and what to do. */
  summary: text,
  /** The number of partitions that have a replica on a node that is down. */
  partitionsLackingCopy: integer,
  /** The failing operations, then the degraded ones. Of each, the largest share is first. */
  impacts: listOf(impact),
  /** Worst first. */
  problems: listOf(problem),
  notes: listOf(noteSchema),
  tasks: listOf(task),
  /** Sorted by name. Empty outside a cluster. */
  sites: listOf(siteStatus),
  /** Sorted by name. Other nodes that cannot join come last. */
  nodes: listOf(nodeStatus),
  /** The buckets that the user may see. Empty on a node that waits for a cluster. */
  buckets: listOf(bucketSize),
  /** Only on the nodes of `dev --sites`. */
  devLink: optional(devLinkSchema),
})
