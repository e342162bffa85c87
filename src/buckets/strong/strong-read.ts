/**
 * Reads a key of a strong bucket from a majority, without its leader if possible. The read repairs
 * nothing.
 *
 * The read responds if every later leader is sure to start from the record. That is so if a
 * majority lacks the key, or has the record and has promised no later term. A record of an earlier
 * term also needs a replica's proof that it is chosen (chosen-records.ts). Otherwise the read goes
 * to the leader. Agreement alone is not enough: even a record that all replicas have may still lose
 * against the intent of a transaction that found the key absent.
 *
 * During a move, a write needs a majority of both the old and the new replicas, so the group that
 * serves reads has every acknowledged write. But the next leader may read only the other group. So
 * the read then always needs the proof, which holds for both.
 */
import type { SunwiseError } from '../../base/errors.ts'
import { QuorumRead, type ReadOwner } from '../../cluster/coordinator/quorum-read.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { bitOf } from '../../cluster/masks.ts'
import { isTransientForRead } from '../../cluster/request-errors.ts'
import type { OperationPool } from '../../engine/frames/operation.ts'
import { digestBytes, type Handler, type RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, type ResponseFrame } from '../../engine/frames/response-frame.ts'
import { toStrongGet } from './strong-get.ts'
import { epochOf } from './term.ts'

/**
 * The read goes to the leader instead of retrying. That path waits for replicas that are starting
 * or not ready, and follows the topology meanwhile. Only a busy replica is asked again.
 */
const mayRetry = ({ code }: SunwiseError): boolean => code === 'OVERLOADED'

class StrongRead implements ReadOwner {
  readonly read: QuorumRead<StrongRead>
  /** The term of the record that the router has read. */
  preReadTerm = 0
  readonly #parts: CoordinatorParts
  readonly #leaders: Service
  /**
   * The stage of the partition when the replicas were asked: the epoch in which its current phase
   * of a move, or the time between moves, began.
   */
  #stage = 0
  /** Whether a write of that stage needs two groups of replicas. */
  #isMoving = false
  /** The highest term that a responding replica has promised, and below which it refuses writes. */
  #promisedMax = 0
  /** The replicas that have proved their record chosen. */
  #chosen = 0

  constructor(parts: CoordinatorParts, leaders: Service) {
    this.read = new QuorumRead<StrongRead>(this, parts, { isRequest: true, scope: 'strong', mayRetry })
    this.#parts = parts
    this.#leaders = leaders
  }

  beforeCalls(): void {
    const { frame, quorum, comparison } = this.read
    const { replicaMap, promisedTerms } = this.#parts
    this.#isMoving = quorum.plan.groups.length > 1
    this.#stage = replicaMap().changedAt(frame.partition)
    this.#chosen = 0
    frame.term = promisedTerms.highestOf(frame.partition)
    // The router has read the record earlier. Promises only grow, so the current one is at least
    // the one that held then.
    this.#promisedMax = comparison.isPreRead ? promisedTerms.of(frame.partition) : 0
  }

  onResponse(response: ResponseFrame, position: number): void {
    // A replica that is asked again may return another record, for which its first proof does not
    // hold.
    this.#chosen &= ~bitOf(position)
    if (response.has(ResponseFlag.chosen)) this.#chosen |= bitOf(position)
    this.#promisedMax = Math.max(this.#promisedMax, response.term)
  }

  onAgreement(acks: number): void {
    const { read } = this
    const { comparison } = read
    const { clock, replicaMap, record, settledReads } = this.#parts
    // Undefined: the replicas agree with the record that the router has read, and found settled. A
    // record is not settled if it belongs to a transaction or has expired. Only a leader decides
    // then.
    const agreed = comparison.agreedBy(acks)
    if (agreed !== undefined) record.loadBody(agreed)
    const term = agreed === undefined ? this.preReadTerm : record.term
    const isChosenByTerm = !this.#isMoving && this.#promisedMax <= term
    // A proof is not enough once a replica has promised a term of a later stage. The partition is
    // then moving, and its new replicas may have accepted later records.
    const isProved = (this.#chosen & acks) !== 0 && epochOf(this.#promisedMax) <= this.#stage
    // If the stage has changed during the read, other replicas may have accepted later records.
    const isChosen = (isChosenByTerm || isProved) && replicaMap().changedAt(read.frame.partition) === this.#stage
    // The router has read this node's replica without looking for a proof, and this node may have
    // the only one. So ask that replica again before turning to the leader.
    if (!isChosen && comparison.isPreRead) return read.askAgain(read.quorum.plan.self)
    if (!isChosen || (agreed !== undefined && !record.isSettled(clock))) return this.#askLeader()
    if (!isChosenByTerm) settledReads.proof++
    read.respondWith(agreed, acks)
  }

  /** The records usually differ because a write is on its way, so a further replica will agree with one. */
  onDifference(): void {
    if (!this.read.settleByQuorum()) this.read.awaitAnother()
  }

  reconcile(): void {
    this.#askLeader()
  }

  onTooFew(failure: SunwiseError): void {
    // These errors mean that a replica is starting, resyncing or at another epoch (see `mayRetry`).
    if (isTransientForRead(failure) || failure.code === 'SHARD_UNAVAILABLE') this.#askLeader()
    else this.read.fail(failure)
  }

  #askLeader(): void {
    this.#parts.settledReads.leader++
    this.read.delegate(this.#leaders, toStrongGet(this.read.frame))
  }
}

export class StrongReads implements Service {
  readonly #reads: OperationPool<QuorumRead<StrongRead>>

  /** `leaders` takes an `apply` request to the leader of its partition. */
  constructor(parts: CoordinatorParts, leaders: Service) {
    this.#reads = parts.poolOf(() => new StrongRead(parts, leaders).read)
  }

  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const read = this.#reads.take()
    // The router appends the term of its record to the digest. Replicas get only the digest.
    read.owner.preReadTerm = read.frame.copy(frame).digestTerm
    read.frame.resizeBody(digestBytes)
    read.start(handler, token)
  }
}
