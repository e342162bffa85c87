/**
 * Collects the records of a key from a quorum of its replicas (quorum-call.ts), and responds with
 * their join, which may have the flag `degraded`. It repairs nothing. A read that must do more
 * replaces the hooks `onAgreement`, `onDifference` and `reconcile`, and may prepare its calls in
 * `groupsOf` and `beforeCalls`.
 *
 * Replicas nearly always agree, so each is sent the digest of a record that this node has already,
 * and returns its own only if that differs. Usually the router has already read this node's replica
 * (a **pre-read**), and the request has that digest. If the replicas agree with it, the response to
 * the router has only the flag `same`, and no record.
 *
 * A coordinator that is not a replica has no record to start from. It asks one replica for the
 * record, and the others only for their digests. A replica whose digest differs is asked again, for
 * its record.
 *
 * With `byDots`, a replica that has the key only in a table need not read it
 * (model/versions/dot-bounds.ts). It compares its dot bounds with those of the pre-read, or sends
 * them instead of its digest.
 */

import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { decodedSet } from '../../engine/frames/key-record.ts'
import { digestBytes, RequestFlag } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { encodeSet } from '../../engine/storage/portable-record.ts'
import { Span } from '../../engine/storage/record-cursor.ts'
import { DigestSum, isSameDigest, readDigest } from '../../model/versions/digest.ts'
import { boundsAgree } from '../../model/versions/dot-bounds.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'
import { emptyVersionSet, join } from '../../model/versions/version-set.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { bitOf, firstPosition, hasPosition, maskOfPositions, positionsIn, positionsMax } from '../masks.ts'
import { suspectWaitMs } from '../quorum.ts'
import type { PlanScope, ReplicaPlan } from '../replica/replica-plan.ts'
import { isTransientForRead, passesSoon, sizeOfRefusedRecord } from '../request-errors.ts'
import { QuorumCall, type RetryRule } from './quorum-call.ts'
import { noNodes } from './quorum-tracker.ts'

/** The join of the records that a read has collected. */
export type MergedRecords = {
  readonly set: VersionSet
  /** By position. */
  readonly sets: readonly VersionSet[]
  /** The replicas that lack a part of the join, even if only of its vector. */
  readonly stale: number
}

const sum = new DigestSum()
const [readBounds, unreadBounds] = [new Span(), new Span()]

const mayRetryRead: RetryRule = (failure, level) =>
  isTransientForRead(failure) || failure.code === 'OVERLOADED' || passesSoon(failure, level)

type QuorumReadOptions = {
  /**
   * Whether a client asked for the read. Otherwise it is a step of a write. Only a client's read
   * waits for suspect replicas, because a write has done so already.
   */
  readonly isRequest: boolean
  /**
   * Whether replicas may leave out a record that has the same digest. A read that needs the dedup
   * ids turns this off, because digests do not cover them, and then always calls `reconcile`.
   */
  readonly usesDigests?: boolean
  readonly scope?: PlanScope
  readonly mayRetry?: RetryRule
}

export class QuorumRead extends QuorumCall {
  /**
   * Replicas that the read must not use. When replicas refuse a read repair, the read is repeated
   * without some of them (buckets/available/read-repair.ts).
   */
  excluded = noNodes
  protected readonly parts: CoordinatorParts
  protected readonly isRequest: boolean
  protected readonly result = new ResponseFrame()
  readonly #usesDigests: boolean
  #isPreRead = false
  #calledMs = 0
  /** The replicas that were sent a digest. */
  #compared = 0
  /** The replicas that were asked only for their digest. */
  #digestsOnly = 0
  /** Those of them that sent dot bounds instead, which wait in `#records` to be compared. */
  #bounded = 0
  /** True while the first replicas are being asked. Only they may be asked for just a digest. */
  #isFirstCall = false
  /** The replicas whose records are in `#records`. Of each other ack, only the digest is known. */
  #held = 0
  readonly #records: ResponseFrame[] = []
  readonly #digests = new Int32Array(2 * positionsMax)

  constructor(parts: CoordinatorParts, options: QuorumReadOptions) {
    super(parts, options.mayRetry ?? mayRetryRead, parts.readTimes, options.scope)
    this.parts = parts
    this.isRequest = options.isRequest
    this.#usesDigests = options.usesDigests ?? true
  }

