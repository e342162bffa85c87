/**
 * Receives the data messages of other nodes: packets of frames, and messages about whole
 * partitions. If this node may serve the sender, requests go to the servers, and responses to the
 * calls that wait.
 */

import { SunwiseError } from '../base/errors.ts'
import type { TopologyLog } from '../cluster/topology/topology-log.ts'
import { ReceivedPacket } from '../engine/frames/packet.ts'
import { RequestFrame } from '../engine/frames/request-frame.ts'
import type { Clock } from '../env.ts'
import type { ClusterPeers } from './cluster-peers.ts'
import type { Forgetter } from './healing/forgetter.ts'
import {
  decodePartitionMessage,
  encodePartitionMessage,
  isPartitionMessage,
  isPartitionRequest,
  partitionRefusal,
} from './replica/partition-messages.ts'
import {
  Channel,
  channelOfMessage,
  dataBodyStart,
  type Peer,
  senderPositionIn,
  senderRunIn,
} from './replica/peer-network.ts'
import type { PeerRequestServer } from './replica/peer-request-server.ts'
import type { ReplicaMap } from './replica/replica-map.ts'
import type { ReplicaServer } from './replica/replica-server.ts'

export type DataChannelOptions = {
  readonly clock: Clock
  readonly peers: ClusterPeers
  readonly topologyLog: TopologyLog
  readonly forgetter: Forgetter
  readonly requestServer: PeerRequestServer
  readonly replicaServer: ReplicaServer
  /** Returns undefined while no topology is in use. */
  readonly replicaMap: () => ReplicaMap | undefined
  /** Called for each packet with requests. */
  readonly wake: () => void
}

const notServing = new SunwiseError('SHARD_UNAVAILABLE', 'The node does not serve yet', { outcome: 'none' })

export class DataChannel {
  readonly #options: DataChannelOptions
  readonly #peers: ClusterPeers
  readonly #received = new ReceivedPacket()

  constructor(options: DataChannelOptions) {
    this.#options = options
    this.#peers = options.peers
  }

  /** Returns false if the message is unreadable. */
  receive(from: Peer, bytes: Uint8Array): boolean {
    if (isPartitionMessage(bytes[dataBodyStart])) return this.#receivePartitionMessage(from, bytes)
    const packet = this.#received
    const { nodeId } = from
    if (!packet.load(bytes, dataBodyStart)) return false
    if (packet.hasResults) this.#peers.reachability.responded(nodeId)
    if (packet.hasRequests) this.#options.wake()
    const isAdmitted = this.#admits(from, bytes, packet.epoch)
    const nowMs = this.#options.clock.monotonicMs()
    for (let frame = packet.next(); frame !== undefined && isAdmitted !== undefined; frame = packet.next()) {
      if (!(frame instanceof RequestFrame)) {
        if (isAdmitted) this.#peers.packets.receive(nodeId, frame)
      } else if (isAdmitted) this.#options.requestServer.receive(nodeId, packet, frame, nowMs)
      else this.#peers.packets.respond(nodeId, frame.id, notServing)
    }
    packet.release()
    return true
  }

  #receivePartitionMessage(from: Peer, bytes: Uint8Array): boolean {
    const message = decodePartitionMessage(bytes.subarray(dataBodyStart))
    if (message === undefined) return false
    if (!isPartitionRequest(message)) this.#peers.reachability.responded(from.nodeId)
    const isAdmitted = this.#admits(from, bytes, message.epoch)
    if (!isPartitionRequest(message)) {
      if (isAdmitted) this.#peers.calls.receive(from.nodeId, message)
    } else if (isAdmitted) this.#options.replicaServer.receive(from.nodeId, message)
    else if (isAdmitted === false) {
      const refusal = partitionRefusal(message, this.#options.topologyLog.topology!.epoch)
      this.#peers.network.send(from.nodeId, Channel.data, encodePartitionMessage(refusal))
    }
    return true
  }

  /**
   * Records the log position in the header of a data message, and returns whether this node serves
   * the sender. If not, the caller refuses the requests, and the sender retries them. Returns
   * undefined if this node has no topology yet, so that it cannot even send a refusal.
   */
  #admits(from: Peer, bytes: Uint8Array, senderEpoch: number): boolean | undefined {
    const { network, rollback, clockSync } = this.#peers
    rollback.peers.recordPosition(from.nodeId, senderRunIn(bytes), senderPositionIn(bytes))
    const { topology } = this.#options.topologyLog
    if (topology === undefined) return undefined
    network.remember(from)
    // The stored topology is on hold until the rollback check has a verdict.
    const isChecking = this.#options.replicaMap() === undefined
    // A sender with a newer epoch has the topology that this node lacks.
    const isAhead = senderEpoch > topology.epoch
    if (isAhead && !isChecking) this.#options.topologyLog.recordEpoch(senderEpoch, from.address)
    // The sender is not a member in this node's topology, but may be one in the newer topology. It
    // may then have evidence that this node's files were rolled back, and the rollback check has
    // not asked it yet.
    const isMember = network.members.has(from.nodeId)
    if (isAhead && !isMember) return false
    if (!isMember && this.#options.forgetter.refusesDataOf(topology, from.nodeId)) return false
    return !isChecking && rollback.admits(from.nodeId) && clockSync.admits(from.nodeId)
  }

  /**
   * Handles a message that was not sent because no process listened at its address. The requests in
   * it are refused at once instead of timing out.
   */
  returned(address: string, bytes: Uint8Array): void {
    const replicaMap = this.#options.replicaMap()
    const { network, packets, calls } = this.#peers
    const nodeId = network.memberAt(address)
    if (replicaMap === undefined || nodeId === undefined) return
    if (channelOfMessage(bytes) !== Channel.data) return
    const packet = new ReceivedPacket()
    if (packet.load(bytes, dataBodyStart)) return packets.returned(nodeId, packet)
    const message = decodePartitionMessage(bytes.subarray(dataBodyStart))
    if (message && isPartitionRequest(message)) calls.receive(nodeId, partitionRefusal(message, replicaMap.epoch))
  }
}
