/**
 * Remembers for which replicas the requests of a coordinator have waited, so that the log of slow
 * requests can name them (node/monitoring/load/wait-times.ts).
 *
 * The waits are sampled. At each tick, a request that was already running at the previous tick
 * records the replicas that it still needs. So a fast request costs nothing, and a slow replica
 * that no request needs is not blamed.
 */
import { Limits } from '../config.ts'

/** The requests of a bucket: for one partition, or for any. */
export type WaitingRequests = { readonly bucketId: number; readonly partition?: number | undefined }

/** Recorded in place of a node while a strong request has no leader to ask. No node has this id. */
export const newLeader = '(leader)'

/** A wait is a time in which requests for one partition of a bucket waited for a node. */
const Field = { bucketId: 0, fromMs: 1, toMs: 2, count: 3 } as const
/** The waits that are kept for each partition. A further one replaces the one that ended first. */
const waitsMax = 8
/**
 * A sample covers at most this time. If a tick is later, this thread was busy, and the response may
 * have arrived long ago.
 */
const sampleMsMax = 40
/** Half a tick. On average, a wait begins this long before its first tick, and ends this long after its last. */
const marginMs = 12

export class ReplicaWaits {
  /**
   * The fields and the node of each wait, by partition. They are flat arrays, because on an
   * overloaded node thousands of requests record at each tick. They are empty until the first does.
   */
  #fields = new Float64Array(0)
  #nodes: (string | undefined)[] = []

  /** Records that a request, which has been running since `sinceMs` or longer, waits for a node. */
  record(
    request: WaitingRequests & { readonly partition: number },
    node: string,
    sinceMs: number,
    nowMs: number,
  ): void {
    if (this.#nodes.length === 0) {
      this.#nodes = new Array(Limits.partitions * waitsMax).fill(undefined)
      this.#fields = new Float64Array(this.#nodes.length * Field.count)
    }
    const fields = this.#fields
    const { bucketId } = request
    const fromMs = Math.max(sinceMs, nowMs - sampleMsMax) - marginMs
    const first = request.partition * waitsMax
    let oldest = first
    for (let wait = first; wait < first + waitsMax; wait++) {
      const at = wait * Field.count
      const toMs = fields[at + Field.toMs]!
      if (toMs >= fromMs && fields[at + Field.bucketId] === bucketId && this.#nodes[wait] === node) {
        fields[at + Field.toMs] = nowMs + marginMs
        return
      }
      if (toMs < fields[oldest * Field.count + Field.toMs]!) oldest = wait
    }
    this.#nodes[oldest] = node
    fields[oldest * Field.count + Field.bucketId] = bucketId
    fields[oldest * Field.count + Field.fromMs] = fromMs
    fields[oldest * Field.count + Field.toMs] = nowMs + marginMs
  }

  /** Returns how many milliseconds of a period the requests have waited for each node, or group of nodes. */
  during(
    { bucketId, partition }: WaitingRequests,
    fromMs: number,
    toMs: number,
    groupOf = (node: string): string => node,
  ): Map<string, number> {
    const fieldOf = (wait: number, field: number): number => this.#fields[wait * Field.count + field]!
    const end = Math.min(this.#nodes.length, ((partition ?? Limits.partitions) + 1) * waitsMax)
    const waits: number[] = []
    for (let wait = (partition ?? 0) * waitsMax; wait < end; wait++) {
      const overlaps = fieldOf(wait, Field.toMs) > fromMs && fieldOf(wait, Field.fromMs) < toMs
      if (overlaps && fieldOf(wait, Field.bucketId) === bucketId && this.#nodes[wait] !== undefined) waits.push(wait)
    }
    const totalsMs = new Map<string, number>()
    // The waits of different partitions overlap, and a moment must count only once.
    const countedUntilMs = new Map<string, number>()
    for (const wait of waits.sort((a, b) => fieldOf(a, Field.fromMs) - fieldOf(b, Field.fromMs))) {
      const node = groupOf(this.#nodes[wait]!)
      const startMs = Math.max(fieldOf(wait, Field.fromMs), countedUntilMs.get(node) ?? fromMs)
      const endMs = Math.max(startMs, Math.min(fieldOf(wait, Field.toMs), toMs))
      totalsMs.set(node, (totalsMs.get(node) ?? 0) + endMs - startMs)
      countedUntilMs.set(node, endMs)
    }
    return totalsMs
  }
}
