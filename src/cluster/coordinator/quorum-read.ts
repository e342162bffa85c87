/**
 * Collects the records of a key from a quorum of its replicas (quorum-call.ts), and finds out
 * whether they agree (record-comparison.ts). It repairs nothing, and chooses no response.
 *
 * Each kind of read has a class that owns a `QuorumRead`, and makes those decisions. Say the read
 * needs two of A, B and C. Once A and B have responded, `onQuorum` takes one of three steps:
 *
 * - They have the same digest. The **owner** gets `onAgreement`.
 * - They differ, but A has sent only a digest. The read asks A again, for its record.
 * - They differ, and the read has both records. The owner gets `onDifference`.
 *
 * The owner then ends the read, or waits for C. In that case, these steps are repeated with all
 * three responses. If C is slow or cannot be asked, the owner gets `reconcile` instead.
 *
 * A repair is up to the owner. Only reads of available buckets make one, and the head of
 * buckets/available/reads.ts says when they need none.
 */

import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { digestBytes, RequestFlag, type RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { encodeSet } from '../../engine/storage/portable-record.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { firstPosition, positionsIn } from '../masks.ts'
import { suspectWaitMs } from '../quorum.ts'
import type { PlanScope, ReplicaPlan } from '../replica/replica-plan.ts'
import { isTransientForRead, passesSoon, sizeOfRefusedRecord } from '../request-errors.ts'
import { QuorumCall, type RetryRule } from './quorum-call.ts'
import { noNodes } from './quorum-tracker.ts'
import { type MergedRecords, RecordComparison } from './record-comparison.ts'

/** Decides what a read does with the records. The first four methods end it, or ask replicas. */
export type ReadOwner = {
  /** Called when the replicas of `acks` are enough, and have the same record. */
  onAgreement(acks: number): void
  /** Called when enough replicas have responded, and their records differ. */
  onDifference(): void
  /** Called when enough replicas have responded, and the read waits for no further record. */
  reconcile(): void
  /** Called when replicas have failed, and too few are left. By default, the read fails too. */
  onTooFew?(failure: SunwiseError): void
  /** The groups that must each meet the level. Default: the read groups of the replica plan. */
  readonly groups?: readonly number[]
  /** Called before the first replica is asked, and again if the read starts over. */
  beforeCalls?(): void
  /** Called with each response of a replica, before the read compares and counts it. */
  onResponse?(response: ResponseFrame, position: number): void
}

type QuorumReadOptions = {
  /**
   * Whether a client asked for the read. Otherwise it is a step of a write. Only a client's read
   * waits for suspect replicas, because a write has done so already.
   */
  readonly isRequest: boolean
  /**
   * Whether replicas may leave out a record that has the same digest. A read that needs the dedup
   * ids turns this off, because digests do not cover them. Its owner then always gets `reconcile`.
   */
  readonly usesDigests?: boolean
  readonly scope?: PlanScope
  readonly mayRetry?: RetryRule
}

const mayRetryRead: RetryRule = (failure, level) =>
  isTransientForRead(failure) || failure.code === 'OVERLOADED' || passesSoon(failure, level)

export class QuorumRead<Owner extends ReadOwner = ReadOwner> extends QuorumCall {
  readonly owner: Owner
  /** The owner only queries it. */
  readonly comparison: RecordComparison
  /** A frame in which the response can be built. It is released when the read ends. */
  readonly result = new ResponseFrame()
  /**
   * Replicas that the read must not use. When replicas refuse a read repair, the read is repeated
   * without some of them (buckets/available/read-repair.ts).
   */
  excluded = noNodes
  readonly #parts: CoordinatorParts
  readonly #isRequest: boolean
  #hasStartedOver = false
  #calledMs = 0
  /** True while the first replicas are being asked. */
  #isFirstCall = false

  constructor(owner: Owner, parts: CoordinatorParts, options: QuorumReadOptions) {
    super(parts, options.mayRetry ?? mayRetryRead, parts.readTimes, options.scope)
    const usesDigests = options.usesDigests ?? true
    this.owner = owner
    this.comparison = new RecordComparison({ request: this.frame, scratch: parts.record, usesDigests })
    this.#parts = parts
    this.#isRequest = options.isRequest
  }

  // Asking the replicas.

  protected begin(): void {
    assert(this.frame.bodyBytes >= digestBytes, 'A read must have space for a digest')
    const nowMs = this.#parts.clock.monotonicMs()
    this.count()
    // A step of a write counts as having waited long enough.
    this.timer.start(this.#isRequest ? nowMs : nowMs - suspectWaitMs, this.frame.deadlineMs(nowMs))
    this.#hasStartedOver = false
    this.#read(nowMs)
  }

  protected startOver(nowMs: number): void {
    this.#hasStartedOver = true
    this.#read(nowMs)
  }

  protected override clear(): void {
    super.clear()
    this.comparison.release()
    this.result.release()
  }

  #read(nowMs: number): void {
    const { frame, quorum } = this
    const plan = quorum.currentPlan
    quorum.select(plan, this.owner.groups ?? plan.readGroups, frame.level, this.excluded)
    if (!this.awaitQuorum(nowMs, this.#hasStartedOver)) return
    this.#calledMs = nowMs
    this.comparison.reset()
    if (this.#hasCurrentPreRead(plan)) {
      const position = firstPosition(plan.self)
      this.comparison.addPreRead(position)
      this.votes.ackUnasked(position, frame.has(RequestFlag.durable) ? ResponseFlag.durable : 0)
    }
    this.owner.beforeCalls?.()
    this.timer.hedgeAt(nowMs + this.#parts.readTimes.hedgeMs)
    this.#isFirstCall = true
    this.callReplicas()
    this.#isFirstCall = false
  }

  /**
   * Returns whether the router has read this node's replica, and that record still counts: the read
   * has not waited, the epoch is the same, and this node serves reads of the partition.
   */
  #hasCurrentPreRead({ epoch, self, readers }: ReplicaPlan): boolean {
    const { frame } = this
    if (this.#hasStartedOver || !frame.has(RequestFlag.hasDigest)) return false
    return frame.digestEpoch === epoch && (self & readers) !== 0
  }

  protected override nextOf(mask: number): number {
    const last = this.frame.has(RequestFlag.hedged) ? this.quorum.plan.self : 0
    return super.nextOf(mask & ~last || mask)
  }

  protected override send(position: number): void {
    // A hedge or a retry does not rely on another replica to send the record, because that replica
    // may be the one that is slow or has failed.
    const companions = this.#isFirstCall ? this.votes.waiting : 0
    this.comparison.ask(position, companions)
    super.send(position)
  }

  protected onSlow(nowMs: number): void {
    // With enough acks, the read was only waiting because its owner wanted further records.
    if (this.quorum.suffice(this.votes.acks)) return this.owner.reconcile()
    this.timer.hedgeAt(nowMs + this.#parts.readTimes.hedgeMs)
    this.askNext()
  }

  // Their responses.

  protected receive(response: ResponseFrame | SunwiseError, position: number): void {
    if (response instanceof ResponseFrame) this.#receiveFrame(response, position)
    // The router repeats the read once it has memory for the record.
    else if (sizeOfRefusedRecord(response) > 0) this.finish(response)
    else this.countResponse(response, position)
  }

  #receiveFrame(response: ResponseFrame, position: number): void {
    const { comparison } = this
    this.owner.onResponse?.(response, position)
    const heldBytes = comparison.capacity
    const malformed = comparison.receive(position, response)
    // A response is kept even if it exceeds the memory limit, which only delays new requests.
    this.hold(comparison.capacity - heldBytes)
    this.countResponse(malformed ?? response, position)
  }

  protected onQuorum(): void {
    const { comparison, owner } = this
    const { acks } = this.votes
    assert(comparison.responded === acks, 'A read must compare exactly the responses that it counts')
    if (!comparison.usesDigests) return owner.reconcile()
    if (comparison.bounded !== 0) this.#parts.confirmations.dots += comparison.confirmBounds()
    if (comparison.bounded !== 0) return this.askAgain(comparison.bounded)
    if (comparison.allAgree) return owner.onAgreement(acks)
    // The owner needs the records themselves. The read lacks those of replicas that have sent only
    // a digest, or that agree with the record that only the router has.
    const { lacking } = comparison
    if (lacking !== 0) return this.askAgain(lacking)
    comparison.abandonPreRead()
    owner.onDifference()
  }

  protected override onTooFew(failure: SunwiseError | undefined): void {
    if (failure !== undefined && this.owner.onTooFew !== undefined) this.owner.onTooFew(failure)
    else super.onTooFew(failure)
  }

  // For the owner: what the read has found.

  /** The replicas whose responses count. */
  get acks(): number {
    return this.votes.acks
  }

  /** The acks whose record is on stable storage. */
  get durable(): number {
    return this.votes.durable
  }

  /** The replicas that may still respond: they are being asked, or can be. */
  get outstanding(): number {
    return this.votes.waiting | this.quorum.askable
  }

  /** Joins the records of all acks, also into `result`. Fails the read if one is malformed. */
  merge(): MergedRecords | undefined {
    const { actors } = this.#parts
    const merged = this.comparison.merge(actors)
    if (merged instanceof SunwiseError) return void this.fail(merged)
    this.hold(this.result.createWith(0, encodeSet(merged.set, actors)).capacity)
    return merged
  }

  // For the owner: ways to continue.

  /** Discards the responses of these replicas, and asks as many as the level then needs. */
  askAgain(mask: number): void {
    this.comparison.abandonPreRead()
    this.comparison.forget(mask)
    this.votes.forget(mask)
    this.callReplicas()
  }

  /** Calls `onAgreement` and returns true, if some of the responses agree and are enough. */
  settleByQuorum(): boolean {
    const agreeing = positionsIn(this.votes.acks)
      .map((position) => this.comparison.sameAs(position))
      .find((same) => this.quorum.suffice(same))
    if (agreeing === undefined) return false
    this.#parts.settledReads.quorum++
    this.owner.onAgreement(agreeing)
    return true
  }

  /** Waits for the record of one more replica. If none is left, or it is slow, calls `reconcile`. */
  awaitAnother(): void {
    // Under load, the next response takes about as long as those so far. Wait for at most a quarter
    // of the remaining time, because `reconcile` may need further calls.
    const nowMs = this.#parts.clock.monotonicMs()
    const waitMs = Math.max(this.#parts.readTimes.hedgeMs, nowMs - this.#calledMs)
    this.timer.hedgeAt(nowMs + Math.min(waitMs, (this.timer.deadlineMs - nowMs) / 4))
    const { groups, health } = this.quorum
    if (this.votes.waiting === 0 && !this.askNext(groups[0]! & ~health.slow)) this.owner.reconcile()
  }

  /** Waits for the records of these `outstanding` replicas. After `waitMs`, calls `reconcile`. */
  awaitAll(mask: number, waitMs: number): void {
    this.timer.hedgeAt(this.#parts.clock.monotonicMs() + waitMs)
    this.askAll(mask & ~this.votes.waiting)
  }

  // For the owner: ways to end the read, besides `fail`.

  /**
   * Responds to the router, with a receipt for the replicas of `acks`. Without a `record`, the flag
   * `same` tells the router to use the record that it has read itself.
   */
  respondWith(record: ResponseFrame | undefined, acks: number): void {
    const { plan } = this.quorum
    const receipt = plan.receiptOf(plan.readers, acks, this.votes.durable, this.quorum.isDegraded(acks))
    this.finish((record ?? this.result.create(ResponseFlag.same, 0)).setReceipt(receipt))
  }

  /** Ends the read with exactly this response. */
  complete(response: ResponseFrame): void {
    this.finish(response)
  }

  /** Ends the read, and lets another service respond to its caller. */
  delegate(service: Service, request: RequestFrame): void {
    this.handOver(service, request)
  }
}
