/**
 * Defines the operations of a replica, whether it is on this node or on another. Coordinators,
 * hints, exchanges and transfers get one from `replicas.of(node)`. A call takes one of these paths:
 *
 *   this node    own-replica.ts -> shards
 *   a peer, for
 *   - keys       remote-replica.ts -> peer-packets.ts -> peer-request-server.ts -> own-replica.ts
 *   - partitions remote-replica.ts -> peer-calls.ts -> replica-server.ts -> own-replica.ts
 *
 * Each call runs its callback exactly once, possibly before it returns.
 */

import type { SunwiseError } from '../../base/errors.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { type Durability, DurabilityNumber } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import {
  digestBytes,
  type Handler,
  RequestFlag,
  RequestFrame,
  type Service,
} from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { ReplicaListRequest } from '../../engine/shard/list-codec.ts'
import type { Clock } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import type { StoredPage } from './local-lists.ts'
import type {
  AttestResponse,
  CompareRequest,
  CompareResponse,
  Purpose,
  Summary,
  SummaryRequest,
} from './partition-messages.ts'

const flagsByPurpose = { client: 0, repair: RequestFlag.repair, handoff: RequestFlag.handoff } as const
const noDotSet = new Uint8Array(0)

export abstract class Replica implements Service {
  readonly #clock: Clock

  constructor(clock: Clock) {
    this.#clock = clock
  }

  abstract submit(frame: RequestFrame, handler: Handler, token: number): void
  /** Returns the next keys of partitions, including deleted keys. */
  abstract page(request: ReplicaListRequest, call: ReplicaCall, done: Callback<StoredPage>): void
  /** Returns the root and the dot set of each partition. Leaves out those that cannot be compared now. */
  abstract summarize(requests: readonly SummaryRequest[], call: ReplicaCall, done: Callback<readonly Summary[]>): void
  /** Returns a part of a partition's hash tree, or the keys of some of its leaves. */
  abstract compare(request: CompareRequest, call: ReplicaCall, done: Callback<CompareResponse>): void
  /** Reports which writes are on stable storage. There is at least one partition, and they are in ascending order. */
  abstract attest(partitions: readonly number[], call: ReplicaCall, done: Callback<AttestResponse>): void
  /** Whether a call's throttle applies. It limits network traffic, which calls to this node do not cause. */
  protected abstract readonly isRemote: boolean

  /** Submits a `read` request, for work in the background. */
  read({ bucketId, key }: ReplicaKey, call: ReplicaCall, done: Callback<ReplicaReadResponse>): void {
    const frame = new RequestFrame().create(FrameKind.read, bucketId, key, digestBytes)
    // This read sends no digest. Clear its space, because a pooled buffer has old bytes.
    frame.u8.fill(0, frame.bodyStart, frame.bytes)
    this.call(frame, call, (result) => {
      if (!(result instanceof ResponseFrame)) return done(result, undefined)
      done(undefined, {
        set: pooledCopyOf(result.body),
        isDurable: result.has(ResponseFlag.durable),
        bootId: result.bootId,
      })
    })
  }

  /** Returns the lowest term that the replica accepts in the partition of a key, as a strong read does. */
  promisedTerm({ bucketId, key }: ReplicaKey, call: ReplicaCall, done: Callback<number>): void {
    const frame = new RequestFrame().create(FrameKind.read, bucketId, key, digestBytes)
    frame.u8.fill(0, frame.bodyStart, frame.bytes)
    frame.flags = RequestFlag.inTerm | RequestFlag.digestOnly
    this.call(frame, call, (result) =>
      result instanceof ResponseFrame ? done(undefined, result.term) : done(result, undefined),
    )
  }

  /**
   * Submits a `replicate` request, for work in the background. With the `dotSet` of the record's
   * source, the replica also removes the versions that were deleted there.
   */
  merge(
    { bucketId, key, set, durability, isRelayed }: MergeRequest,
    call: ReplicaCall,
    done: Callback<MergeResponse>,
    dotSet: Uint8Array = noDotSet,
  ): void {
    const frame = new RequestFrame().create(FrameKind.replicate, bucketId, key, set.length + dotSet.length)
    frame.durability = DurabilityNumber[durability]
    if (isRelayed === true) frame.flags = RequestFlag.relay
    frame.fillWithDotSet(set, dotSet)
    this.call(frame, call, (result) =>
      result instanceof ResponseFrame
        ? done(undefined, { isDegraded: result.has(ResponseFlag.degraded) })
        : done(result, undefined),
    )
  }

