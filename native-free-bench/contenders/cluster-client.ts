/**
 * Sunwise's own client, working with a cluster on this machine. Operations are due at a fixed rate,
 * and half of them are puts. The latency of an operation counts from the time when it was due.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { type Client, connect } from '../../src/client/connect.ts'
import { partitionOfKey } from '../../src/cluster/slots.ts'
import type { Totals } from '../counts.ts'
import { KeySet, keyText } from '../key-set.ts'
import type { Histogram } from '../load/histogram.ts'
import { NodeProcesses } from './node-processes.ts'
import { type ClusterNode, cpuTotalsOf, startCluster, startNode } from './sunwise-cluster.ts'

export type ClusterClientOptions = {
  readonly scratch: string
  readonly keys: number
  /** Size of each value. Default: as in all rows. */
  readonly valueBytes?: number
  /** Default: 1,000. */
  readonly operationsPerSecond?: number | undefined
  /** Maximum number of operations in progress. Others wait, which counts as latency. */
  readonly inFlight: number
  readonly phaseMs: number
}

type Ring = { readonly partitions: readonly { readonly replicas: readonly string[] }[] }

export class ClusterClient {
  readonly nodes: ClusterNode[]
  readonly #options: ClusterClientOptions
  readonly #processes: NodeProcesses
  readonly #client: Client
  readonly #keys: KeySet
  #next = 0

  private constructor(options: ClusterClientOptions, nodes: readonly ClusterNode[], processes: NodeProcesses) {
    this.nodes = [...nodes]
    this.#options = options
    this.#processes = processes
    this.#client = connect({ endpoints: nodes.map(({ origin }) => origin) })
    this.#keys = new KeySet(options.keys, options)
  }

  /** Starts three nodes, and a client of them. */
  static async open(options: ClusterClientOptions): Promise<ClusterClient> {
    const processes = new NodeProcesses()
    try {
      return new ClusterClient(options, await startCluster(options, processes), processes)
    } catch (error) {
      await processes.close()
      throw error
    }
  }

  /** Works for one phase. Returns how many operations succeeded. Records the time of each failure. */
  async phase(latency: Histogram, failedAtMs: number[]): Promise<number> {
    const { inFlight, phaseMs, operationsPerSecond = 1000 } = this.#options
    const beganMs = performance.now()
    let due = 0
    let done = 0
    const lane = async (): Promise<void> => {
      for (;;) {
        const dueMs = beganMs + (due++ * 1000) / operationsPerSecond
        if (dueMs > beganMs + phaseMs) return
        if (dueMs > performance.now()) await delay(dueMs - performance.now())
        const index = this.#keys.probeIndices[this.#next++ % this.#keys.probeCount]!
        try {
          if (this.#next % 2 === 0) await this.#client.put(keyText(index), this.#keys.value(index))
          else await this.#client.get(keyText(index))
          done++
        } catch {
          failedAtMs.push(performance.now())
        }
        latency.record((performance.now() - dueMs) * 1e6)
      }
    }
    await Promise.all(Array.from({ length: inFlight }, lane))
    return done
  }

  /** Starts another node, which joins the cluster. */
  async addNode(): Promise<ClusterNode> {
    const node = await startNode(this.#options.scratch, this.nodes, this.#processes)
    this.nodes.push(node)
    return node
  }

  /** Returns the number of keys that the topology assigns to a node. */
  async keysOf({ origin }: ClusterNode): Promise<number> {
    const { nodeId } = (await (await fetch(`${origin}/v1/cluster`)).json()) as { readonly nodeId: string }
    const { partitions } = (await (await fetch(`${origin}/v1/ring`)).json()) as Ring
    let count = 0
    for (let index = 0; index < this.#keys.count; index++) {
      if (partitions[partitionOfKey(Buffer.from(keyText(index)))]!.replicas.includes(nodeId)) count++
    }
    return count
  }

  /** Returns the processor time of all nodes so far. */
  totals(): Totals {
    return cpuTotalsOf(this.nodes)
  }

  async close(): Promise<void> {
    await this.#client.close()
    await this.#processes.close()
  }
}

/** Returns the 99th percentiles of a cluster with and without a disturbance, and their ratio. */
export function disturbance(undisturbed: Histogram, disturbed: Histogram): Readonly<Record<string, number>> {
  const p99 = (histogram: Histogram): number => histogram.percentile(99) / 1e6
  return {
    'p99 ms undisturbed': p99(undisturbed),
    'p99 ms': p99(disturbed),
    'p99 to undisturbed': p99(disturbed) / p99(undisturbed),
  }
}
