/**
 * Repairs the replicas that a read has found stale. It writes the merged record to a quorum before
 * it responds with that record, so no later read returns older data (Attiya, Bar-Noy, Dolev,
 * "Sharing Memory Robustly in Message-Passing Systems", 1995).
 *
 * Say a read has found that A has a write which B lacks. B then gets the merged record. If B fails
 * or is slow, C gets it too, because A and C are a quorum as well.
 *
 * If the record is too large for a replica, the read still succeeds: only a client that sees all
 * siblings can resolve them. **If B and C are full**, the write of A can never reach a quorum. The
 * key is then read again from B and C alone, so that all reads agree on the older record.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { QuorumCall } from '../../cluster/coordinator/quorum-call.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { bitOf, countOf, hasPosition, nodesIn, positionsIn } from '../../cluster/masks.ts'
import { acksOfGroups } from '../../cluster/quorum.ts'
import type { ReplicaPlan } from '../../cluster/replica/replica-plan.ts'
import { lacksCapacity, passesSoon } from '../../cluster/request-errors.ts'
import { DurabilityNumber } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { type Handler, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'

/** What a read has found. Its masks refer to `plan`. */
export type Divergence = {
  /** The merged record. It is valid only until the repair has started. */
  readonly record: Uint8Array
  readonly plan: ReplicaPlan
  /**
   * The groups of replicas that must each meet the level, whether the read has degraded, and the
   * replicas that it must not use.
   */
  readonly groups: readonly number[]
  readonly isDegraded: boolean
  readonly excluded: readonly string[]
  /** The replicas that have the merged record, and those whose record is on stable storage. */
  readonly current: number
  readonly durable: number
  /**
   * The replicas that lack the merged record. Those in `withOtherVersions` count as repaired in the
   * receipt. The others lack only a part of the version vector.
   */
  readonly stale: number
  readonly withOtherVersions: number
  readonly isForWrite: boolean
  /** Repeats the read. */
  readonly reads: { submit(frame: RequestFrame, handler: Handler, token: number, excluded: readonly string[]): void }
}

/** If a stale replica takes longer than this, another one gets the record too. */
const slowMs = 200

export class ReadRepair extends QuorumCall {
  readonly #parts: CoordinatorParts
  #divergence: Divergence | undefined = undefined
  /** The replicas that have no space for the record, and the error of the last one. */
  #full = 0
  #fullCode = ''
  readonly #result = new ResponseFrame()

  constructor(parts: CoordinatorParts) {
    super(parts, passesSoon)
    this.#parts = parts
  }

  /** Repairs the stale replicas, and passes the response to `read` to the handler. */
  repair(divergence: Divergence, read: RequestFrame, handler: Handler, token: number): void {
    const { bucketOf, durability } = this.#parts
    const frame = this.frame.derive(read, FrameKind.replicate, 0, divergence.record.length)
    frame.u8.set(divergence.record, frame.bodyStart)
    frame.durability = DurabilityNumber[bucketOf(read.bucketId)?.durability ?? durability]
    this.#divergence = divergence
    this.start(handler, token)
  }

  protected begin(): void {
    const { plan, groups, excluded, current, durable, stale } = this.#divergence!
    const nowMs = this.#parts.clock.monotonicMs()
    assert((stale & current) === 0, 'A replica must not be both stale and current')
    this.#full = 0
    this.count()
    this.timer.start(nowMs, this.frame.deadlineMs(nowMs))
    this.timer.hedgeAt(nowMs + slowMs)
    this.quorum.select(plan, groups, this.frame.level, excluded)
    for (const position of positionsIn(current))
      this.votes.ackUnasked(position, hasPosition(durable, position) ? ResponseFlag.durable : 0)
    // The read has already waited for silent replicas, so the repair skips `awaitQuorum`.
    this.quorum.poll()
    this.callReplicas(stale)
  }

  protected override clear(): void {
    super.clear()
    this.#divergence = undefined
    this.#result.release()
  }

  protected onSlow(nowMs: number): void {
    this.timer.hedgeAt(nowMs + slowMs)
    this.askNext()
  }

  protected receive(response: ResponseFrame | SunwiseError, position: number): void {
    if (response instanceof ResponseFrame) return this.countResponse(response, position)
    if (lacksCapacity(response.code)) {
      this.#full |= bitOf(position)
      this.#fullCode = response.code
    }
    if (response.code !== 'VERSION_SET_TOO_LARGE') return this.countResponse(response, position)
    // A replica for which the merged record is too large counts as an ack. Otherwise no client
    // could read the siblings and resolve them.
    this.votes.ack(position, 0)
    this.callReplicas()
  }

  protected onQuorum(): void {
    const { plan } = this.quorum
    // A replica that a move still fills may have got the record too, but serves no reads.
    const acks = this.votes.acks & plan.readers
    const { isDegraded, withOtherVersions } = this.#divergence!
    const repaired = countOf(acks & withOtherVersions & ~this.#full)
    const receipt = plan.receiptOf(
      plan.readers,
      acks,
      this.votes.durable,
      isDegraded || this.quorum.isDegraded(this.votes.acks),
      repaired,
    )
    this.finish(this.#result.createWith(0, this.frame.body).setReceipt(receipt))
  }

  /** Other replicas count now, and the read has not seen their records. So it starts again. */
  protected startOver(): void {
    this.#readAgain(this.#divergence!.excluded)
  }

  protected override onTooFew(): void {
    const { refused } = this.votes
    const { nodes } = this.quorum
    const { stale, excluded } = this.#divergence!
    const full = this.#full & refused
    // Only a repeated read excludes replicas. It is not repeated for a refusal again, or reads and
    // repairs could alternate until the deadline.
    const mayReadAgain = excluded.length === 0
    // Say A has the record, B is stale, and both B and C refuse the repair. C was not read, and may
    // have the record already. A second read without B can then succeed without any write.
    const isUnreadLeft = (refused & ~full & ~stale) !== 0 && this.quorum.suffice(~(refused & stale))
    if (mayReadAgain && isUnreadLeft && (refused & stale) !== 0) this.#readAgain(nodesIn(nodes, refused & stale))
    else if (full === 0) this.fail(this.quorum.notMet(this.votes.acks))
    // The replicas that refused are a quorum, so the newer record cannot reach one. Read from them
    // alone, as the header explains.
    else if (mayReadAgain && this.quorum.suffice(refused)) this.#readAgain(nodesIn(nodes, ~refused))
    else this.fail(this.#tooFullToAgree(full))
  }

  #readAgain(excluded: readonly string[]): void {
    const { reads } = this.#divergence!
    const read = new RequestFrame().deriveRead(this.frame, FrameKind.read, 0)
    this.handOver({ submit: (...call) => reads.submit(...call, excluded) }, read)
    read.release()
  }

  #tooFullToAgree(full: number): SunwiseError {
    const { plan, nodes, groups, level } = this.quorum
    const needed = acksOfGroups(groups, level)
    const [acks, replicas] = [countOf(this.votes.acks), countOf(plan.readers)]
    const why = `they differ, and ${nodesIn(nodes, full).join(', ')} cannot store the newer version (${this.#fullCode})`
    const { isForWrite } = this.#divergence!
    const [action, advice] = isForWrite ? ['write to', 'See "sunwise status"'] : ['read from', 'Read with a lower r']
    const message = `Cannot ${action} ${needed} of the key's ${replicas} replicas: ${why}. ${advice}`
    return new SunwiseError('QUORUM_NOT_MET', message, { outcome: 'none', extra: { needed, acks, replicas } })
  }
}
