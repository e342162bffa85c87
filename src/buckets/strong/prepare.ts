/**
 * Runs the first phase of Paxos for one key: a majority of a group promises to refuse all terms
 * before the request's, and returns its records. A group is the replicas of the partition, or
 * during a move either the old or the new ones. The response has the join of the records, or the
 * flag `same` if this node's own record is that join. A prepare does not retry replicas that refuse
 * it, because the leader repeats the whole call (leader-proposal.ts).
 *
 * The leader must write a record of an earlier term again, which a full replica would refuse. So if
 * one is full, the prepare asks all replicas. If they have the same record, the response is
 * `unanimous`, and its body is the digest of that record.
 */
import { assert } from '../../base/assert.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { QuorumRead } from '../../cluster/coordinator/quorum-read.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { firstPosition } from '../../cluster/masks.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import type { OperationPool } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, type RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { epochOf } from './term.ts'

/** How long a prepare waits for the remaining replicas to be unanimous. Then it uses the majority. */
const slowMs = 200

class Prepare extends QuorumRead {
  readonly group = [0]
  #hasFullReplica = false

  constructor(parts: CoordinatorParts) {
    super(parts, { isRequest: false, scope: 'strong', mayRetry: () => false })
  }

  protected override groupsOf(): readonly number[] {
    return this.group
  }

  protected override beforeCalls(): void {
    assert(this.frame.hasTerm, 'A prepare must have a term')
    this.#hasFullReplica = false
  }

  protected override receive(response: ResponseFrame | SunwiseError, position: number): void {
    if (response instanceof ResponseFrame && response.has(ResponseFlag.full)) this.#hasFullReplica = true
    super.receive(response, position)
  }

  protected override onAgreement(acks: number): void {
    const agreed = this.agreedBy(acks)!
    const silent = this.group[0]! & ~acks
    if (!this.#mayBeUnanimous(agreed, silent)) return this.#respond(acks, agreed)
    if (silent !== 0) {
      this.timer.hedgeAt(this.parts.clock.monotonicMs() + slowMs)
      return void this.askAll(silent & ~this.votes.waiting)
    }
    const digest = this.digestAt(firstPosition(acks))
    const result = this.result.createDigest(ResponseFlag.same | ResponseFlag.unanimous, digest[0]!, digest[1]!)
    this.finish(result)
  }

  #mayBeUnanimous(agreed: ResponseFrame, silent: number): boolean {
    // Do not wait for unanimity if a remaining replica has refused or cannot be reached.
    if (!this.#hasFullReplica || (silent & ~(this.votes.waiting | this.quorum.askable)) !== 0) return false
    const { record } = this.parts
    record.loadBody(agreed)
    // The partition must not have moved since the record was written. Otherwise a replica of
    // another stage (a phase of a move, or the time between moves) may have a later record that
    // none of the current replicas has seen.
    return epochOf(record.term) === epochOf(this.frame.term) && this.quorum.plan.groups.length === 1
  }

  protected override reconcile(): void {
    const merged = this.merge()
    if (merged !== undefined) this.#respond(this.votes.acks & ~merged.stale, this.result)
  }

  /** `holders` are the replicas that have `latest`. */
  #respond(holders: number, latest: ResponseFrame): void {
    this.finish((holders & this.quorum.plan.self) === 0 ? latest : this.result.create(ResponseFlag.same, 0))
  }
}

export class Prepares {
  readonly #prepares: OperationPool<Prepare>

  constructor(parts: CoordinatorParts) {
    this.#prepares = parts.poolOf(() => new Prepare(parts))
  }

  /** Prepares the key of any request in its term, on a majority of the replicas in the mask `group`. */
  prepare(frame: RequestFrame, group: number, handler: Handler, token: number): void {
    const prepare = this.#prepares.take()
    prepare.frame.deriveRead(frame, FrameKind.prepare, RequestFlag.inTerm)
    prepare.group[0] = group
    prepare.start(handler, token)
  }
}
