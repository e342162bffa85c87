/** Intercepts messages between the nodes of a simulated cluster, for tests that drop some of them. */

import type { ErrorCode } from '../../../src/base/errors.ts'
import { decodePartitionMessage, type PartitionMessage } from '../../../src/cluster/replica/partition-messages.ts'
import { dataBodyStart } from '../../../src/cluster/replica/peer-network.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { packetHeaderBytes } from '../../../src/engine/frames/packet.ts'
import { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import type { ClusterSim } from './cluster-sim.ts'
import { framesIn } from './packets.ts'

/** First byte of a message between nodes (src/cluster/replica/peer-network.ts). */
export const Channel = { data: 1, membership: 2, topologyLog: 3, moves: 4 } as const

export type Passing = {
  readonly from: string
  readonly to: string
  readonly channel: number
  readonly body: Uint8Array
}

/**
 * Calls `observe` for each message that arrives, and drops the message if it returns false. Returns
 * a function that removes the tap.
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

type EntryType = keyof typeof FrameKind

/** An entry or a result in a packet, or a message about whole partitions. */
export type DataItem = {
  readonly from: string
  readonly to: string
  /** The type of a result is `response` if its entry arrived before the tap was there. */
  readonly type: EntryType | `${EntryType}Result` | PartitionMessage['type']
  readonly entry?: RequestFrame
  readonly result?: ResponseFrame
  readonly message?: PartitionMessage
}

const entryTypes = new Map(Object.entries(FrameKind).map(([type, kind]) => [kind as number, type as EntryType]))

/**
 * Like `tap`, for each item of the data channel. The rest of a packet arrives without the items
 * that were dropped. If `observe` returns an error code for a result, that failure arrives in its
 * place, and so does another result.
 */
export function tapData(sim: ClusterSim, observe: (item: DataItem) => boolean | ErrorCode | ResponseFrame): () => void {
  const { deliver } = sim.network
  const resultTypes = new Map<string, DataItem['type']>()
  const pass = (from: string, to: string, frame: RequestFrame | ResponseFrame): Uint8Array[] => {
    if (frame instanceof RequestFrame) {
      const type = entryTypes.get(frame.kind)!
      resultTypes.set(`${to} ${from} ${frame.id}`, `${type}Result`)
      return observe({ from, to, type, entry: frame }) ? [frame.u8] : []
    }
    const fate = observe({ from, to, type: resultTypes.get(`${from} ${to} ${frame.id}`) ?? 'response', result: frame })
    if (typeof fate === 'boolean') return fate ? [frame.u8] : []
    const other =
      fate instanceof ResponseFrame
        ? fate
        : new ResponseFrame().createFailure({ code: fate, outcome: 'none', extra: undefined })
    other.id = frame.id
    return [other.u8.subarray(0, other.bytes)]
  }
  sim.network.deliver = (from, to, bytes) => {
    if (bytes[0] !== Channel.data) return deliver(from, to, bytes)
    const body = bytes.subarray(dataBodyStart)
    const message = decodePartitionMessage(body)
    if (message !== undefined) {
      if (observe({ from, to, type: message.type, message })) deliver(from, to, bytes)
      return
    }
    const kept = framesIn(body).flatMap((frame) => pass(from, to, frame))
    const head = bytes.subarray(0, dataBodyStart + packetHeaderBytes)
    if (kept.length > 0) deliver(from, to, new Uint8Array(Buffer.concat([head, ...kept])))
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
