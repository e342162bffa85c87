/**
 * Sends a record to all replicas of its key at once, and responds when the level is met. Replicas
 * that missed the record get a hint (../repair/hint-store.ts). A replica with a stalled disk gets
 * only the hint, unless the others fail or are slow. Sites that the level does not count get the
 * record in the background (../site-links.ts).
 *
 * If the topology changes meanwhile, the response waits for the current replicas. If the write
 * degrades, it first waits briefly for other nodes to keep copies for the replicas that are gone
 * (fallbacks.ts).
 *
 * Each response and each tick leads to `#advance`, and the replication ends in one of two ways:
 *
 * - The acks meet the level, and `#onQuorum` responds with a receipt. The operation continues until
 *   no ack is outstanding, or until its deadline.
 * - The deadline passes first, or all replicas have responded and no retry can help. `#end` then
 *   responds with an error whose outcome is `partial`.
 *
 * The first pass of a blind write is **checked** (buckets/available/writes.ts). A replica reports a
 * conflict if it has seen more of the key than the record, or if the write's stamp is before its
 * closed timestamp. The response then has the flag `conflict`, and its body is the causal context
 * of all that the replicas have seen. It also has the flag `same` if no replica has seen more than
 * the record.
 */

import { SunwiseError } from '../../base/errors.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { decodedSet } from '../../engine/frames/key-record.ts'
import { Operation, type OperationPool } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, type RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { ByteRange } from '../../engine/storage/byte-range.ts'
import { emptyRecord, encodeSet } from '../../engine/storage/portable-record.ts'
import { laterStamp } from '../../model/versions/stamp.ts'
import { emptyVersionSet, joinVectors, type VersionSet } from '../../model/versions/version-set.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { bitOf, countOf, firstPosition, maskOf, nodesIn, positionsIn, positionsMax } from '../masks.ts'
import { acksOfLevel, bypassedReplicas, meetsLevel } from '../quorum.ts'
import { encodeReceipt, receiptNodes } from '../receipts.ts'
import type { ScopeKind } from '../replica/replica-map.ts'
import type { PlanScope } from '../replica/replica-plan.ts'
import { lacksCapacity, passesSoon, type ReplicaRefusal, wrongEpoch } from '../request-errors.ts'
import { CallTimer } from './call-timer.ts'
import { Fallbacks } from './fallbacks.ts'
import { QuorumTracker } from './quorum-tracker.ts'
import { Votes } from './votes.ts'

/** Replicas that are silent for this long get hints, and are not waited for if the level is met without them. */
const lateMs = 1000

/** What the replicas that reported a conflict have said. */
type Conflict = {
  /** The causal contexts of those that know more than the record. */
  readonly contexts: Uint8Array[]
  hadValue: boolean
  closedMs: number
}

export class Replication extends Operation {
  readonly #parts: CoordinatorParts
  readonly #isRelay: boolean
  readonly #votes = new Votes()
  readonly #quorum: QuorumTracker
  readonly #timer = new CallTimer()
  /** A replica that has the record already, and the flags of its response. */
  holder: string | undefined = undefined
  holderFlags = 0
  /** The time of a checked write's stamp. */
  stampUs = 0

  /** The replicas that must get the record, and those of them for which this node has stored a hint. */
  #writers = 0
  #hinted = 0
  /** Whether `lateMs` have passed. */
  #isLate = false
  #conflict: Conflict | undefined = undefined
  #refusals: ReplicaRefusal[] | undefined = undefined
  #fallbacks: Fallbacks | undefined = undefined
  #fallbacksUntilMs = 0
  readonly #result = new ResponseFrame()

  constructor(parts: CoordinatorParts, scope: PlanScope | undefined) {
    super()
    this.#parts = parts
    this.#isRelay = scope === 'relay'
    this.#quorum = new QuorumTracker(parts, this.frame, this.#votes, scope)
  }

  protected begin(): void {
    const { frame, holder } = this
    const nowMs = this.#parts.clock.monotonicMs()
    const plan = this.#quorum.currentPlan
    this.#writers = plan.writers
    this.#hinted = 0
    this.#isLate = false
    this.#timer.start(nowMs, frame.deadlineMs(nowMs))
    this.#timer.hedgeAt(nowMs + lateMs)
    this.#quorum.select(plan, plan.groups, frame.level)
    // The topology may have changed while the holder assigned the dot, so that it is no longer a
    // replica. It still needs a position for its ack.
    if (holder !== undefined) this.#votes.ackUnasked(this.#quorum.include(holder), this.holderFlags)
    // An empty record only confirms a term, so other sites do not need it.
    for (let at = 0; at < plan.relayed.length && frame.bodyBytes > emptyRecord.length; at++)
      this.#parts.siteLinks.send(frame, plan.relayed[at]!, holder)
    this.#quorum.poll(this.#counted)
    this.#advance()
  }

