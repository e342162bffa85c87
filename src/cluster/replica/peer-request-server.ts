/**
 * Serves the requests of other nodes (peer-packets.ts) from this node's own replica, or as a
 * leader. A request fails with WRONG_EPOCH, before anything is done, if the nodes disagree on the
 * replicas of its key.
 */

import { upTo } from '../../base/collections/up-to.ts'
import { SunwiseError } from '../../base/errors.ts'
import { ClusterLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { handlerOf, nobody, Operation, OperationPool } from '../../engine/frames/operation.ts'
import type { ReceivedPacket } from '../../engine/frames/packet.ts'
import { type Handler, RequestFlag, type RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { decodeList, isWithinLimits, pageBytes, writePage } from '../../engine/shard/list-codec.ts'
import { hasMetadataAt, recordHeaderBytes } from '../../engine/storage/record.ts'
import type { Clock } from '../../env.ts'
import { hasPosition } from '../masks.ts'
import { bucketDeleted, tooLate, wrongEpoch } from '../request-errors.ts'
import type { Acceptor } from './acceptor.ts'
import type { Congestion } from './congestion.ts'
import type { PeerPackets } from './peer-packets.ts'
import type { ReadBudget } from './replica.ts'
import type { ReplicaMap } from './replica-map.ts'
import type { ReplicaPlans } from './replica-plan.ts'
import { notCompared, type ReplicaServer } from './replica-server.ts'
import type { Replicas } from './replicas.ts'

export type PeerRequestServerOptions = {
  readonly clock: Clock
  readonly congestion: Pick<Congestion, 'recordChunk'>
  readonly budget: Pick<ReadBudget, 'discountChunk'>
  readonly replicaMap: () => ReplicaMap
  readonly replicaPlans: ReplicaPlans
  readonly replicas: Pick<Replicas, 'own'>
  readonly packets: Pick<PeerPackets, 'respond' | 'responderOf'>
  readonly promisedTerms: Pick<Acceptor, 'admit'>
  /** Runs `apply` and `takeOver` requests (buckets/strong/leader.ts). */
  readonly leader: Service
  /** Runs requests with the flag `relay` (../coordinator/relays.ts). */
  readonly relays: Service
  /** Runs `load` requests (../bulk/bulk-receiver.ts). */
  readonly bulkLoads: Service
  readonly server: Pick<ReplicaServer, 'bootIdOf'>
  /** Called if another node needs a partition that lost data here. Its resync then starts at once. */
  readonly repairFirst: (partition: number) => void
  /** Learns of partitions with a key that is too large for this node. */
  readonly oversized?: { record(partition: number): void }
  /**
   * Returns whether a deleted bucket had this id. A bucket that this node has not learned of yet is
   * served like any other.
   */
  readonly isRetiredBucket: (id: number) => boolean
}

/**
 * The ack for a record that this replica drops on purpose. After an error, the sender would keep
 * trying to deliver it.
 */
const ignored = new ResponseFrame().create(ResponseFlag.durable, 0)

/** A `replicate` request of a peer. Its bytes stay in the packet, so they are valid only in `begin`. */
class PeerMerge extends Operation {
  readonly #options: PeerRequestServerOptions
  peer = ''
  /** Why the request is not served. */
  refusal: SunwiseError | undefined = undefined
  #id = 0
  #partition = 0
  /** The term of a leader's record, or 0. */
  #term = 0

  constructor(options: PeerRequestServerOptions) {
    super()
    this.#options = options
  }

  protected begin(): void {
    const { frame } = this
    const { replicas, relays } = this.#options
    this.#id = frame.id
    this.#partition = frame.partition
    this.#term = frame.term
    const refusal = this.refusal ?? this.#whyNotMerged()
    if (refusal !== undefined) this.#send(refusal)
    else this.call(frame.has(RequestFlag.relay) ? relays : replicas.own, frame)
  }

  #whyNotMerged(): ResponseFrame | SunwiseError | undefined {
    const { frame } = this
    const { replicas, replicaPlans, repairFirst } = this.#options
    const partition = this.#partition
    if (this.#term > 0) return this.#whyNotAccepted()
    // The flag `handoff` marks the delivery of a hint to its target. A late hint may have a value
    // that was deleted long ago, and whose tombstone is purged. A complete replica recognizes that
    // by its dot set. A resyncing replica cannot, and would bring the value back, so it refuses the
    // hint.
    if (frame.has(RequestFlag.handoff) && replicas.own.isResyncing(partition)) {
      repairFirst(partition)
      return notCompared(partition)
    }
    // Only the records of strong buckets have metadata. Other records are merged from any node.
    if (frame.bodyBytes < recordHeaderBytes || !hasMetadataAt(frame.u8, frame.bodyStart)) return undefined
    // Ignore a strong record if its sender is no longer a replica. The move has copied every record
    // that a majority accepted. Any other record may be older than a tombstone that was purged
    // since, and would bring a deleted key back.
    const { nodes, writers } = replicaPlans.of(partition, 'everySite')
    return nodes.includes(this.peer) && hasPosition(writers, nodes.indexOf(this.peer)) ? undefined : ignored
  }

  /**
   * Returns why this replica refuses a leader's record. It does so if it has given a later leader
   * its **promise** to accept no lower term. A resyncing replica refuses all such records, because
   * it may have lost that promise.
   */
  #whyNotAccepted(): SunwiseError | undefined {
    const { replicas, promisedTerms } = this.#options
    const partition = this.#partition
    if (!replicas.own.isResyncing(partition)) return promisedTerms.admit(partition, this.#term)
    return new SunwiseError(
      'RESYNCING',
      `Partition ${partition} may have lost promises on this node and is being repaired`,
    )
  }

  protected receive(result: ResponseFrame | SunwiseError): void {
    if (!(result instanceof ResponseFrame)) {
      if (result.code === 'VERSION_SET_TOO_LARGE') this.#options.oversized?.record(this.#partition)
      return this.#send(result)
    }
    // Check the promise again. While the shard stored the record, a later leader may have read the
    // key without seeing it. An ack would let the old leader confirm a write that the new leader
    // does not know. After a refusal the record stays, like one that repair has copied.
    this.#send((this.#term > 0 ? this.#whyNotAccepted() : undefined) ?? result)
  }

  #send(result: ResponseFrame | SunwiseError): void {
    this.end()
    this.#options.packets.respond(this.peer, this.#id, result)
  }
}

export class PeerRequestServer {
  readonly #options: PeerRequestServerOptions
  readonly #merges: OperationPool<PeerMerge>

  constructor(options: PeerRequestServerOptions) {
    this.#options = options
    this.#merges = new OperationPool(() => new PeerMerge(options))
  }

  /** Serves a request of `packet`, and changes its bytes. `nowMs` is on the monotonic clock. */
  receive(peer: string, packet: ReceivedPacket, frame: RequestFrame, nowMs: number): void {
    const { replicas, leader, packets } = this.#options
    const { kind, id } = frame
    const timeoutMs = packet.timeoutMsOf(frame)
    const refusal = this.#refusal(packet, frame, timeoutMs)
    frame.deadline = nowMs + timeoutMs
    if (kind === FrameKind.replicate) return this.#merge(peer, frame, refusal)
    // The other requests need no state here: their responses go straight into the packet for the
    // peer.
    const responder = packets.responderOf(peer)
    if (refusal !== undefined) return responder.onResult(refusal, id)
    if (kind === FrameKind.load) return this.#options.bulkLoads.submit(frame, responder, id)
    if (kind === FrameKind.list) return this.#list(packet, frame, timeoutMs, responder)
    if (kind === FrameKind.read && frame.has(RequestFlag.repair))
      return this.#readForRepair(frame, timeoutMs, responder)
    // The flag `replicated` does not travel between nodes, so it is set again here. Without it, the
    // shard would act like a single node: it would not return the record that the other replicas
    // need, and a delete might leave no tombstone.
    if (kind === FrameKind.write || kind === FrameKind.edit) frame.flags |= RequestFlag.replicated
    const service = kind === FrameKind.apply || kind === FrameKind.takeOver ? leader : replicas.own
    service.submit(frame, responder, id)
  }

  #merge(peer: string, { u8, i32, start }: RequestFrame, refusal: SunwiseError | undefined): void {
    const merge = this.#merges.take()
    merge.peer = peer
    merge.refusal = refusal
    merge.frame.moveTo(u8, i32, start)
    merge.start(nobody, 0)
  }

  /**
   * Reads a key, and adds the boot id to the response: a number that changes whenever this node may
   * have lost data of the partition (partition-messages.ts). The id is read after the record. So if
   * the key is missing because this node lost data, the id has changed, and the peer does not treat
   * the key as deleted.
   */
  #readForRepair(frame: RequestFrame, timeoutMs: number, responder: Handler): void {
    const { replicas, server } = this.#options
    const { id, partition } = frame
    const handler = handlerOf((found) => {
      if (!(found instanceof ResponseFrame)) return responder.onResult(found, id)
      const result = new ResponseFrame().copy(found)
      server.bootIdOf(partition, timeoutMs, (error, bootId = 0) => {
        result.bootId = bootId
        responder.onResult(error ?? result, id)
        result.release()
      })
    })
    replicas.own.submit(frame, handler, 0)
  }

  /** Lists the requested partitions, up to the first that this node does not serve. */
  #list({ epoch }: ReceivedPacket, frame: RequestFrame, timeoutMs: number, responder: Handler): void {
    const { replicas, congestion, clock } = this.#options
    const { id } = frame
    const request = decodeList(frame)
    if (request === undefined || !isWithinLimits(request))
      return responder.onResult(new SunwiseError('UNPROCESSABLE', 'The list is malformed'), id)
    const replicaMap = this.#options.replicaMap()
    const isRefused = (partition: number): boolean =>
      !replicaMap.accepts({ epoch, minEpoch: frame.minEpoch }, partition) || !replicaMap.holds(partition)
    const partitions = upTo(request.partitions, isRefused)
    if (partitions.length === 0) return responder.onResult(wrongEpoch(), id)
    // A list for repair is a chunk of a transfer. It tells the receiver to slow down
    // if this node is congested (congestion.ts).
    const isChunk = frame.has(RequestFlag.repair)
    replicas.own.page(
      { ...request, partitions, borrows: true },
      { purpose: isChunk ? 'repair' : 'client', timeoutMs },
      (error, page) => {
        if (page === undefined) return responder.onResult(error!, id)
        const { entries, isDurable } = page
        const isCongested = isChunk && congestion.recordChunk(clock.monotonicMs())
        const flags = (isDurable ? ResponseFlag.durable : 0) | (isCongested ? ResponseFlag.congested : 0)
        const result = new ResponseFrame().create(flags, pageBytes([entries], page.end))
        writePage(result, [entries], page)
        responder.onResult(result, id)
        result.release()
        if (isChunk && !isCongested) this.#options.budget.discountChunk(entries.length)
      },
    )
  }

  #refusal({ epoch, beganAtMs }: ReceivedPacket, frame: RequestFrame, timeoutMs: number): SunwiseError | undefined {
    const { replicaPlans, clock, isRetiredBucket } = this.#options
    const replicaMap = this.#options.replicaMap()
    const { partition, bucketId, minEpoch, kind } = frame
    const isHint = kind === FrameKind.replicate && frame.has(RequestFlag.hint)
    if (epoch !== replicaMap.epoch && !replicaMap.accepts({ epoch, minEpoch }, partition)) return wrongEpoch()
    // The flag `hint` asks this node to store a hint for another replica, whereas `handoff`
    // delivers one. Fallbacks store such hints, and they are not replicas of the partition.
    if (!isHint && !replicaPlans.holds(partition)) return wrongEpoch()
    // A `takeOver` asks this node to lead a whole partition, so its bucket id is only a
    // placeholder.
    if (kind !== FrameKind.takeOver && isRetiredBucket(bucketId)) return bucketDeleted(bucketId)
    // The coordinator sets `ignoresClock` to resend a request that the check below has refused, but
    // that has time left by its own clock (buckets/strong/leader-requests.ts). The refusal then
    // came from clocks that differ, not from a delay, and would fail every strong request.
    if (kind !== FrameKind.apply || frame.has(RequestFlag.ignoresClock)) return undefined
    // Refuse a strong request whose deadline has passed by the wall clock. Its packet may have
    // waited in a socket while a node was paused. The client may have written the key again since,
    // and this older write would replace that one. The margin is twice the tolerated offset,
    // because the sender's clock may be behind by that much while this one is ahead.
    const lateMs = clock.epochMs() - beganAtMs - timeoutMs
    return lateMs > 2 * ClusterLimits.clockOffsetMsMax ? tooLate({ lateMs }) : undefined
  }
}