  /** Submits a request, and releases it. */
  protected call(frame: RequestFrame, call: ReplicaCall, done: (result: ResponseFrame | SunwiseError) => void): void {
    const throttle = this.isRemote ? call.throttle : undefined
    const handler = handlerOf((result) => {
      if (result instanceof ResponseFrame) throttle?.charge(result.bytes)
      done(result)
    })
    const send = (): void => {
      frame.flags |= flagsByPurpose[call.purpose]
      frame.deadline = Math.ceil(this.#clock.monotonicMs() + call.timeoutMs)
      this.submit(frame, handler, 0)
      frame.release()
    }
    if (throttle === undefined) send()
    else throttle.admit(frame.bytes, send)
  }
}

/**
 * Returns a request that asks a node to keep the record of a `replicate` request for `target`. The
 * caller releases it.
 */
export function hintRequestOf(frame: RequestFrame, target: string): RequestFrame {
  const hint = new RequestFrame().derive(frame, FrameKind.replicate, RequestFlag.hint, frame.bodyBytes + target.length)
  // The node only stores the record for another. With a term, it would check it like a replica that
  // accepts a leader's record.
  hint.term = 0
  hint.fillWithTarget(frame.body, target)
  return hint
}

export type ReplicaCall = {
  readonly purpose: Purpose
  /** The timeout, in whole milliseconds after the request is sent. */
  readonly timeoutMs: number
  readonly throttle?: Throttle
}

/** Limits the traffic to other nodes (repair/repair-budget.ts). */
export type Throttle = {
  /** Calls `send` once a request of this size may be sent. */
  admit(bytes: number, send: () => void): void
  /** Counts the size of a response. */
  charge(bytes: number): void
}

/** Limits what repair reads from the tables of this node (repair/repair-budget.ts). */
export type ReadBudget = {
  /** Whether a read would have to wait. */
  readonly isSpent: boolean
  /** Call this after reading a chunk of a transfer, unless this node is congested. */
  discountChunk(bytes: number): void
  /**
   * Calls `start` once the budget allows a read. The reader calls `charge` once, with the bytes
   * that it read or with its error. If the read's turn comes after `timeoutMs`, calls `expired`
   * instead.
   */
  read(
    timeoutMs: number,
    start: (charge: (bytes: number | SunwiseError) => void) => void,
    expired: (error: SunwiseError) => void,
  ): void
}

type ReplicaKey = { readonly bucketId: number; readonly key: Uint8Array }

export type ReplicaReadResponse = {
  /** A portable record (engine/storage/portable-record.ts). */
  readonly set: Uint8Array
  readonly isDurable: boolean
  /** See `ResponseFrame`. */
  readonly bootId: number
}

export type MergeRequest = ReplicaKey & {
  readonly set: Uint8Array
  readonly durability: Durability
  /** Whether the replica, which is in another site, passes the record on to the others there. */
  readonly isRelayed?: boolean
}

/** See `ResponseFrame`. */
export type MergeResponse = { readonly isDegraded: boolean }

/** Keeps hints for an unreachable replica or site (replica-map.ts), and delivers them when it responds again. */
export type HintSink = {
  /**
   * For a key that this node also replicates: delivery sends the key's state at that time. Never
   * fails. If there is no space for the hint, an exchange repairs the replica.
   */
  missed(target: string, bucketId: number, key: Uint8Array): void
  /**
   * For a write that this node's own shard missed, and for which that shard could not store a hint
   * either: an exchange with `holder` repairs the key soon.
   */
  missedHere(holder: string, key: Uint8Array): void
  /**
   * For a key that this node does not replicate: stores the versions themselves. `done` without an
   * error means that they are stored with the requested durability.
   */
  keep(
    target: string,
    bucketId: number,
    key: Uint8Array,
    set: Uint8Array,
    durability: Durability,
    done: (error: SunwiseError | undefined, isDurable: boolean) => void,
  ): void
}