  protected override clear(): void {
    this.#votes.abandon(this.#votes.waiting)
    this.#conflict = this.#refusals = this.#fallbacks = undefined
    this.#result.release()
  }

  /** Sends the record to each replica as soon as it can be reached, whether the level needs it or not. */
  #advance(): void {
    const { wanted, level, health } = this.#quorum
    // Skip replicas with stalled disks while the others can meet the level. Otherwise every write
    // would keep its memory until its deadline, and the coordinator would soon refuse new requests.
    const bypassed = this.#isLate ? 0 : bypassedReplicas(wanted, level, health)
    if (!this.hasResponded) this.#ask(this.#writers & this.#quorum.askable & ~bypassed)
    if (!this.hasResponded) this.#meetLevel()
    if (!this.hasResponded || this.hasEnded) return
    if (this.#votes.waiting === 0 && !this.#fallbacks?.waiting) this.#end()
    // Store the hints now and not at the deadline, because this node may stop before then.
    else if (this.#isLate) this.#storeHints()
  }

  /** Responds if the level is met. Otherwise asks the bypassed replicas that it needs after all. */
  #meetLevel(): void {
    if (this.#quorum.suffice(this.#counted)) return this.#onQuorum()
    while (!this.hasResponded) {
      const short = this.#quorum.shortOf(this.#counted | this.#votes.waiting)
      if (short === 0) return
      const nowMs = this.#parts.clock.monotonicMs()
      if (this.#timer.deadlineMs <= nowMs) return this.#end()
      const position = firstPosition(short & this.#quorum.askable)
      if (position < 0) return this.#onNobodyLeft(nowMs)
      this.#ask(bitOf(position))
    }
  }

  #onNobodyLeft(nowMs: number): void {
    if (this.#quorum.refresh(this.#counted)) this.#advance()
    else if (this.#quorum.mayRecover(this.#timer.deadlineMs - nowMs)) this.#timer.retrySoon(nowMs)
    // The write fails only when all replicas have responded, so that the error says how many have
    // it.
    else if ((this.#votes.waiting | this.#votes.toRetry) === 0) this.#end()
  }

  /** Sends the record. A replica may respond at once, which may end the operation. */
  #ask(mask: number): void {
    this.#votes.ask(mask)
    for (let left = mask; left !== 0 && !this.hasEnded; left &= left - 1) {
      const position = firstPosition(left)
      if (this.#quorum.isOutdated) this.receive(wrongEpoch(), position)
      else this.call(this.#quorum.replicaAt(position), this.frame, position)
    }
  }

  protected receive(response: ResponseFrame | SunwiseError, index: number): void {
    // The calls to fallbacks have the indices after the positions of the replicas.
    if (index >= positionsMax) this.#fallbacks!.receive(response, index - positionsMax, !this.hasResponded)
    else if (response instanceof ResponseFrame) this.#countAck(response, index)
    else this.#countFailure(response, index)
    this.#advance()
  }

  #countFailure(failure: SunwiseError, position: number): void {
    const { code } = failure
    const quorum = this.#quorum
    if (lacksCapacity(code)) this.#refusals = [...(this.#refusals ?? []), { node: quorum.nodes[position]!, code }]
    if (quorum.recordFailure(failure, position, passesSoon(failure, quorum.level)))
      this.#timer.retrySoon(this.#parts.clock.monotonicMs())
    quorum.refresh(this.#counted)
  }

  #countAck(response: ResponseFrame, position: number): void {
    this.#votes.ack(position, response.flags)
    // The two kinds of conflict, see the header. A replica sends a body only if it has seen more
    // than the record.
    if (this.frame.has(RequestFlag.checked) && (response.bodyBytes > 0 || this.stampUs < 1000 * response.closedMs)) {
      this.#conflict ??= { contexts: [], hadValue: false, closedMs: 0 }
      this.#conflict.closedMs = Math.max(this.#conflict.closedMs, response.closedMs)
      this.#conflict.hadValue ||= response.has(ResponseFlag.hadValue)
      if (response.bodyBytes > 0) this.#conflict.contexts.push(response.body.slice())
    }
  }

  /**
   * The acks that count towards the level.
   *
   * A resyncing replica has lost data, so it may report no conflict although it once acknowledged a
   * write that this one must replace. So a checked write does not count that ack while it needs the
   * response of a complete replica, or while one may come soon.
   */
  get #counted(): number {
    const { acks, resyncing } = this.#votes
    const complete = acks & ~resyncing
    if (complete === acks || !this.frame.has(RequestFlag.checked)) return acks
    const { wanted, level } = this.#quorum
    if (!meetsLevel(wanted, level, acks) || meetsLevel(wanted, level, complete)) return acks
    return this.#mayMissEarlier(complete) || (this.#votes.waiting !== 0 && !this.#isLate) ? complete : acks
  }

  /**
   * Returns whether a write to a majority may have missed an earlier one. Say A and B acknowledged
   * the earlier write, and A has lost it since. If only A and C respond now, neither reports it.
   */
  #mayMissEarlier(complete: number): boolean {
    const { wanted, level, nodes } = this.#quorum
    const replicaMap = this.#parts.replicaMap()
    const mayMissIn = (group: number): boolean => {
      const replicas = countOf(group)
      const needsMajority = 2 * acksOfLevel(level, replicas) > replicas
      return needsMajority && (group & ~this.#votes.acks) !== 0 && 2 * countOf(group & complete) <= replicas
    }
    // An earlier write may have reached only one site. There, it reached a majority of the old and
    // of the new replicas of a move, so one group of that site is enough to show it.
    const bySite = Map.groupBy(wanted, (group) => replicaMap.siteOf(nodes[firstPosition(group)]!))
    return bySite.values().some((groups) => groups.every(mayMissIn))
  }

  #onQuorum(): void {
    if (this.#quorum.plan.epoch !== this.#parts.replicaMap().epoch) return this.#followTopology()
    const isDegraded = this.#quorum.isDegraded(this.#counted)
    // A fallback may fail synchronously. That calls this method again, which may have responded
    // already.
    if (isDegraded && (this.#askFallbacks() === 'waits' || this.hasResponded)) return
    // A relay responds to a node in another site, which needs no receipt. It only needs to know
    // whether a majority here has the record, because it must otherwise keep a hint.
    const flags = isDegraded && this.#isRelay ? ResponseFlag.degraded : 0
    const result = this.#conflict === undefined ? this.#result.create(flags, 0) : this.#resultOf(this.#conflict)
    if (result instanceof ResponseFrame && !this.#isRelay) result.setReceipt(this.#receipt(isDegraded))
    this.respond(result)
    // The client's request has ended, but this operation may still wait for replicas. Count it as a
    // request, so that slow replicas cannot make such operations pile up without a limit.
    this.count()
  }

  /** Asks a fallback for each replica that is gone. Says whether the response must still wait for one. */
  #askFallbacks(): 'waits' | 'done' {
    const { clock, replicaMap, replicas } = this.#parts
    const nowMs = clock.monotonicMs()
    if (this.#fallbacks === undefined) {
      // Wait for at most half of the remaining time. The level is met, so a slow fallback must not
      // make the write miss its deadline.
      this.#fallbacksUntilMs = nowMs + Math.min(lateMs, (this.#timer.deadlineMs - nowMs) / 2)
      this.#fallbacks = new Fallbacks(replicaMap, this.frame, (node, hint, index) =>
        this.call(replicas.of(node), hint, positionsMax + index),
      )
    }
    this.#fallbacks.replace(nodesIn(this.#quorum.nodes, this.#writers & this.#quorum.health.gone))
    return this.#fallbacks.waiting > 0 && nowMs < this.#fallbacksUntilMs ? 'waits' : 'done'
  }

  /**
   * Switches to the replicas of the current epoch. Acks of former replicas must not meet the level,
   * because later reads do not ask them. Nodes that are replicas in both epochs keep their acks.
   */
  #followTopology(): void {
    // If the replicas of both epochs are too many, the write fails, and leaves hints.
    if (!this.#quorum.followTopology()) return this.#end()
    this.#writers = this.#quorum.fromRoute(this.#quorum.plan.writers)
    this.#quorum.refresh(this.#counted)
    this.#advance()
  }

  #resultOf({ contexts, hadValue, closedMs }: Conflict): ResponseFrame | SunwiseError {
    const { actors } = this.#parts
    let seen: VersionSet = emptyVersionSet
    for (const bytes of [this.frame.body, ...contexts]) {
      const set = decodedSet(bytes, actors)
      if (set instanceof SunwiseError) return set
      seen = {
        ...seen,
        vector: joinVectors(seen.vector, set.vector),
        lastBlindStamp: laterStamp(seen.lastBlindStamp, set.lastBlindStamp),
      }
    }
    const flags =
      ResponseFlag.conflict | (contexts.length === 0 ? ResponseFlag.same : 0) | (hadValue ? ResponseFlag.hadValue : 0)
    this.#result.createWith(flags, encodeSet(seen, actors)).closedMs = closedMs
    return this.#result
  }

  #receipt(isDegraded: boolean): ByteRange {
    const { plan, nodes } = this.#quorum
    const { durable } = this.#votes
    // Ignore acks from nodes that lost the key in a later epoch.
    const acks = this.#votes.acks & this.#writers
    if (nodes === plan.nodes && this.#fallbacks === undefined)
      return plan.receiptOf(this.#writers, acks, durable, isDegraded)
    const replicas = receiptNodes(nodes, positionsIn(acks), acks, durable)
    const fallbacks = this.#fallbacks?.holders.filter(({ node }) => !nodesIn(nodes, acks).includes(node)) ?? []
    return encodeReceipt(plan.epoch, countOf(this.#writers), 0, isDegraded, [...replicas, ...fallbacks])
  }

  protected override tick(nowMs: number, previousMs: number): void {
    if (previousMs >= 0 && !this.hasResponded) this.#quorum.recordWaits(previousMs, nowMs, this.#counted)
    if (this.#timer.deadlineMs <= nowMs) return this.#end()
    // If other replicas count now, the acks so far stay valid, and a second copy of the record
    // would not arrive sooner than the first. So a replication never starts over.
    if (this.#quorum.poll(this.#counted)) this.#advance()
    else if (this.#timer.takeRetry(nowMs)) this.#retry()
    else if (!this.#isLate && this.#timer.isHedgeDue(nowMs)) {
      this.#isLate = true
      this.#advance()
    }
    // No response announces that a replica is reachable again, or that the time for fallbacks is
    // over. So each tick checks.
    if (!this.hasResponded) this.#advance()
  }

  #retry(): void {
    if (!this.hasResponded && this.#quorum.plan !== this.#quorum.currentPlan) this.#followTopology()
    if (this.hasResponded) return
    this.#ask(this.#quorum.takeRetries(this.#counted))
    this.#advance()
  }

  #end(): void {
    if (this.hasEnded) return
    this.end()
    if ((this.#writers & ~this.#votes.acks) !== 0) this.#storeHints()
    if (!this.hasResponded) this.respond(this.#whyNotMet())
  }

  #whyNotMet(): SunwiseError {
    const { nodes, wanted, level } = this.#quorum
    const { acks } = this.#votes
    if (this.#counted === acks)
      return this.#parts.replicaPlans.notMet(nodes, wanted, level, acks, 'partial', this.#refusals)
    const message =
      `Cannot replace the earlier writes of the key: ${nodesIn(nodes, acks & ~this.#counted).join(', ')} may have ` +
      'lost them, and another replica does not respond. Start that replica, or write with w=one'
    return new SunwiseError('RESYNCING', message, { outcome: 'partial' })
  }

  /** Stores hints for the replicas that missed the record or are still silent. */
  #storeHints(): void {
    const { self, hints } = this.#parts
    const { bucketId, key, body } = this.frame
    const covered = maskOf(this.#quorum.nodes, this.#fallbacks?.covered ?? [])
    const lacking = this.#writers & ~(this.#votes.acks | this.#hinted | covered)
    const holders = nodesIn(this.#quorum.nodes, this.#votes.acks)
    this.#hinted |= lacking
    for (const node of nodesIn(this.#quorum.nodes, lacking)) {
      // If this node has the record, the hint needs only the key, whose record is read at delivery.
      // Otherwise the hint contains the record. If this node's own replica missed the write, an
      // exchange with a holder repairs it.
      if (holders.includes(self)) hints.missed(node, bucketId, key.slice())
      else if (node !== self) hints.keep(node, bucketId, key.slice(), body.slice(), 'os', () => {})
      else if (holders.length > 0) hints.missedHere(holders[0]!, key)
    }
  }
}

export class Replications {
  readonly #replications: OperationPool<Replication>

  /** Without a `scope`, the level of each request decides which replicas count. */
  constructor(parts: CoordinatorParts, scope?: ScopeKind) {
    this.#replications = parts.poolOf(() => new Replication(parts, scope))
  }

  /**
   * Replicates `record` with the key, level, term and deadline of `frame`. If `holder` is given,
   * that replica has the record already, and responded with `holderFlags`. If `stampUs` is not 0,
   * the record is the first pass of a write with that stamp, and the replicas check it.
   */
  replicate(
    frame: RequestFrame,
    record: ByteRange,
    holder: string | undefined,
    holderFlags: number,
    stampUs: number,
    handler: Handler,
    token: number,
  ): void {
    const replication = this.#replications.take()
    const flags = stampUs === 0 ? 0 : RequestFlag.checked
    const own = replication.frame.derive(frame, FrameKind.replicate, flags, record.length)
    own.fillBody(record)
    replication.holder = holder
    replication.holderFlags = holderFlags
    replication.stampUs = stampUs
    replication.start(handler, token)
  }
}
