/**
 * Sends request and response frames to other nodes, in one packet for each peer and turn of the
 * event loop (engine/frames/packet.ts). Passes the responses that come back to their handlers. A
 * request ends with its response, at its deadline, or when the connection to its node is lost.
 * Every error is a `CallError`.
 */

import type { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { Calls } from '../../engine/frames/calls.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { FrameReader, FrameWriter, packetHeaderBytes, type ReceivedPacket } from '../../engine/frames/packet.ts'
import { type Handler, peerFlags, RequestFlag, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { partitionsOfList } from '../../engine/shard/list-codec.ts'
import { isU53 } from '../../engine/storage/portable-record.ts'
import type { Clock, Random } from '../../env.ts'
import type { Acceptor } from './acceptor.ts'
import type { Congestion } from './congestion.ts'
import { type CallError, cannotReach, notAnswered, refusedBy } from './peer-calls.ts'
import type { ReplicaPlans } from './replica-plan.ts'
import type { PeerEstimate, Stragglers } from './stragglers.ts'

/** Calls a function later, at the latest when the thread has handled all that it has received so far. */
export type Defer = (run: () => void) => void

export type PeerPacketsOptions = {
  readonly clock: Clock
  readonly random: Random
  /** Returns the epoch of the topology that this node uses to choose replicas. */
  readonly epoch: () => number
  readonly replicaPlans: Pick<ReplicaPlans, 'minEpochOf'>
  readonly promisedTerms: Pick<Acceptor, 'learn'>
  /** Called with the round trip of one client request of each packet. */
  readonly recordLatency: Congestion['recordLatency']
  readonly stragglers: Pick<Stragglers, 'estimateFor'>
  readonly defer: Defer
  /** Queues a copy of a packet for a node. Returns false if it cannot be sent now. */
  readonly send: (node: string, bytes: Uint8Array, hasRequests: boolean) => boolean
}

/** A packet of this size is sent at once. */
const packetBytesMax = 256 * 1024
/** Maximum number of packets per peer whose round trips are being timed. */
const timedMax = 16

/**
 * If more nodes than this have a `Peer`, all are dropped once no request is pending. Otherwise the
 * entries of former members would pile up. Pending requests refer to them by index.
 */
const peersMax = 1024

/** The open packet for one node, and the round trips that are being timed. */
type Peer = {
  readonly node: string
  /** Its index in `#peers`, which identifies the node in `#calls`. */
  readonly index: number
  /** Sends the responses to the node's requests. Their ids are the tokens. */
  readonly responder: Handler
  /** The open packet, if it has any bytes. */
  frames: FrameWriter
  epoch: number
  hasRequests: boolean
  /** The id of the first client request in the open packet, or -1. Its round trip is timed. */
  timedId: number
  timedKind: number
  timedEstimate: PeerEstimate | undefined
  /** The timed requests of earlier packets, and when they were sent. */
  readonly timed: {
    readonly id: number
    readonly kind: number
    readonly sentMs: number
    readonly estimate: PeerEstimate | undefined
  }[]
}

export class PeerPackets {
  readonly #options: PeerPacketsOptions
  readonly #calls: Calls
  readonly #byNode = new Map<string, Peer>()
  readonly #peers: Peer[] = []
  #isFlushDue = false
  readonly #frame = new RequestFrame()
  readonly #result = new ResponseFrame()
  readonly #failure = new ResponseFrame()

  constructor(options: PeerPacketsOptions) {
    this.#options = options
    // Ids start at a random number, so that responses to an earlier process match no request.
    this.#calls = new Calls(options.random.u32())
  }

  /** Number of requests that wait for a response. */
  get pendingCount(): number {
    return this.#calls.count
  }

  #peerOf(node: string): Peer {
    let peer = this.#byNode.get(node)
    if (peer === undefined) {
      peer = {
        node,
        index: this.#peers.length,
        responder: { onResult: (result, id) => this.respond(node, id, result) },
        frames: new FrameWriter(),
        epoch: 0,
        hasRequests: false,
        timedId: -1,
        timedKind: 0,
        timedEstimate: undefined,
        timed: [],
      }
      this.#peers.push(peer)
      this.#byNode.set(node, peer)
    }
    return peer
  }

  /** Like `Service.submit`, for a node. */
  submit(node: string, frame: RequestFrame, handler: Handler, token: number): void {
    const peer = this.#peerOf(node)
    const { u8, i32, start } = this.#append(peer, frame.bytes)
    const copy = this.#frame.moveTo(u8, i32, start)
    frame.copyTo(copy)
    // The other flags have a meaning only on this node, and a peer rejects a frame that has one.
    copy.flags &= peerFlags
    copy.minEpoch = this.#minEpochOf(frame)
    copy.id = this.#calls.start(handler, token, peer.index, frame.deadline, frame.mayWrite)
    // Time only requests that a client waits for. Background requests say nothing about whether
    // transfers slow down clients.
    if (peer.timedId < 0 && !frame.has(RequestFlag.repair | RequestFlag.handoff | RequestFlag.relay)) {
      peer.timedId = copy.id
      peer.timedKind = frame.kind
      peer.timedEstimate = this.#options.stragglers.estimateFor(node, frame)
    }
    peer.hasRequests = true
    if (peer.frames.length >= packetBytesMax) this.#send(peer)
  }

  /**
   * Returns the oldest epoch at which the peer may serve the request. A list covers several
   * partitions, and must be safe for each.
   */
  #minEpochOf(frame: RequestFrame): number {
    const { replicaPlans } = this.#options
    if (frame.kind !== FrameKind.list) return replicaPlans.minEpochOf(frame.partition)
    return partitionsOfList(frame).reduce((highest, each) => Math.max(highest, replicaPlans.minEpochOf(each)), 0)
  }

  /** Returns a handler that sends responses to a node. The token of each is the id of its request. */
  responderOf(node: string): Handler {
    return this.#peerOf(node).responder
  }

  /** Sends the response to a node's request `id`. */
  respond(node: string, id: number, response: ResponseFrame | SunwiseError): void {
    const peer = this.#peerOf(node)
    const result = response instanceof ResponseFrame ? response : this.#failureOf(response)
    const { u8, i32, start } = this.#append(peer, result.bytes)
    const copy = this.#result.moveTo(u8, i32, start)
    result.copyTo(copy)
    copy.id = id
    if (peer.frames.length >= packetBytesMax) this.#send(peer)
  }

  /**
   * Leaves out the message and most details, because they may name the files of this node. Four
   * kinds of details stay, because the peer uses them: the higher term behind a refusal, the counts
   * of a missed quorum, how late a request is by this node's clock, and the size of a record.
   */
  #failureOf({ code, outcome, extra }: SunwiseError): ResponseFrame {
    const isForPeers = extra !== undefined && ['term', 'needed', 'lateMs', 'recordBytes'].some((name) => name in extra)
    return this.#failure.createFailure({ code, outcome, extra: isForPeers ? extra : undefined })
  }

  #append(peer: Peer, bytes: number): Pick<RequestFrame, 'u8' | 'i32' | 'start'> {
    const { clock, defer } = this.#options
    const epoch = this.#options.epoch()
    // The peer checks each request against the epoch in the header of its packet. So a request that
    // was routed in a new epoch must not join a packet of the old one.
    if (peer.frames.length > 0 && peer.epoch !== epoch) this.#send(peer)
    if (peer.frames.length === 0) {
      peer.epoch = epoch
      peer.frames.begin(epoch, clock.epochMs(), clock.monotonicMs())
      if (!this.#isFlushDue) defer(this.flush)
      this.#isFlushDue = true
    }
    return peer.frames.append(bytes)
  }

  /** Sends all open packets. */
  readonly flush = (): void => {
    this.#isFlushDue = false
    for (let index = 0; index < this.#peers.length; index++) {
      if (this.#peers[index]!.frames.length > 0) this.#send(this.#peers[index]!)
    }
  }

  #send(peer: Peer): void {
    const { frames, hasRequests, timedId: id, timedKind: kind, timedEstimate: estimate, timed } = peer
    peer.hasRequests = false
    peer.timedId = -1
    if (!this.#options.send(peer.node, frames.written, hasRequests)) {
      peer.frames = new FrameWriter()
      // Fail the requests later. Their handlers may submit new requests, which must not happen
      // while another request is being appended.
      this.#options.defer(() => this.#onNotSent(peer, frames))
      return
    }
    frames.clear()
    if (id < 0) return
    // The oldest requests stay, because at a slow peer the newer ones would always displace them.
    if (timed.length === timedMax && this.#calls.targetOf(timed[0]!.id) === undefined) timed.shift()
    if (timed.length === timedMax) return
    const sentMs = this.#options.clock.monotonicMs()
    timed.push({ id, kind, sentMs, estimate })
    estimate?.requested(sentMs)
  }

  /**
   * Fails the requests of a packet that did not fit into the send queue. Tries to send its
   * responses again, with OVERLOADED in place of those that have a body, so that the peer need not
   * wait until its deadlines.
   */
  #onNotSent(peer: Peer, frames: FrameWriter): void {
    const error = cannotReach(peer.node)
    const reader = new FrameReader().open(frames, packetHeaderBytes, frames.length)
    const short = new FrameWriter()
    short.begin(this.#options.epoch(), this.#options.clock.epochMs(), 0)
    for (let frame = reader.next(); frame !== undefined; frame = reader.next()) {
      if (frame instanceof RequestFrame) this.#calls.end(frame.id, error)
      else {
        const isShort = frame.bodyBytes === 0 || frame.kind === FrameKind.failure
        const result = isShort
          ? frame
          : this.#failure.createFailure({ code: 'OVERLOADED', outcome: 'unknown', extra: undefined })
        result.id = frame.id
        result.copyTo(short.append(result.bytes))
      }
    }
    const hasRequests = false
    // A packet that is no smaller would not fit into the queue either.
    if (short.length > packetHeaderBytes && short.length < frames.length)
      this.#options.send(peer.node, short.written, hasRequests)
    short.clear()
    frames.clear()
  }

  /** Handles a response that a node has sent. */
  receive(node: string, result: ResponseFrame): void {
    const peer = this.#peerOf(node)
    const { id } = result
    // Ignore a response whose request has ended, or was sent to another node.
    if (this.#calls.targetOf(id) !== peer.index) return
    for (let at = 0; at < peer.timed.length; at++) {
      if (peer.timed[at]!.id !== id) continue
      const nowMs = this.#options.clock.monotonicMs()
      const { sentMs, kind, estimate } = peer.timed.splice(at, 1)[0]!
      estimate?.responded(nowMs - sentMs, result.bytes)
      this.#options.recordLatency(nowMs - sentMs, nowMs, node, kind)
    }
    const response = result.orError()
    if (response instanceof ResponseFrame) return this.#calls.end(id, response)
    // A refusal may name the higher term that the peer knows. Its fields are not trusted.
    const { term, partition } = response.extra ?? {}
    const isTerm = Number.isInteger(term) && isU53(term as number) && Number.isInteger(partition)
    if (isTerm && (partition as number) >>> 0 < Limits.partitions)
      this.#options.promisedTerms.learn(partition as number, term as number)
    this.#calls.end(id, refusedBy(peer.node, response))
  }

  /**
   * Fails the requests of a packet that no process has received. The transport returns such a
   * packet if it could not connect. So the outcome is `none`, even for a write.
   */
  returned(node: string, packet: ReceivedPacket): void {
    const error = refusedBy(node, { code: 'SHARD_UNAVAILABLE', outcome: 'none' })
    for (let frame = packet.next(); frame !== undefined; frame = packet.next()) {
      if (frame instanceof RequestFrame) this.#calls.end(frame.id, error)
    }
  }

  /** Fails the requests for a node after a lost connection. */
  lost(node: string): void {
    const peer = this.#byNode.get(node)
    if (peer === undefined) return
    // Send the open packet first. Otherwise its requests would fail now and still be sent
    // afterwards, when their callers may have retried them.
    if (peer.frames.length > 0) this.#send(peer)
    this.#fail(this.#calls.ids(), 'lost', peer)
  }

  tick(): void {
    if (this.#calls.count > 0) this.#fail(this.#calls.ids(this.#options.clock.monotonicMs()), 'timeout', undefined)
    else if (this.#peers.length > peersMax && !this.#isFlushDue) {
      this.#peers.length = 0
      this.#byNode.clear()
    }
  }

  #fail(ids: readonly number[], reason: 'timeout' | 'lost', only: Peer | undefined): void {
    // Thousands of requests may fail at once, and an error is slow to create.
    const errors: CallError[] = []
    this.#calls.fail(ids, (target, isWrite) => {
      if (only !== undefined && target !== only.index) return undefined
      errors[2 * target + Number(isWrite)] ??= notAnswered(this.#peers[target]!.node, reason, isWrite)
      return errors[2 * target + Number(isWrite)]
    })
  }
}
