/**
 * Sends a record to the replicas of its key, and counts the acks. While a partition moves, the level
 * must be reached among both the old and the new replicas. If the topology changes meanwhile, the
 * response waits for the current replicas. Replicas that missed the record get a hint. A replica with a
 * stalled disk gets only the hint, unless the others fail or are slow. Sites that the level does not
 * count get the record in the background (../site-links.ts).
 *
 * At `prefer-quorum`, a write that lacks a majority waits until the silent replicas respond or are gone.
 * Then it **degrades**: the replicas that are left are enough. Fallback nodes keep copies for the others.
 *
 * The operation responds when the level is met or no further ack can come, and ends when no ack is
 * outstanding. After a `checked` entry, the result says whether a replica reported a `conflict`. Its
 * body then has what all replicas have seen of the key, and it is `same` if none has seen more than the
 * record.
 */
import { assert } from '../../base/assert.ts'
import { ByteBudget } from '../../base/byte-budget.ts'
import { SunwiseError } from '../../base/errors.ts'
import { EntryFlag, type Handler, type KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { decodedSet } from '../../batch/key-record.ts'
import { Operation, OperationPool } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { Limits } from '../../config.ts'
import { emptyRecord, encodeSet } from '../../storage/portable-record.ts'
import type { Span } from '../../storage/record-cursor.ts'
import { laterStamp } from '../../versions/stamp.ts'
import { emptyVersionSet, joinVectors, type VersionSet } from '../../versions/version-set.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { countOf, maskOf, nodesIn } from '../masks.ts'
import {
  acksOfLevel,
  bypassedReplicas,
  meetsLevel,
  planQuorum,
  preferQuorumLevel,
  retryDelayMs,
  suspectWaitMs,
} from '../quorum.ts'
import { encodeReceipt } from '../receipts.ts'
import { hintEntryOf } from '../replica/replica.ts'
import { type PartitionRoute, type RouteScope, scopeOfLevelCode } from '../replica/routes.ts'
import { healthOf, stalledLast } from '../replica/routing.ts'
import type { ReplicaRefusal } from '../request-errors.ts'
import { isStarting, isTransient, lacksCapacity } from '../request-errors.ts'

/** Replicas that are silent for this long get hints, and are not waited for if the level is met without them. */
const silentMs = 1000
/** A mask has this many positions. */
const positionsMax = 31
const relayBytesMax = 4 * Limits.siteBytesPendingMax

/** What only a write with conflicts, refusals or fallbacks needs. */
type Trouble = {
  /** The causal contexts of the replicas that know more than the record. */
  readonly contexts: Uint8Array[]
  hasConflict: boolean
  hadValue: boolean
  closedMs: number
  readonly refusals: ReplicaRefusal[]
  /** For the position of each fallback: the position of the replica that it replaces. */
  readonly hintFor: number[]
  /** The replicas for which a fallback was sought, and until when the response waits for fallbacks. */
  replaced: number
  fallbacksUntilMs: number
}

class Replication extends Operation {
  readonly #parts: CoordinatorParts
  scope: RouteScope = 'site'
  /** A replica that has the record already, and the flags of its result. */
  holder: string | undefined = undefined
  holderFlags = 0
  /** The time of a checked write's stamp. */
  stampUs = 0

  #route!: PartitionRoute
  /** The nodes of the route, then fallbacks and the replicas of later epochs. */
  #nodes!: readonly string[]
  #groups!: readonly number[]
  #writers = 0
  #deadlineMs = 0
  #silentAtMs = 0
  /** Whether a tick has passed `#silentAtMs`. */
  #isLate = false
  #resendAtMs = 0
  // Masks of positions.
  #acks = 0
  #durable = 0
  /** Replicas that lost data, so that they cannot tell what else was written. */
  #resyncing = 0
  #waiting = 0
  /** Waiting replicas that refused, because they did not yet agree on who holds the key. */
  #toResend = 0
  /** Replicas that need hints, and those of them that were not asked because they could not be reached. */
  #missed = 0
  #unreached = 0
  /** Replicas for which a fallback or a hint has the record. */
  #covered = 0
  /** Nodes that were asked as fallbacks. */
  #fallbacks = 0
  #trouble: Trouble | undefined = undefined
  readonly #result = new Result()

  constructor(parts: CoordinatorParts) {
    super()
    this.#parts = parts
  }

  protected begin(): void {
    const nowMs = this.#parts.clock.monotonicMs()
    const route = this.#parts.routes.of(this.entry.partition, this.scope)
    this.#route = route
    this.#nodes = route.nodes
    this.#groups = route.groups
    this.#writers = route.writers
    this.#deadlineMs = this.entry.deadlineMs(nowMs)
    this.#silentAtMs = nowMs + silentMs
    this.#isLate = false
    this.#acks = this.#durable = this.#resyncing = this.#waiting = this.#toResend = 0
    this.#missed = this.#unreached = this.#covered = this.#fallbacks = 0
    if (this.holder !== undefined) this.#recordAck(1 << this.#positionOf(this.holder), this.holderFlags)
    // An empty record only confirms a term.
    for (let at = 0; at < route.relayed.length && this.entry.bodyBytes > emptyRecord.length; at++)
      this.#parts.siteLinks.send(this.entry, route.relayed[at]!, this.holder)
    this.#spread()
  }

  protected override clear(): void {
    this.#trouble = undefined
    this.#result.release()
  }

  get #troubled(): Trouble {
    this.#trouble ??= {
      contexts: [],
      hasConflict: false,
      hadValue: false,
      closedMs: 0,
      refusals: [],
      hintFor: [],
      replaced: 0,
      fallbacksUntilMs: 0,
    }
    return this.#trouble
  }

  /** Returns the position of a node, and gives it one if it has none. */
  #positionOf(node: string): number {
    const position = this.#nodes.indexOf(node)
    if (position >= 0) return position
    assert(this.#nodes.length < positionsMax, 'A mask must have a bit for each node')
    this.#nodes = [...this.#nodes, node]
    return this.#nodes.length - 1
  }

  #recordAck(bit: number, flags: number): void {
    this.#acks |= bit
    if (flags & ResultFlag.durable) this.#durable |= bit
    if (flags & ResultFlag.resyncing) this.#resyncing |= bit
  }

  /** The replicas that the write does without for now. Writes that waited for their disks would fill the budget. */
  get #bypassed(): number {
    const bypassed = bypassedReplicas(this.#groups, this.entry.level, healthOf(this.#parts.routing(), this.#nodes))
    return bypassed !== 0 && this.#parts.clock.monotonicMs() < this.#silentAtMs ? bypassed : 0
  }

  /** Sends the record to every replica that did not get it yet. */
  #spread(): void {
    const unasked = this.#writers & ~(this.#acks | this.#waiting | this.#missed)
    const asked = unasked & this.#parts.routes.alive(this.#nodes) & ~this.#bypassed
    // All count as waiting before the first is asked, because a call may fail at once.
    this.#waiting |= unasked
    this.#unreached |= unasked & ~asked
    this.#send(asked)
    this.#miss(unasked & ~asked)
    this.#evaluate()
  }

  #send(mask: number): void {
    for (let position = 0; mask >>> position !== 0 && !this.hasEnded; position++) {
      if ((mask >>> position) & 1) this.call(this.#parts.replicas.of(this.#nodes[position]!), this.entry, position)
    }
  }

  /** Sends the record to replicas that can be reached again, because those that it waits for may have failed. */
  #sendToReturned(): void {
    const returned =
      this.#unreached & this.#parts.routes.alive(this.#nodes) & ~(this.#waiting === 0 ? 0 : this.#bypassed)
    this.#unreached &= ~returned
    this.#missed &= ~returned
    this.#waiting |= returned
    this.#send(returned)
  }

  /** Records that waiting replicas need hints. */
  #miss(mask: number): void {
    this.#missed |= mask
    this.#waiting &= ~mask
  }

  /** Asks a fallback for each replica that is gone. Returns whether the response must still wait for one. */
  #awaitsFallbacks(): boolean {
    const trouble = this.#troubled
    const nowMs = this.#parts.clock.monotonicMs()
    const gone = this.#writers & ~this.#acks & healthOf(this.#parts.routing(), this.#nodes).gone
    if (trouble.replaced === 0) trouble.fallbacksUntilMs = nowMs + Math.min(silentMs, (this.#deadlineMs - nowMs) / 2)
    // A fallback may fail at once, and the write may then respond before this loop goes on.
    for (let left = gone & ~trouble.replaced; left !== 0 && !this.hasResponded; left = gone & ~trouble.replaced) {
      trouble.replaced |= left & -left
      this.#askFallback(31 - Math.clz32(left & -left))
    }
    return (this.#waiting & this.#fallbacks) !== 0 && nowMs < trouble.fallbacksUntilMs
  }

  #askFallback(missing: number): void {
    const { entry } = this
    const routing = this.#parts.routing()
    const target = this.#nodes[missing]!
    const used = nodesIn(this.#nodes, this.#acks | this.#waiting | this.#fallbacks)
    const fallbacks = stalledLast(routing.fallbacksOf(entry.partition, target), routing)
    const fallback = fallbacks.find((node) => !used.includes(node) && routing.isAlive(node))
    // Leave positions for the replicas of later epochs.
    if (fallback === undefined || 2 * this.#nodes.length > positionsMax) return
    const position = this.#positionOf(fallback)
    this.#troubled.hintFor[position] = missing
    this.#fallbacks |= 1 << position
    this.#waiting |= 1 << position
    const hint = hintEntryOf(entry, target)
    this.call(this.#parts.replicas.of(fallback), hint, position)
    hint.release()
  }

  protected receive(result: Result | SunwiseError, position: number): void {
    const bit = 1 << position
    const missing = this.#fallbacks & bit ? this.#trouble!.hintFor[position]! : -1
    if (result instanceof Result) {
      const isChecked = missing < 0 && this.entry.has(EntryFlag.checked)
      this.#waiting &= ~bit
      this.#recordAck(bit, isChecked ? result.flags : result.flags & ResultFlag.durable)
      if (missing >= 0) this.#covered |= 1 << missing
      if (isChecked && (result.bodyBytes > 0 || this.stampUs < 1000 * result.closedMs)) this.#recordConflict(result)
    } else if (missing >= 0) {
      if (!this.hasResponded) this.#askFallback(missing)
      this.#waiting &= ~bit
    } else if (!this.hasResponded && (isTransient(result) || isStarting(this.entry.level, result))) {
      // One of the nodes is an epoch behind, or does not keep the partition yet. They will soon agree.
      if (this.#toResend === 0) this.#resendAtMs = this.#parts.clock.monotonicMs() + retryDelayMs
      this.#toResend |= bit
    } else {
      if (lacksCapacity(result.code)) this.#troubled.refusals.push({ node: this.#nodes[position]!, code: result.code })
      if (!this.#parts.routing().isAlive(this.#nodes[position]!)) this.#unreached |= bit
      this.#miss(bit)
    }
    this.#evaluate()
  }

  #recordConflict(result: Result): void {
    const trouble = this.#troubled
    trouble.hasConflict = true
    trouble.closedMs = Math.max(trouble.closedMs, result.closedMs)
    trouble.hadValue ||= result.has(ResultFlag.hadValue)
    if (result.bodyBytes > 0) trouble.contexts.push(result.body.slice())
  }

  /** The replicas that count towards the level. */
  get #counted(): number {
    return this.#acks & ~this.#fallbacks
  }

  #evaluate(): void {
    if (this.hasEnded) return
    if (!this.hasResponded) {
      const isMet = meetsLevel(this.#groups, this.entry.level, this.#counted)
      const isComplete = isMet && !this.#awaitsOthers
      const isDegraded = !isComplete && this.#isMetWithoutGone
      if ((isMet || isDegraded) && this.#parts.routing().epoch !== this.#route.epoch) return this.#followTopology()
      if (isComplete || (isDegraded && !this.#awaitsFallbacks() && !this.hasResponded)) this.#respondMet(isDegraded)
    }
    if (this.#waiting === 0 && !this.hasResponded) this.#sendToReturned()
    if (this.#waiting === 0 && (this.hasResponded || !this.#mayDegrade)) this.#expire()
  }

  get #isMetWithoutGone(): boolean {
    const { level } = this.entry
    // A write in good health need not look for replicas that are gone.
    if (level !== preferQuorumLevel || (this.#missed === 0 && !this.#isLate)) return false
    const groups = this.#parts.routes.degraded(this.#nodes, this.#groups, level, this.#resyncing, this.#acks)
    return groups !== this.#groups && meetsLevel(groups, level, this.#counted)
  }

  /** Whether the acks will be enough once the replicas that cannot be reached are gone. */
  get #mayDegrade(): boolean {
    const health = healthOf(this.#parts.routing(), this.#nodes)
    health.up |= this.#acks
    health.gone &= ~this.#acks
    health.refused = ~this.#counted
    health.resyncing = this.#resyncing
    const leftMs = this.#deadlineMs - this.#parts.clock.monotonicMs()
    const plan = planQuorum(this.#groups, this.entry.level, health, suspectWaitMs, leftMs)
    return plan === 'wait' || plan === 'degrade'
  }

  /** The current replicas must have the record, not the earlier ones. */
  #followTopology(): void {
    const route = this.#parts.routes.of(this.entry.partition, this.scope)
    if (new Set([...this.#nodes, ...route.nodes]).size > positionsMax) return this.#expire()
    for (const node of route.nodes) this.#positionOf(node)
    this.#route = route
    this.#groups = route.groups.map((group) => maskOf(this.#nodes, nodesIn(route.nodes, group)))
    this.#writers = maskOf(this.#nodes, nodesIn(route.nodes, route.writers))
    // A fallback that has refused may be asked again, as a replica.
    this.#fallbacks &= this.#acks | this.#waiting | ~this.#writers
    this.#spread()
  }

  /** Whether a check needs the responses of further replicas, although the level is met. */
  get #awaitsOthers(): boolean {
    const { entry } = this
    if (!entry.has(EntryFlag.checked) || meetsLevel(this.#groups, entry.level, this.#counted & ~this.#resyncing))
      return false
    return this.#mayMissEarlier() || (this.#waiting !== 0 && this.#parts.clock.monotonicMs() < this.#silentAtMs)
  }

  /**
   * Whether a write to a majority may have missed an earlier one: a replica that confirmed both has
   * lost it since, and the other replicas that have it did not respond.
   */
  #mayMissEarlier(): boolean {
    // An earlier write reached a majority of every group, so one group that shows it is enough.
    return this.#groups.every((group) => {
      const replicas = countOf(group)
      const whole = countOf(group & this.#acks & ~this.#resyncing)
      return (
        2 * acksOfLevel(this.entry.level, replicas) > replicas && (group & ~this.#acks) !== 0 && 2 * whole <= replicas
      )
    })
  }

  #respondMet(isDegraded: boolean): void {
    const flags = isDegraded && this.scope === 'relay' ? ResultFlag.degraded : 0
    const result = this.#trouble?.hasConflict === true ? this.#conflict(this.#trouble) : this.#result.create(flags, 0)
    const isPlain = this.#nodes === this.#route.nodes && this.#groups === this.#route.groups
    if (result instanceof Result && this.scope !== 'relay') {
      result.setReceipt(
        isPlain
          ? this.#route.receiptOf(this.#writers, this.#acks, this.#durable, isDegraded)
          : this.#receipt(isDegraded),
      )
    }
    this.respond(result)
    // The request has ended, but the operation still takes its place in the budget.
    this.count()
  }

  #conflict({ contexts, hadValue, closedMs }: Trouble): Result | SunwiseError {
    const { actors } = this.#parts
    let seen: VersionSet = emptyVersionSet
    for (const bytes of [this.entry.body, ...contexts]) {
      const set = decodedSet(bytes, actors)
      if (set instanceof SunwiseError) return set
      seen = {
        ...seen,
        vector: joinVectors(seen.vector, set.vector),
        lastBlindStamp: laterStamp(seen.lastBlindStamp, set.lastBlindStamp),
      }
    }
    const flags =
      ResultFlag.conflict | (contexts.length === 0 ? ResultFlag.same : 0) | (hadValue ? ResultFlag.hadValue : 0)
    this.#result.createWith(flags, encodeSet(seen, actors)).closedMs = closedMs
    return this.#result
  }

  #receipt(isDegraded: boolean): Span {
    // Ignore acks from nodes that lost the key in a later epoch.
    const nodes = nodesIn(this.#nodes, this.#acks & (this.#writers | this.#fallbacks)).map((node) => {
      const bit = maskOf(this.#nodes, [node])
      return { node, isFallback: (this.#fallbacks & bit) !== 0, isDurable: (this.#durable & bit) !== 0 }
    })
    return encodeReceipt(this.#route.epoch, countOf(this.#writers), 0, isDegraded, nodes)
  }

  /** Ends the operation, at its deadline or when no ack is outstanding. */
  #expire(): void {
    if (this.hasEnded) return
    const failure = this.hasResponded ? undefined : this.#whyNotMet()
    this.end()
    if ((this.#missed | this.#waiting) !== 0) this.#storeHints()
    if (failure !== undefined) this.respond(failure)
  }

  #whyNotMet(): SunwiseError {
    const { level } = this.entry
    if (this.#resyncing !== 0 && meetsLevel(this.#groups, level, this.#counted)) {
      const message =
        `Cannot replace the earlier writes of the key: ${nodesIn(this.#nodes, this.#resyncing).join(', ')} may have ` +
        'lost them, and another replica does not respond. Start that replica, or write with w=one'
      return new SunwiseError('RESYNCING', message, { outcome: 'partial' })
    }
    const refusals = this.#trouble?.refusals.length ? this.#trouble.refusals : undefined
    return this.#parts.routes.notMet(this.#nodes, this.#groups, level, this.#counted, 'partial', refusals)
  }

  /** Stores hints for the replicas that missed the record or are still silent. */
  #storeHints(): void {
    const { self, hints } = this.#parts
    const { bucketId, key, body } = this.entry
    const lacking = (this.#missed | (this.#waiting & ~this.#fallbacks)) & ~this.#covered
    const holders = nodesIn(this.#nodes, this.#acks & ~this.#fallbacks)
    this.#silentAtMs = Number.POSITIVE_INFINITY
    this.#covered |= lacking
    for (const node of nodesIn(this.#nodes, lacking)) {
      // If this node has the write, the hint is delivered with what it then has of the key.
      if (holders.includes(self)) hints.missed(node, bucketId, key.slice())
      else if (node !== self) hints.keep(node, bucketId, key.slice(), body.slice(), 'os', () => {})
      else if (holders.length > 0) hints.missedHere(holders[0]!, key)
    }
  }

  protected override tick(nowMs: number): void {
    if (this.#deadlineMs <= nowMs) return this.#expire()
    if (this.#toResend !== 0 && this.#resendAtMs <= nowMs) this.#resend()
    if (this.#unreached !== 0 && !this.hasResponded) this.#sendToReturned()
    this.#isLate = this.#silentAtMs <= nowMs
    if (!this.hasResponded && (this.#isLate || this.#missed !== 0)) this.#evaluate()
    // The hints are stored now, in case this node stops before the deadline.
    if (this.#isLate && this.hasResponded && !this.hasEnded) this.#storeHints()
  }

  /** Retries replicas that failed transiently. Skips nodes that no longer own the key. */
  #resend(): void {
    const { routes } = this.#parts
    const route = routes.of(this.entry.partition, this.scope)
    const owners = nodesIn(route.nodes, route.writers & routes.alive(route.nodes))
    const due = this.#toResend
    const asked =
      due &
      maskOf(
        this.#nodes,
        this.#nodes.filter((node) => owners.includes(node)),
      )
    this.#toResend = 0
    this.#unreached |= due & ~asked & ~routes.alive(this.#nodes)
    this.#send(asked)
    this.#miss(due & ~asked)
    this.#evaluate()
  }
}

export class Replications {
  readonly #replications: OperationPool<Replication>
  /** Those for other sites. They have their own budget, so that a site that catches up cannot crowd out clients. */
  readonly #relays: OperationPool<Replication>

  constructor(parts: CoordinatorParts) {
    this.#replications = new OperationPool(() => new Replication(parts), parts.budget)
    this.#relays = new OperationPool(() => new Replication(parts), new ByteBudget(relayBytesMax))
  }

  /**
   * Replicates `record` with the key, level, term and deadline of `entry`. If `holder` is given, that
   * replica has the record already, and responded with `holderFlags`. If `stampUs` is not 0, the record
   * is the first pass of a write with that stamp, and the replicas check it.
   */
  replicate(
    entry: KeyEntry,
    record: Span,
    holder: string | undefined,
    holderFlags: number,
    stampUs: number,
    handler: Handler,
    token: number,
  ): void {
    const replication = this.#replications.take()
    const own = replication.entry.derive(
      entry,
      FrameKind.replicate,
      stampUs === 0 ? 0 : EntryFlag.checked,
      record.length,
    )
    record.copyTo(own.i32, own.bodyStart >>> 2)
    replication.scope = entry.hasTerm ? 'strong' : scopeOfLevelCode(entry.level)
    replication.holder = holder
    replication.holderFlags = holderFlags
    replication.stampUs = stampUs
    replication.start(handler, token)
  }

  /** Replicates the record of an entry from another site within this one. This node's own replica must store it. */
  relay(entry: KeyEntry, handler: Handler, token: number): void {
    const { running, budget } = this.#relays
    if (running.length >= Limits.siteWritesPendingMax || !budget!.admits(entry.bytes)) {
      const message = 'Cannot relay the write: too many writes of other sites are in progress'
      return handler.onResult(new SunwiseError('OVERLOADED', message, { outcome: 'none' }), token)
    }
    const replication = this.#relays.take()
    const own = replication.entry.copy(entry)
    own.flags &= EntryFlag.repair | EntryFlag.handoff
    own.level = preferQuorumLevel
    own.term = 0
    replication.scope = 'relay'
    replication.start(handler, token)
  }

  tick(nowMs: number): void {
    this.#replications.tick(nowMs)
    this.#relays.tick(nowMs)
  }
}