  /** Called when the replicas of `acks` are enough, and have the same record. */
  protected onAgreement(acks: number): void {
    this.#finishWith(this.agreedBy(acks)!)
  }

  /** Called when the records differ. */
  protected onDifference(): void {
    this.reconcile()
  }

  /** Called when the records differ, and the read waits for no further one. */
  protected reconcile(): void {
    if (this.merge() !== undefined) this.#finishWith(this.result)
  }

  #finishWith(record: ResponseFrame): void {
    record.flags = this.quorum.isDegraded(this.votes.acks) ? ResponseFlag.degraded : 0
    this.finish(record)
  }

  protected begin(): void {
    assert(this.frame.bodyBytes >= digestBytes, 'A read must have space for a digest')
    const nowMs = this.parts.clock.monotonicMs()
    this.count()
    // A step of a write counts as having waited long enough.
    this.timer.start(this.isRequest ? nowMs : nowMs - suspectWaitMs, this.frame.deadlineMs(nowMs))
    this.#read(nowMs, false)
  }

  protected startOver(nowMs: number): void {
    this.#read(nowMs, true)
  }

  protected override clear(): void {
    super.clear()
    for (let position = 0; position < this.#records.length; position++) this.#records[position]?.release()
    this.result.release()
  }

  protected groupsOf(plan: ReplicaPlan): readonly number[] {
    return plan.readGroups
  }

  #read(nowMs: number, hasWaited: boolean): void {
    const { frame, quorum } = this
    const plan = quorum.currentPlan
    quorum.select(plan, this.groupsOf(plan), frame.level, this.excluded)
    if (!this.awaitQuorum(nowMs, hasWaited)) return
    this.#calledMs = nowMs
    this.#compared = this.#digestsOnly = this.#bounded = this.#held = 0
    // The router's record counts as this node's response only if it is still current: the read has
    // not waited, the epoch is the same, and this node serves reads of the partition.
    this.#isPreRead =
      !hasWaited &&
      frame.has(RequestFlag.hasDigest) &&
      frame.digestEpoch === plan.epoch &&
      (plan.self & plan.readers) !== 0
    if (this.#isPreRead) {
      const position = firstPosition(plan.self)
      this.#digests[2 * position] = frame.digestLow
      this.#digests[2 * position + 1] = frame.digestHigh
      this.votes.ackUnasked(position, frame.has(RequestFlag.durable) ? ResponseFlag.durable : 0)
    }
    this.beforeCalls()
    this.timer.hedgeAt(nowMs + this.parts.readTimes.hedgeMs)
    this.#isFirstCall = true
    this.callReplicas()
    this.#isFirstCall = false
  }

  /** Called before the first replica is asked, and again if the read starts over. */
  protected beforeCalls(): void {}

  /** Whether this node's response is the record that the router holds. */
  protected get isPreRead(): boolean {
    return this.#isPreRead
  }

  protected override nextOf(mask: number): number {
    const slow = this.frame.has(RequestFlag.hedged) ? this.quorum.plan.self : 0
    return super.nextOf(mask & ~slow || mask)
  }

  protected override send(position: number): void {
    const { frame } = this
    const bit = bitOf(position)
    // The replicas whose digest can be sent: preferably those whose record this read holds, else
    // the pre-read. A digest that came without its record is useless, because `same` would then
    // leave the read without any record.
    const known = this.#usesDigests ? this.#held & this.votes.acks || this.votes.acks & ~this.#digestsOnly : 0
    // Ask only for the digest if another replica is being asked for the record. A hedge or a retry
    // always asks for the record, because that other replica may be the one that is slow or has
    // failed.
    const isRecordComing = this.#isFirstCall && (this.votes.waiting & ~this.#digestsOnly & ~bit) !== 0
    const flag = known !== 0 ? RequestFlag.hasDigest : this.#usesDigests && isRecordComing ? RequestFlag.digestOnly : 0
    frame.flags = (frame.flags & ~(RequestFlag.hasDigest | RequestFlag.digestOnly)) | flag
    this.#compared = flag === RequestFlag.hasDigest ? this.#compared | bit : this.#compared & ~bit
    this.#digestsOnly = flag === RequestFlag.digestOnly ? this.#digestsOnly | bit : this.#digestsOnly & ~bit
    // The router's bounds are those of the pre-read, and must not go with the digest of another record.
    if (frame.bodyBytes > digestBytes && (!this.#isPreRead || this.#held !== 0)) frame.truncateBody(digestBytes)
    if (known !== 0) {
      const from = 2 * firstPosition(known)
      this.#digests[2 * position] = this.#digests[from]!
      this.#digests[2 * position + 1] = this.#digests[from + 1]!
      frame.setDigest(this.#digests[from]!, this.#digests[from + 1]!)
    }
    super.send(position)
  }

  protected receive(response: ResponseFrame | SunwiseError, position: number): void {
    if (response instanceof ResponseFrame) this.countResponse(this.#collect(response, position) ?? response, position)
    // The router repeats the read once it has memory for the record.
    else if (sizeOfRefusedRecord(response) > 0) this.finish(response)
    else this.countResponse(response, position)
  }

  /** Keeps the digest and the record of a response. Returns an error if it is malformed. */
  #collect(response: ResponseFrame, position: number): SunwiseError | undefined {
    if (hasPosition(this.#compared, position) && response.has(ResponseFlag.same)) return undefined
    if (hasPosition(this.#digestsOnly, position)) {
      if (response.bodyBytes === 0 && this.frame.has(RequestFlag.byDots)) {
        this.#bounded |= bitOf(position)
        return void this.#keep(response, position)
      }
      if (!response.hasDigestSize) return new SunwiseError('INTERNAL', 'Cannot read the digest that a replica sent')
      this.#digests[2 * position] = response.digestLow
      this.#digests[2 * position + 1] = response.digestHigh
      return undefined
    }
    const { record } = this.parts
    const malformed = record.loadBody(response)
    if (malformed !== undefined) return malformed
    // `inTerm` marks a read in a strong bucket. Its digest leaves out the version vector, because
    // terms order the versions there.
    record.readDigest(sum, this.frame.has(RequestFlag.inTerm))
    this.#digests[2 * position] = sum.low
    this.#digests[2 * position + 1] = sum.high
    this.#keep(response, position)
    this.#held |= bitOf(position)
    return undefined
  }

  #keep(response: ResponseFrame, position: number): void {
    this.#records[position] ??= new ResponseFrame()
    // A response is kept even if it exceeds the memory limit, which only delays new requests.
    const heldBytes = this.#records[position].capacity
    this.hold(this.#records[position].copy(response).capacity - heldBytes)
  }

  /** Gives a record's digest to each replica whose bounds agree with it. Returns the other ones. */
  #compareBounds(): number {
    let left = this.#bounded
    let unconfirmed = left
    this.#bounded = 0
    if (this.#held === 0) return unconfirmed
    const holder = firstPosition(this.#held)
    for (; left !== 0; left &= left - 1) {
      const position = firstPosition(left)
      const read = this.#records[holder]!.boundsIn(readBounds)
      if (!boundsAgree(read, this.#records[position]!.boundsIn(unreadBounds))) continue
      this.#digests[2 * position] = this.#digests[2 * holder]!
      this.#digests[2 * position + 1] = this.#digests[2 * holder + 1]!
      this.parts.confirmations.dots++
      unconfirmed &= ~bitOf(position)
    }
    return unconfirmed
  }

  /** Returns the acks that have the same digest as the one at `position`. */
  #sameAs(position: number): number {
    const digests = this.#digests
    let same = 0
    for (let left = this.votes.acks; left !== 0; left &= left - 1) {
      const other = firstPosition(left)
      if (digests[2 * other] === digests[2 * position] && digests[2 * other + 1] === digests[2 * position + 1])
        same |= bitOf(other)
    }
    return same
  }

  protected onQuorum(): void {
    if (!this.#usesDigests) return this.reconcile()
    const { acks } = this.votes
    const unconfirmed = this.#compareBounds()
    if (unconfirmed !== 0) return this.askAgain(unconfirmed)
    const hasRecord = (acks & ~this.#digestsOnly) !== 0
    if (hasRecord && this.#sameAs(firstPosition(acks)) === acks) return this.onAgreement(acks)
    // The read needs the records themselves. It lacks those of replicas that have sent only a
    // digest, or that agree with the record that only the router has.
    const lacking = positionsIn(this.#held).reduce((mask, position) => mask & ~this.#sameAs(position), acks)
    this.#isPreRead = false
    if (lacking !== 0) this.askAgain(lacking)
    else this.onDifference()
  }

  protected askAgain(mask: number): void {
    assert((mask & this.#held) === 0, 'A read must not ask again for a record that it holds')
    this.#isPreRead = false
    this.votes.forget(mask)
    this.callReplicas()
  }

  /** Returns the record that these replicas agree on, or undefined if the router has already read it. */
  protected agreedBy(acks: number): ResponseFrame | undefined {
    return this.#isPreRead ? undefined : this.#records[firstPosition(this.#held & acks)]
  }

  /** Returns the record of a replica, which may have responded only that it has the same as another. */
  protected responseAt(position: number): ResponseFrame {
    const holder = hasPosition(this.#held, position) ? position : firstPosition(this.#held & this.#sameAs(position))
    return this.#records[holder]!
  }

  /** Returns the digest of a replica's record, as two words. */
  protected digestAt(position: number): Int32Array {
    return this.#digests.subarray(2 * position, 2 * position + 2)
  }

  /** Responds to the router. Without a `record`, the flag `same` tells it to use the record that it has read itself. */
  protected respondWith(record: ResponseFrame | undefined, acks: number): void {
    const { plan } = this.quorum
    const receipt = plan.receiptOf(plan.readers, acks, this.votes.durable, this.quorum.isDegraded(acks))
    this.finish((record ?? this.result.create(ResponseFlag.same, 0)).setReceipt(receipt))
  }

  // Records that differ.

  /** Calls `onAgreement` and returns true, if some of the responses agree and are enough. */
  protected settleByQuorum(): boolean {
    const agreeing = positionsIn(this.votes.acks)
      .map((position) => this.#sameAs(position))
      .find((same) => this.quorum.suffice(same))
    if (agreeing === undefined) return false
    this.parts.settledReads.quorum++
    this.onAgreement(agreeing)
    return true
  }

  /** Waits for the record of one more replica. If none is left, or it is slow, calls `reconcile`. */
  protected awaitAnother(): void {
    // Under load, the next response takes about as long as those so far. Wait for at most a quarter
    // of the remaining time, because `reconcile` may need further calls.
    const nowMs = this.parts.clock.monotonicMs()
    const waitMs = Math.max(this.parts.readTimes.hedgeMs, nowMs - this.#calledMs)
    this.timer.hedgeAt(nowMs + Math.min(waitMs, (this.timer.deadlineMs - nowMs) / 4))
    const { groups, health } = this.quorum
    if (this.votes.waiting === 0 && !this.askNext(groups[0]! & ~health.stalled)) this.reconcile()
  }

  protected onSlow(nowMs: number): void {
    // With enough acks, the read was only waiting for one more record (`awaitAnother`).
    if (this.quorum.suffice(this.votes.acks)) return this.reconcile()
    this.timer.hedgeAt(nowMs + this.parts.readTimes.hedgeMs)
    this.askNext()
  }

  /** Joins the records of all acks, and writes the join into `result`. Fails the read if one is malformed. */
  protected merge(): MergedRecords | undefined {
    const { actors } = this.parts
    const isInTerm = this.frame.has(RequestFlag.inTerm)
    const positions = positionsIn(this.votes.acks)
    const sets: VersionSet[] = []
    let set = emptyVersionSet
    for (const position of positions) {
      const own = decodedSet(this.responseAt(position).body, actors)
      if (own instanceof SunwiseError) return void this.fail(own)
      sets[position] = own
      set = join(set, own)
    }
    const target = readDigest(set, actors, isInTerm)
    const stale = positions.filter((position) => !isSameDigest(readDigest(sets[position]!, actors, isInTerm), target))
    this.hold(this.result.createWith(0, encodeSet(set, actors)).capacity)
    return { set, sets, stale: maskOfPositions(stale) }
  }
}
