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
import { QuorumRead, type ReadOwner } from '../../cluster/coordinator/quorum-read.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { firstPosition } from '../../cluster/masks.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import type { OperationPool } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, type RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, type ResponseFrame } from '../../engine/frames/response-frame.ts'
import { epochOf } from './term.ts'

/** How long a prepare waits for the remaining replicas to be unanimous. Then it uses the majority. */
const slowMs = 200

class Prepare implements ReadOwner {
  readonly read: QuorumRead<Prepare>
  /** Has only the group that is prepared. */
  readonly groups = [0]
  readonly #parts: CoordinatorParts
  #hasFullReplica = false

  constructor(parts: CoordinatorParts) {
    this.read = new QuorumRead<Prepare>(this, parts, { isRequest: false, scope: 'strong', mayRetry: () => false })
    this.#parts = parts
  }

  beforeCalls(): void {
    assert(this.read.frame.hasTerm, 'A prepare must have a term')
    this.#hasFullReplica = false
  }

  onResponse(response: ResponseFrame): void {
    if (response.has(ResponseFlag.full)) this.#hasFullReplica = true
  }

  onAgreement(acks: number): void {
    const { read } = this
    const agreed = read.comparison.agreedBy(acks)!
    const silent = this.groups[0]! & ~acks
    if (!this.#mayBeUnanimous(agreed, silent)) return this.#respond(acks, agreed)
    if (silent !== 0) return read.awaitAll(silent, slowMs)
    const digest = read.comparison.digestAt(firstPosition(acks))
    read.complete(read.result.createDigest(ResponseFlag.same | ResponseFlag.unanimous, digest[0]!, digest[1]!))
  }

  #mayBeUnanimous(agreed: ResponseFrame, silent: number): boolean {
    const { read } = this
    // Do not wait for unanimity if a remaining replica has refused or cannot be reached.
    if (!this.#hasFullReplica || (silent & ~read.outstanding) !== 0) return false
    const { record } = this.#parts
    record.loadBody(agreed)
    // The partition must not have moved since the record was written. Otherwise a replica of
    // another stage (a phase of a move, or the time between moves) may have a later record that
    // none of the current replicas has seen.
    return epochOf(record.term) === epochOf(read.frame.term) && read.quorum.plan.groups.length === 1
  }

  onDifference(): void {
    this.reconcile()
  }

  reconcile(): void {
    const { read } = this
    const merged = read.merge()
    if (merged !== undefined) this.#respond(read.acks & ~merged.stale, read.result)
  }

  /** `holders` are the replicas that have `latest`. */
  #respond(holders: number, latest: ResponseFrame): void {
    const { read } = this
    read.complete((holders & read.quorum.plan.self) === 0 ? latest : read.result.create(ResponseFlag.same, 0))
  }
}

export class Prepares {
  readonly #prepares: OperationPool<QuorumRead<Prepare>>

  constructor(parts: CoordinatorParts) {
    this.#prepares = parts.poolOf(() => new Prepare(parts).read)
  }

  /** Prepares the key of any request in its term, on a majority of the replicas in the mask `group`. */
  prepare(frame: RequestFrame, group: number, handler: Handler, token: number): void {
    const prepare = this.#prepares.take()
    prepare.frame.deriveRead(frame, FrameKind.prepare, RequestFlag.inTerm)
    prepare.owner.groups[0] = group
    prepare.start(handler, token)
  }
}
