/**
 * Sends a record to all replicas of its key at once, and responds when the level is met
 * (quorum-call.ts). Replicas that missed the record get a hint (../repair/hint-store.ts). A replica
 * with a stalled disk gets only the hint, unless the others fail or are slow. Sites that the level
 * does not count get the record in the background (../site-links.ts).
 *
 * If the topology changes meanwhile, the response waits for the current replicas. If the write
 * degrades, it first waits briefly for other nodes to keep copies for the replicas that are gone
 * (fallbacks.ts).
 *
 * The operation continues after its response, until no ack is outstanding.
 *
 * The first pass of a blind write is **checked** (buckets/available/writes.ts). A replica reports a
 * conflict if it has seen more of the key than the record, or if the write's stamp is before its
 * closed timestamp. The response then has the flag `conflict`, and its body is the causal context
 * of all that the replicas have seen. It also has the flag `same` if no replica has seen more than
 * the record.
 */

import { SunwiseError } from '../../base/errors.ts'
import { ByteBudget } from '../../base/memory/byte-budget.ts'
import { RepairLimits } from '../../config.ts'
import { FrameKind } from '../../frames/frame.ts'
import { decodedSet } from '../../frames/key-record.ts'
import type { OperationPool } from '../../frames/operation.ts'
import { type Handler, RequestFlag, type RequestFrame, type Service } from '../../frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../frames/response-frame.ts'
import { emptyRecord, encodeSet } from '../../storage/portable-record.ts'
import type { Span } from '../../storage/record-cursor.ts'
import { laterStamp } from '../../versions/stamp.ts'
import { emptyVersionSet, joinVectors, type VersionSet } from '../../versions/version-set.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { countOf, firstPosition, maskOf, nodesIn, positionsIn, positionsMax } from '../masks.ts'
import { acksOfLevel, bypassedReplicas, meetsLevel, preferQuorumLevel } from '../quorum.ts'
import { encodeReceipt, receiptNodes } from '../receipts.ts'
import type { RouteScope } from '../replica/routes.ts'
import type { ScopeKind } from '../replica/routing.ts'
import { lacksCapacity, type ReplicaRefusal } from '../request-errors.ts'
import { Fallbacks } from './fallbacks.ts'
import { QuorumCall } from './quorum-call.ts'

/**
 * Replicas that are silent for this long get hints, and are not waited for if the level is met
 * without them.
 */
const lateMs = 1000
/** Memory for the records that this node relays: as much as four senders may have in flight. */
const relayBytesMax = 4 * RepairLimits.siteBytesPendingMax

/** What the replicas that reported a conflict have said. */
type Conflict = {
  /** The causal contexts of those that know more than the record. */
  readonly contexts: Uint8Array[]
  hadValue: boolean
  closedMs: number
}

class Replication extends QuorumCall {
  readonly #scope: RouteScope | undefined
  /** A replica that has the record already, and the flags of its response. */
  holder: string | undefined = undefined
  holderFlags = 0
  /** The time of a checked write's stamp. */
  stampUs = 0

  /**
   * The replicas that must get the record, and those of them for which this node has stored a hint.
   */
  #writers = 0
  #hinted = 0
  /** Whether `lateMs` have passed. */
  #isLate = false
  #conflict: Conflict | undefined = undefined
  #refusals: ReplicaRefusal[] | undefined = undefined
  #fallbacks: Fallbacks | undefined = undefined
  #fallbacksUntilMs = 0
  readonly #result = new ResponseFrame()

  constructor(parts: CoordinatorParts, scope: RouteScope | undefined) {
    super(parts)
    this.#scope = scope
  }

  protected override get scope(): RouteScope {
    return this.#scope ?? super.scope
  }

  protected begin(): void {
    const { frame, holder } = this
    const nowMs = this.parts.clock.monotonicMs()
    const route = this.currentRoute
    this.#writers = route.writers
    this.#hinted = 0
    this.#isLate = false
    // This is never the first step of a request, so it does not wait for suspect replicas again.
    this.open(nowMs, false)
    this.select(route, route.groups, frame.level)
    if (holder !== undefined) {
      // The topology may have changed while the holder assigned the dot, so that it is no longer a
      // replica. It still needs a position for its ack.
      if (!this.nodes.includes(holder)) this.nodes = [...this.nodes, holder]
      this.recordAck(this.nodes.indexOf(holder), this.holderFlags)
    }
    // An empty record only confirms a term, so other sites do not need it.
    for (let at = 0; at < route.relayed.length && frame.bodyBytes > emptyRecord.length; at++)
      this.parts.siteLinks.send(frame, route.relayed[at]!, holder)
    this.refresh()
    this.callReplicas(nowMs)
  }

  protected override clear(): void {
    super.clear()
    this.#conflict = this.#refusals = this.#fallbacks = undefined
    this.#result.release()
  }

