/** Messages about the topology log (topology-log.ts). */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { hex64, hexId, type Infer, u32 } from '../../base/shape.ts'
import type { PaxosRequest, PaxosResponse } from './paxos.ts'
import { paxosRequestShape, paxosResponseShape, valueShape } from './paxos-shapes.ts'

/** The values of Paxos are encoded topologies. */
export type TopologyLogRequest = PaxosRequest<Uint8Array>
export type TopologyLogResponse = PaxosResponse<Uint8Array>

const header = {
  /** `noId` if the sender has no cluster yet. */
  clusterId: hex64,
  sender: hex64,
  /** The sender's acceptor id. */
  acceptor: hexId,
}

const messageShape = v.variant('type', [
  // The sender's latest epoch, or 0 and `noId` if it has none.
  v.object({ ...header, type: v.literal('have'), epoch: u32, digest: hex64 }),
  // A topology, or its difference to an earlier one (topology-codec.ts).
  v.object({ ...header, type: v.picklist(['whole', 'delta']), value: valueShape }),
  // In a request and in a response, `epoch` is the one that is being decided.
  v.object({ ...header, type: v.literal('request'), epoch: u32, request: paxosRequestShape }),
  v.object({ ...header, type: v.literal('response'), epoch: u32, response: paxosResponseShape }),
])

export type TopologyLogMessage = Infer<typeof messageShape>
/** A message without its header. */
export type TopologyLogContent<Message = TopologyLogMessage> = Message extends unknown
  ? Omit<Message, keyof typeof header>
  : never

export const topologyLogCodec = new Codec(3, messageShape)
