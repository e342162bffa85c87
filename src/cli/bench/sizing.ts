/**
 * Estimates how many nodes a load needs, from the measured cost of operations on this machine. The
 * estimate covers CPU time, disk space and memory. It ignores the network between hosts and the
 * speed of their disks.
 */

/** The expected load. */
export type Demand = {
  readonly readsPerSecond: number
  readonly writesPerSecond: number
  readonly pairs: number
  /** Replicas of each key. */
  readonly replicas: number
}

/**
 * The measured costs. Times are the sum over all nodes for one client operation, including the work
 * of the replicas.
 */
export type MeasuredCosts = {
  readonly readMicros: number
  readonly writeMicros: number
  /** Size of a key and its value on disk. */
  readonly pairBytes: number
  /** Memory for filters and indexes per byte on disk. */
  readonly indexBytesPerByte: number
}

/** The requirements of all nodes together. */
export type Needs = { readonly cores: number; readonly diskBytes: number; readonly memoryBytes: number }

export type NodeShape = { readonly cores: number; readonly memoryBytes: number; readonly diskBytes: number }

/**
 * Maximum load of the CPUs at the peak. Above it, requests wait, and there is no reserve for a node
 * that is down.
 */
export const busyShareMax = 0.5
/** Maximum disk space per byte of live data after merges. */
export const spaceAmplificationMax = 1.3
/** Maximum share of a disk that is used before nodes should be added. */
export const diskShareMax = 0.7
/** Share of the data that is read often and should fit in memory. */
export const hotShare = 0.05

const GiB = 2 ** 30

/** Common machine types of cloud providers, from small to large. */
export const nodeShapes: readonly NodeShape[] = [
  { cores: 8, memoryBytes: 32 * GiB, diskBytes: 1024 * GiB },
  { cores: 16, memoryBytes: 64 * GiB, diskBytes: 2048 * GiB },
  { cores: 32, memoryBytes: 128 * GiB, diskBytes: 4096 * GiB },
]

export function needsOf(demand: Demand, costs: MeasuredCosts): Needs {
  const busyCores = (demand.readsPerSecond * costs.readMicros + demand.writesPerSecond * costs.writeMicros) / 1_000_000
  const liveBytes = demand.pairs * demand.replicas * costs.pairBytes
  const diskBytes = liveBytes * spaceAmplificationMax
  return {
    cores: busyCores / busyShareMax,
    diskBytes: diskBytes / diskShareMax,
    memoryBytes: diskBytes * costs.indexBytesPerByte + liveBytes * hotShare,
  }
}

/** Returns how many machines of a type are needed, and at least the number of replicas. */
export function nodesNeeded(needs: Needs, shape: NodeShape, replicas: number): number {
  return Math.max(
    replicas,
    Math.ceil(needs.cores / shape.cores),
    Math.ceil(needs.memoryBytes / shape.memoryBytes),
    Math.ceil(needs.diskBytes / shape.diskBytes),
  )
}
