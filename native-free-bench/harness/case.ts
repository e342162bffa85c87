/** The types that describe a case. README.md explains the terms. */

/** Higher is better for rates, their ratio and the share of fast requests, else lower. */
export type Unit =
  | 'op/s'
  | 'ns/op'
  | 'µs/op'
  | 'x normal p99'
  | 'ms at p99'
  | '% of a core'
  | '% below 1 ms'
  | 'x the peak'
  | 'failed requests'
  | 'round trips'
  | 'CPU s/GB'

/** Secondary figures, by a name that includes the unit. */
export type Metrics = Readonly<Record<string, number>>

/** The calls that were due in one step of a timeline. */
export type Step = {
  readonly failures: number
  /** Of the successful calls. Absent if all have failed. */
  readonly latencyMs?: { readonly median: number; readonly max: number }
}

/** How several loads fare before, during and after a fault. */
export type Timeline = {
  readonly stepMs: number
  readonly callsPerStep: number
  /** The fault lasts from the start of one step to the start of another. */
  readonly fault: { readonly from: number; readonly to: number }
  readonly series: readonly { readonly site: string; readonly kind: string; readonly steps: readonly Step[] }[]
}

/** The result of one round of one system. */
export type Measurement = {
  /** In the unit of the case. */
  readonly value: number
  readonly metrics?: Metrics
  /** Only for a case that runs once, because timelines have no median. */
  readonly timeline?: Timeline
}

/** How a system's cost developed under its first load. */
export type WarmUp = {
  readonly seconds: number
  /** False if the warm-up ended at its limit. */
  readonly isLevel: boolean
  /** The servers' CPU time per operation, in steps of equal duration. */
  readonly stepMicros: readonly number[]
}

/** A system with its data loaded and its servers listening. It is idle between rounds. */
export type System = {
  /** Applies load until the cost is level. Runs before all rounds, one system at a time. */
  warmUp?(): Promise<WarmUp | undefined>
  /** Measures one round. */
  run(): Promise<Measurement> | Measurement
  /**
   * Applies the full load for about `durationMs` and does nothing else, so that the caller can
   * measure its CPU time. Returns the number of operations. Only systems with a steady load have
   * it.
   */
  work?(durationMs: number): Promise<number> | number
  /** Stops all processes and threads of the system. */
  close(): Promise<void> | void
}

export type Settings = {
  /** An empty directory for data. It is removed after the case. */
  readonly directory: string
  /** The usual duration of one round of one system. */
  readonly roundMs: number
  /** A smoke run uses tiny sizes. It only shows that the case works. */
  readonly isSmoke: boolean
  /** Replaces the usual duration of a case with sustained load. */
  readonly durationMs?: number | undefined
  /** Replaces the usual number of keys of a long run. */
  readonly keys?: number | undefined
}

export type Start = (settings: Settings) => Promise<System>

/** A system that Sunwise is compared with. */
export type Baseline = {
  /** The product, such as `RocksDB`. `Sunwise` shows the cost of another setup. */
  readonly name: string
  /** How the product is used, such as `db_bench readrandom`. */
  readonly usage: string
  /** A program that must be on the PATH. Without it the baseline is skipped. */
  readonly program?: Program
  /** The lowest ratio that the project is content with. */
  readonly target?: number
  readonly start: Start
}

export type Case = {
  readonly name: string
  /** A few words for tables. */
  readonly title: string
  /** The sizes and settings that a reader needs to judge the result. */
  readonly setup: string
  readonly unit: Unit
  /** Approximate duration of five rounds on two cores, with set-up. Used to show the time left. */
  readonly estimatedSeconds: number
  /** Every round starts with an empty store, so there is no warm-up round. */
  readonly startsEmpty?: boolean
  /** Every round starts with an empty page cache. */
  readonly startsCold?: boolean
  /** The result depends on the number of cores that the system can use. */
  readonly needsAllCores?: boolean
  /** The case takes so long that it has only one round. */
  readonly runsOnce?: boolean
  /** For a case without baselines: the worst value that the project is content with. */
  readonly limit?: number
  /** The highest values of metrics that the project is content with. */
  readonly metricLimits?: Metrics
  /** A program that generates the load or a fault. Without it on the PATH, the case is skipped. */
  readonly program?: Program
  readonly sunwise: Start
  readonly baselines: readonly Baseline[]
}

/** The programs that cases and baselines need, and the Debian packages that contain them. */
export const debianPackages = {
  db_bench: 'rocksdb-tools',
  etcd: 'etcd-server',
  'redis-server': 'redis-server',
  'valkey-server': 'valkey-server',
  'redis-benchmark': 'redis-tools',
  strace: 'strace',
}

export type Program = keyof typeof debianPackages

export function isRate(unit: Unit): boolean {
  return unit.endsWith('/s')
}

/** Returns `count`, or a small number in a smoke run. */
export function scaled(count: number, { isSmoke }: Settings): number {
  return isSmoke ? Math.min(count, 500) : count
}
