/**
 * The document of `GET /v1/status`. The server words every sentence, so that the command line and
 * the console show the same. Times are milliseconds since 1970. This file imports nothing, because
 * the console uses it in the browser.
 */

/**
 * `busy`: nothing is wrong, and tasks run. `warning`: an operator should act. `critical`: requests
 * fail now.
 */
export const healthLevels = ['ok', 'busy', 'warning', 'critical'] as const
export type Health = (typeof healthLevels)[number]

export type Problem = {
  /** For scripts, such as `down` or `diskFull`. */
  readonly kind: string
  readonly severity: 'warning' | 'critical'
  /** Name of the node. Undefined for a problem of the whole cluster. */
  readonly node?: string | undefined
  readonly sinceMs: number
  /** What is wrong, as a clause that names the node: "n2 is down". */
  readonly message: string
  /** What to do, as sentences. */
  readonly advice: string
}

export const taskKinds = ['moves', 'repair', 'resync', 'hints', 'leftOver'] as const

/** Long-running work. */
export type Task = {
  readonly kind: (typeof taskKinds)[number]
  /** A clause: "n4 is joining". */
  readonly about: string
  /** Name of the node that catches up or hands over. Undefined for work of the whole cluster. */
  readonly node?: string | undefined
  readonly done: number
  readonly total: number
  readonly unit: string
  readonly sinceMs: number
  /** Time left. Undefined while the task is stalled, or too young for an estimate. */
  readonly etaMs?: number | undefined
  /** Why the task makes no progress, as clauses: "n2 is down". Empty while it does. */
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
  /** 0 if the file system does not tell. */
  readonly diskFreeBytes: number
  /** Resident memory of the process. In an embedded store that includes the application. */
  readonly memoryBytes: number
  /** Resident memory to plan for: `--memory` plus the runtime, without an application. */
  readonly memoryBytesMax: number
}

/** What a node reports about itself. For a node that is down, these are its last known values. */
export type NodeFacts = NodeFigures & {
  readonly version: string
  /** Where clients and browsers reach the node. Undefined if it serves no HTTP. */
  readonly url?: string | undefined
}

/** The facts are missing if the node has not responded since the serving node started. */
export type NodeStatus = Partial<NodeFacts> & {
  /** The node's id if it has no name. */
  readonly name: string
  readonly nodeId: string
  /** `standalone`: outside a cluster. `waiting`: not yet, or no longer, a member. */
  readonly state: 'normal' | 'joining' | 'leaving' | 'standalone' | 'waiting'
  /** `down`: it does not respond to the serving node. It may be stopped, paused or cut off. */
  readonly liveness: 'up' | 'down'
  /** Since when it is up or down. */
  readonly sinceMs: number
  /** Where other nodes reach it. */
  readonly address?: string | undefined
  /** Empty if it has none. */
  readonly zone: string
  /** Number of partitions of which it holds a replica. */
  readonly partitions: number
  /** The kinds of its entries in `ClusterStatus.problems`. */
  readonly problems: readonly string[]
  /** Only with `?since=MS`: those after that time, oldest first. */
  readonly samples?: readonly StatusSample[] | undefined
  readonly events?: readonly StatusEvent[] | undefined
}

export type ClusterStatus = {
  readonly atMs: number
  /** Name of the serving node. */
  readonly node: string
  /** Epoch of the topology. 0 outside a cluster. */
  readonly epoch: number
  readonly health: Health
  /** That all is well, or the worst problem: what, on which node, since when, and what to do. */
  readonly summary: string
  /** Worst first. */
  readonly problems: readonly Problem[]
  readonly tasks: readonly Task[]
  readonly nodes: readonly NodeStatus[]
}
