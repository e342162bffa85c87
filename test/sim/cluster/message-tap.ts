/**
 * Intercepts messages between the nodes of a simulated cluster, for tests that drop some of them.
 */
import { dataBodyStart } from '../../../src/replication/replica/peer-network.ts'
import type { ClusterSim } from './cluster-sim.ts'

/** First byte of a message between nodes (src/replication/replica/peer-network.ts). */
export const Channel = { data: 1, membership: 2, topologyLog: 3, moves: 4 } as const

export type Passing = {
  readonly from: string
  readonly to: string
  readonly channel: number
  readonly body: Uint8Array
}

/**
 * Calls `problem` for each message that arrives, and drops the message if it returns false. Returns a
 * function that removes the tap.
 */
export function tap(sim: ClusterSim, observe: (passing: Passing) => boolean): () => void {
  const { deliver } = sim.network
  sim.network.deliver = (from, to, bytes) => {
    const body = bytes.subarray(bytes[0] === Channel.data ? dataBodyStart : 1)
    if (observe({ from, to, channel: bytes[0]!, body })) deliver(from, to, bytes)
  }
  return () => {
    sim.network.deliver = deliver
  }
}

/** Records the topology of each epoch, and detects nodes that disagree about it. */
export class EpochWatch {
  readonly #digests = new Map<number, string>()
  readonly #sim: ClusterSim

  constructor(sim: ClusterSim) {
    this.#sim = sim
  }

  /** Checks all nodes now. Returns the first disagreement, or undefined. */
  problem(): string | undefined {
    for (const each of this.#sim.nodes) {
      const topologyLog = each.isUp ? each.node.topologyLog : undefined
      const epoch = topologyLog?.topology?.epoch
      if (epoch === undefined) continue
      const before = this.#digests.get(epoch)
      if (before !== undefined && before !== topologyLog!.digest) return `${each.name} has another epoch ${epoch}`
      this.#digests.set(epoch, topologyLog!.digest)
    }
    return undefined
  }
}