  /**
   * Sends the record to each replica as soon as it can be reached, whether the level needs it or
   * not.
   */
  protected override advance(): void {
    // Skip replicas with stalled disks while the others can meet the level. Otherwise every write
    // would keep its memory until its deadline, and the coordinator would soon refuse new requests.
    const bypassed = this.#isLate ? 0 : bypassedReplicas(this.wanted, this.level, this.health)
    if (!this.hasResponded) this.askAll(this.#writers & this.askable & ~bypassed)
    if (!this.hasResponded) super.advance()
    if (!this.hasResponded || this.hasEnded) return
    if (this.waiting === 0 && !this.#fallbacks?.waiting) this.#end()
    // Store the hints now and not at the deadline, because this node may stop before then.
    else if (this.#isLate) this.#storeHints()
  }

  protected override nextOf(mask: number): number {
    return firstPosition(mask)
  }

  protected override receive(response: ResponseFrame | SunwiseError, index: number): void {
    // The calls to fallbacks have the indices after the positions of the replicas.
    if (index < positionsMax) return super.receive(response, index)
    this.#fallbacks!.receive(response, index - positionsMax, !this.hasResponded)
    this.advance()
  }

  protected override interpret(response: ResponseFrame | SunwiseError, position: number): SunwiseError | undefined {
    if (!(response instanceof ResponseFrame)) {
      const { code } = response
      if (lacksCapacity(code)) this.#refusals = [...(this.#refusals ?? []), { node: this.nodes[position]!, code }]
      return response
    }
    // The two kinds of conflict, see the header. A replica sends a body only if it has seen more
    // than the record.
    if (this.frame.has(RequestFlag.checked) && (response.bodyBytes > 0 || this.stampUs < 1000 * response.closedMs)) {
      this.#conflict ??= { contexts: [], hadValue: false, closedMs: 0 }
      this.#conflict.closedMs = Math.max(this.#conflict.closedMs, response.closedMs)
      this.#conflict.hadValue ||= response.has(ResponseFlag.hadValue)
      if (response.bodyBytes > 0) this.#conflict.contexts.push(response.body.slice())
    }
    return undefined
  }

  /**
   * A resyncing replica has lost data, so it may report no conflict although it once acknowledged a
   * write that this one must replace. So a checked write does not count that ack while it needs the
   * response of a complete replica, or while one may come soon.
   */
  protected override get counted(): number {
    const { acks, wanted, level } = this
    const complete = acks & ~this.health.resyncing
    if (complete === acks || !this.frame.has(RequestFlag.checked)) return acks
    if (!meetsLevel(wanted, level, acks) || meetsLevel(wanted, level, complete)) return acks
    return this.#mayMissEarlier(complete) || (this.waiting !== 0 && !this.#isLate) ? complete : acks
  }

  /**
   * Returns whether a write to a majority may have missed an earlier one. Say A and B acknowledged
   * the earlier write, and A has lost it since. If only A and C respond now, neither reports it.
   */
  #mayMissEarlier(complete: number): boolean {
    // An earlier write reached a majority of every group, so one group that shows it is enough.
    return this.wanted.every((group) => {
      const replicas = countOf(group)
      const needsMajority = 2 * acksOfLevel(this.level, replicas) > replicas
      return needsMajority && (group & ~this.acks) !== 0 && 2 * countOf(group & complete) <= replicas
    })
  }

  protected onQuorum(): void {
    if (this.route.epoch !== this.parts.routing().epoch) return this.#followTopology()
    const isDegraded = this.isDegraded(this.counted)
    // A fallback may fail synchronously. That calls this method again, which may have responded
    // already.
    if (isDegraded && (this.#askFallbacks() === 'waits' || this.hasResponded)) return
    const isRelay = this.#scope === 'relay'
    // A relay responds to a node in another site, which needs no receipt. It only needs to know
    // whether a majority here has the record, because it must otherwise keep a hint.
    const flags = isDegraded && isRelay ? ResponseFlag.degraded : 0
    const result = this.#conflict === undefined ? this.#result.create(flags, 0) : this.#resultOf(this.#conflict)
    if (result instanceof ResponseFrame && !isRelay) result.setReceipt(this.#receipt(isDegraded))
    this.respond(result)
    // The client's request has ended, but this operation may still wait for replicas. Count it as a
    // request, so that slow replicas cannot make such operations pile up without a limit.
    this.count()
  }

  /**
   * Asks a fallback for each replica that is gone. Says whether the response must still wait for
   * one.
   */
  #askFallbacks(): 'waits' | 'done' {
    const { clock, routing, replicas } = this.parts
    const nowMs = clock.monotonicMs()
    if (this.#fallbacks === undefined) {
      // Wait for at most half of the remaining time. The level is met, so a slow fallback must not
      // make the write miss its deadline.
      this.#fallbacksUntilMs = nowMs + Math.min(lateMs, (this.deadlineMs - nowMs) / 2)
      this.#fallbacks = new Fallbacks(routing, this.frame, (node, hint, index) =>
        this.call(replicas.of(node), hint, positionsMax + index),
      )
    }
    this.#fallbacks.replace(nodesIn(this.nodes, this.#writers & this.health.gone))
    return this.#fallbacks.waiting > 0 && nowMs < this.#fallbacksUntilMs ? 'waits' : 'done'
  }

  /**
   * Switches to the replicas of the current epoch. Acks of former replicas must not meet the level,
   * because later reads do not ask them. Nodes that are replicas in both epochs keep their acks.
   */
  #followTopology(): void {
    const route = this.currentRoute
    const nodes = [...new Set([...this.nodes, ...route.nodes])]
    // A mask cannot hold the replicas of both epochs, so the write fails, and leaves hints.
    if (nodes.length > positionsMax) return this.#end()
    const moved = (mask: number): number => maskOf(nodes, nodesIn(route.nodes, mask))
    this.route = route
    this.nodes = nodes
    this.wanted = route.groups.map(moved)
    this.#writers = moved(route.writers)
    this.refresh()
    this.advance()
  }

  #resultOf({ contexts, hadValue, closedMs }: Conflict): ResponseFrame | SunwiseError {
    const { actors } = this.parts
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

  #receipt(isDegraded: boolean): Span {
    const { route, nodes, durable } = this
    // Ignore acks from nodes that lost the key in a later epoch.
    const acks = this.acks & this.#writers
    if (nodes === route.nodes && this.#fallbacks === undefined)
      return route.receiptOf(this.#writers, acks, durable, isDegraded)
    const replicas = receiptNodes(nodes, positionsIn(acks), acks, durable)
    const fallbacks = this.#fallbacks?.holders.filter(({ node }) => !nodesIn(nodes, acks).includes(node)) ?? []
    return encodeReceipt(route.epoch, countOf(this.#writers), 0, isDegraded, [...replicas, ...fallbacks])
  }

  protected override get hedgeDelayMs(): number {
    return lateMs
  }

  protected override onSlow(): void {
    this.#isLate = true
    this.hedgeAtMs = Number.POSITIVE_INFINITY
    this.advance()
  }

  protected override tick(nowMs: number): void {
    super.tick(nowMs)
    // No response announces that a replica is reachable again, or that the time for fallbacks is
    // over. So each tick checks.
    if (!this.hasResponded) this.advance()
  }

  /**
   * Continues instead of starting over. The acks so far stay valid, and a second copy of the record
   * would not arrive sooner than the first.
   */
  protected override startOver(): void {
    this.advance()
  }

  protected override retry(nowMs: number): void {
    if (!this.hasResponded && this.route !== this.currentRoute) this.#followTopology()
    if (!this.hasResponded) super.retry(nowMs)
  }

  /**
   * The write fails only when all replicas have responded, so that the error says how many have it.
   */
  protected override onTooFew(): void {
    if ((this.waiting | this.toRetry) === 0) this.#end()
  }

  protected override onDeadline(): void {
    this.#end()
  }

  #end(): void {
    if (this.hasEnded) return
    this.end()
    if ((this.#writers & ~this.acks) !== 0) this.#storeHints()
    if (!this.hasResponded) this.respond(this.#whyNotMet())
  }

  #whyNotMet(): SunwiseError {
    const { nodes, wanted, level, acks } = this
    if (this.counted === acks) return this.parts.routes.notMet(nodes, wanted, level, acks, 'partial', this.#refusals)
    const message =
      `Cannot replace the earlier writes of the key: ${nodesIn(nodes, acks & ~this.counted).join(', ')} may have ` +
      'lost them, and another replica does not respond. Start that replica, or write with w=one'
    return new SunwiseError('RESYNCING', message, { outcome: 'partial' })
  }

  /** Stores hints for the replicas that missed the record or are still silent. */
  #storeHints(): void {
    const { self, hints } = this.parts
    const { bucketId, key, body } = this.frame
    const covered = maskOf(this.nodes, this.#fallbacks?.covered ?? [])
    const lacking = this.#writers & ~(this.acks | this.#hinted | covered)
    const holders = nodesIn(this.nodes, this.acks)
    this.#hinted |= lacking
    for (const node of nodesIn(this.nodes, lacking)) {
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
    record: Span,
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

/**
 * Receives records from other sites, and replicates them within this site (../site-links.ts). This
 * node's own replica must store them.
 */
export class Relays implements Service {
  readonly #relays: OperationPool<Replication>

  constructor(parts: CoordinatorParts) {
    // They have their own budget, so that a site that catches up cannot crowd out clients.
    this.#relays = parts.poolOf(() => new Replication(parts, 'relay'), new ByteBudget(relayBytesMax))
  }

  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const { running, budget } = this.#relays
    if (running.length >= RepairLimits.siteWritesPendingMax || !budget!.admits(frame.bytes)) {
      const message = 'Cannot relay the write: too many writes of other sites are in progress'
      return handler.onResult(new SunwiseError('OVERLOADED', message, { outcome: 'none' }), token)
    }
    const replication = this.#relays.take()
    const own = replication.frame.copy(frame)
    // Keep only the purpose. With the flag `relay`, each replica would relay the record again. The
    // term is cleared because a relayed record is no part of a strong bucket's majority.
    own.flags &= RequestFlag.repair | RequestFlag.handoff
    own.level = preferQuorumLevel
    own.term = 0
    replication.start(handler, token)
  }
}
