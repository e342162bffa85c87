/**
 * Sends messages to other nodes by their ids. It looks up the address, and adds the channel.
 *
 * A message between nodes is one byte for the channel, then a body in that channel's format:
 *
 *   1 data           engine/frames/packet.ts and cluster/replica/partition-messages.ts
 *   2 membership     cluster/membership/messages.ts
 *   3 topologyLog    cluster/topology/topology-log-messages.ts
 *   4 moves          cluster/topology/move-messages.ts
 *   5 admission      cluster/membership/admission.ts; from nodes that have not joined yet
 *   6 clock          cluster/time/clock-sync.ts
 *   7 reports        cluster/reports.ts
 *   9 rollback       cluster/repair/rollback-check.ts
 *  10 epochs         cluster/topology/epoch-sync.ts
 *  11 ping           no body; cluster/membership/reachability.ts
 *  12 pong           no body; the response to a ping
 *  13 broadcast      threads/envelope-format.ts
 *  14 speed          cluster/membership/speed-messages.ts
 *  15 notifications  engine/notifications/notification-messages.ts
 *
 * In a data message, the sender's progress (cluster/repair/run-history.ts) precedes the body:
 *
 *   0 u8 channel   1 u32 run   5 u64 position   13 body
 */

import { putU32, putU64, u32At, u64At } from '../../base/bytes.ts'
import { returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import type { Network, Priority } from '../../env.ts'

export type PeerNetworkOptions = {
  readonly network: Network
  /** Returns the progress of this node now. */
  readonly progress: () => { readonly run: number; readonly position: number }
  /** Returns the address that a member announces by gossip. */
  readonly announcedAddressOf: (nodeId: string) => string | undefined
}

/** The sender of a message, as identified by the transport. */
export type Peer = { readonly nodeId: string; readonly address: string }

/** Sends a short response on the connection of a message. Returns false if that is impossible. */
export type Respond = (bytes: Uint8Array) => boolean

/** The handler for each channel. A message includes its channel byte. Returns false if it is unreadable. */
export type ChannelHandlers = Readonly<Record<number, (from: Peer, message: Uint8Array, respond?: Respond) => boolean>>

export const Channel = {
  data: 1,
  membership: 2,
  topologyLog: 3,
  moves: 4,
  admission: 5,
  clock: 6,
  reports: 7,
  rollback: 9,
  epochs: 10,
  ping: 11,
  pong: 12,
  broadcast: 13,
  speed: 14,
  notifications: 15,
  compaction: 16,
} as const
/** Offset of the body in a data message. */
export const dataBodyStart = 13
/** Maximum number of non-members whose addresses are remembered for responses. */
const nonMembersMax = 64

export class PeerNetwork {
  readonly #options: PeerNetworkOptions
  #members: ReadonlyMap<string, string> = new Map()
  /** Addresses of non-members, least recent first. */
  readonly #nonMembers = new Map<string, string>()

  constructor(options: PeerNetworkOptions) {
    this.#options = options
  }

  /** The addresses in the topology, by node id. Includes this node. */
  get members(): ReadonlyMap<string, string> {
    return this.#members
  }

  adopt(members: readonly Peer[]): void {
    this.#members = new Map(members.map(({ nodeId, address }) => [nodeId, address]))
  }

  /** Remembers a sender's address, so that it gets responses before it is known as a member. Returns its id. */
  remember({ nodeId, address }: Peer): string {
    if (this.#members.has(nodeId)) return nodeId
    this.#nonMembers.delete(nodeId)
    this.#nonMembers.set(nodeId, address)
    if (this.#nonMembers.size > nonMembersMax) this.#nonMembers.delete(this.#nonMembers.keys().next().value!)
    return nodeId
  }

  /** Returns the id of the member at an address. */
  memberAt(address: string): string | undefined {
    return [...this.#members.keys()].find((nodeId) => this.addressOf(nodeId) === address)
  }

  /** Queues a message for a node. Returns false if it cannot be sent now. */
  send(nodeId: string, channel: number, bytes: Uint8Array): boolean {
    const address = this.addressOf(nodeId)
    return address !== undefined && this.sendTo(address, channel, bytes, 'bulk')
  }

  /** Like `send`, for an address. */
  sendTo(address: string, channel: number, bytes: Uint8Array, priority: Priority): boolean {
    const { network, progress } = this.#options
    if (channel !== Channel.data) return network.send(address, framed(channel, bytes), priority)
    const { run, position } = progress()
    const length = dataBodyStart + bytes.length
    const buffer = takeBuffer(length)
    const isSent = network.send(address, dataMessage(run, position, bytes, buffer.u8.subarray(0, length)), priority)
    returnBuffer(buffer)
    return isSent
  }

  addressOf(nodeId: string): string | undefined {
    const agreed = this.#members.get(nodeId)
    // Prefer the address from gossip: a member may have restarted at a new address that the
    // topology does not have yet.
    return agreed === undefined ? this.#nonMembers.get(nodeId) : (this.#options.announcedAddressOf(nodeId) ?? agreed)
  }
}

/** Adds the channel byte to a message. */
export function framed(channel: number, bytes: Uint8Array): Uint8Array {
  const message = pooledBytes(1 + bytes.length)
  message[0] = channel
  message.set(bytes, 1)
  return message
}

/** Adds the channel byte and the sender's progress to the body of a data message. */
export function dataMessage(
  run: number,
  position: number,
  body: Uint8Array,
  message: Uint8Array = pooledBytes(dataBodyStart + body.length),
): Uint8Array {
  message[0] = Channel.data
  putU32(message, 1, run)
  putU64(message, 5, position)
  message.set(body, dataBodyStart)
  return message
}

/** Adds the channel byte to an admission message. */
export function admissionMessage(bytes: Uint8Array): Uint8Array {
  return framed(Channel.admission, bytes)
}

/** Returns the `Channel` of a message, or 0 if it is empty. */
export const channelOfMessage = (message: Uint8Array): number => message[0] ?? 0
/** Returns a view of what follows the channel. */
export const afterChannel = (message: Uint8Array): Uint8Array => message.subarray(1)

/** These read the header of a data message. */
export const senderRunIn = (message: Uint8Array): number => u32At(message, 1)
export const senderPositionIn = (message: Uint8Array): number => u64At(message, 5)
