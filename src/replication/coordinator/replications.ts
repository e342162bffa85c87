/**
 * Sends a record to the replicas of its key, and counts the acks. While a partition moves, the level
 * must be reached among both the old and the new replicas. If the topology changes meanwhile, the
 * response waits for the current replicas. Replicas that missed the record get a hint. With `sloppy`, a
 * fallback node keeps it for them, and its ack counts. A replica with a stalled disk gets only the hint,
 * unless the others fail or are slow.
 *
 * The operation responds when the level is met or no further ack can come, and ends when no ack is
 * outstanding. After a `checked` entry, the result says whether a replica reported a `conflict`. Its
 * body then has what all replicas have seen of the key, and it is `same` if none has seen more than the
 * record.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { EntryFlag, type Handler, KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { decodedSet } from '../../batch/key-record.ts'
import { Operation, OperationPool } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { encodeSet } from '../../storage/portable-record.ts'
import type { Span } from '../../storage/record-cursor.ts'
import { laterStamp } from '../../versions/stamp.ts'
import { emptyVersionSet, joinVectors, type VersionSet } from '../../versions/version-set.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import {
  acksOfLevel,
  countOf,
  isTransient,
  lacksCapacity,
  quorumNotMet,
  type ReplicaRefusal,
  retryDelayMs,
  stalledLast,
  verdict,
} from '../quorum.ts'
import { encodeReceipt } from '../receipts.ts'
import { maskOf, nodesIn, type PartitionRoute } from '../replica/routes.ts'

/** Replicas that are silent for this long get hints, and are not waited for if the level is met without them. */
const silentMs = 1000
/** A mask has this many positions. */
const positionsMax = 31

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
}

class Replication extends Operation {
  readonly #parts: CoordinatorParts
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
    const route = this.#parts.routes.of(this.entry.partition)
    this.#route = route
    this.#nodes = route.nodes
    this.#groups = route.groups
    this.#writers = route.writers
    this.#deadlineMs = this.entry.deadlineMs(nowMs)
    this.#silentAtMs = nowMs + silentMs
    this.#acks = this.#durable = this.#resyncing = this.#waiting = this.#toResend = 0
    this.#missed = this.#unreached = this.#covered = this.#fallbacks = 0
    if (this.holder !== undefined) this.#recordAck(1 << this.#positionOf(this.holder), this.holderFlags)
    this.#spread()
  }

  protected override clear(): void {
    this.#trouble = undefined
    this.#result.release()
  }

  get #troubled(): Trouble {
    this.#trouble ??= { contexts: [], hasConflict: false, hadValue: false, closedMs: 0, refusals: [], hintFor: [] }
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
    const bypassed = this.#parts.routes.bypassed(this.#nodes, this.#groups, this.entry.level)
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

  /** Records that waiting replicas need hints. If fallbacks are allowed, sends the record to one for each. */
  #miss(mask: number): void {
    for (let position = 0; mask >>> position !== 0 && !this.hasEnded; position++) {
      if (((mask >>> position) & 1) === 0) continue
      this.#missed |= 1 << position
      if (this.entry.has(EntryFlag.sloppy) && !this.hasResponded) this.#askFallback(position)
      this.#waiting &= ~(1 << position)
    }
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
    const hint = new KeyEntry().derive(entry, FrameKind.replicate, EntryFlag.hint, entry.bodyBytes + target.length)
    hint.u8.set(entry.body, hint.bodyStart)
    for (let at = 0; at < target.length; at++) hint.u8[hint.bodyStart + entry.bodyBytes + at] = target.charCodeAt(at)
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
    } else if (!this.hasResponded && isTransient(result)) {
      // One of the nodes is an epoch behind, or does not keep the partition yet. They will soon agree.
      if (this.#toResend === 0) this.#resendAtMs = this.#parts.clock.monotonicMs() + retryDelayMs
      this.#toResend |= bit
    } else {
      if (lacksCapacity(result.code)) this.#troubled.refusals.push({ node: this.#nodes[position]!, code: result.code })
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
    return (this.#acks & ~this.#fallbacks) | (this.entry.has(EntryFlag.sloppy) ? this.#covered : 0)
  }

  #evaluate(): void {
    if (this.hasEnded) return
    if (!this.hasResponded && verdict(this.#groups, this.entry.level, this.#counted, 0) === 'met') {
      if (this.#parts.routing().epoch !== this.#route.epoch) return this.#followTopology()
      if (!this.#awaitsOthers) this.#respondMet()
    }
    if (this.#waiting === 0 && !this.hasResponded) this.#sendToReturned()
    if (this.#waiting === 0) this.#expire()
  }

  /** The current replicas must have the record, not the earlier ones. */
  #followTopology(): void {
    const route = this.#parts.routes.of(this.entry.partition)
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
    if (
      !entry.has(EntryFlag.checked) ||
      verdict(this.#groups, entry.level, this.#counted & ~this.#resyncing, 0) === 'met'
    )
      return false
    return this.#mayMissEarlier() || (this.#waiting !== 0 && this.#parts.clock.monotonicMs() < this.#silentAtMs)
  }

  /**
   * Whether a write to a majority may have missed an earlier one: a replica that confirmed both has
   * lost it since, and the other replicas that have it did not respond.
   */
  #mayMissEarlier(): boolean {
    if (this.entry.has(EntryFlag.sloppy)) return false
    // An earlier write reached a majority of every group, so one group that shows it is enough.
    return this.#groups.every((group) => {
      const replicas = countOf(group)
      const whole = countOf(group & this.#acks & ~this.#resyncing)
      return (
        2 * acksOfLevel(this.entry.level, replicas) > replicas && (group & ~this.#acks) !== 0 && 2 * whole <= replicas
      )
    })
  }

  #respondMet(): void {
    const result = this.#trouble?.hasConflict === true ? this.#conflict(this.#trouble) : this.#result.create(0, 0)
    const isPlain = this.#nodes === this.#route.nodes && this.#groups === this.#route.groups
    if (result instanceof Result)
      result.setReceipt(isPlain ? this.#route.receiptOf(this.#writers, this.#acks, this.#durable) : this.#receipt())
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

  #receipt(): Span {
    // Ignore acks from nodes that lost the key in a later epoch.
    const nodes = nodesIn(this.#nodes, this.#acks & (this.#writers | this.#fallbacks)).map((node) => {
      const bit = maskOf(this.#nodes, [node])
      return { node, isFallback: (this.#fallbacks & bit) !== 0, isDurable: (this.#durable & bit) !== 0 }
    })
    return encodeReceipt(this.#route.epoch, countOf(this.#writers), 0, nodes)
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
    if (this.#resyncing !== 0 && verdict(this.#groups, level, this.#counted, 0) === 'met') {
      const message =
        `Cannot replace the earlier writes of the key: ${nodesIn(this.#nodes, this.#resyncing).join(', ')} may have ` +
        'lost them, and another replica does not respond. Start that replica, or write with w=one'
      return new SunwiseError('RESYNCING', message, { outcome: 'partial' })
    }
    const needed = Math.max(...this.#groups.map((group) => acksOfLevel(level, countOf(group))))
    const refusals = this.#trouble?.refusals.length ? this.#trouble.refusals : undefined
    return quorumNotMet(needed, countOf(this.#acks), countOf(this.#writers), 'partial', refusals)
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
    if (this.#silentAtMs > nowMs) return
    if (!this.hasResponded) this.#evaluate()
    // The hints are stored now, in case this node stops before the deadline.
    if (this.hasResponded && !this.hasEnded) this.#storeHints()
  }

  /** Retries replicas that failed transiently. Skips nodes that no longer own the key. */
  #resend(): void {
    const { routes } = this.#parts
    const route = routes.of(this.entry.partition)
    const owners = nodesIn(route.nodes, route.writers & routes.alive(route.nodes))
    const due = this.#toResend
    const asked =
      due &
      maskOf(
        this.#nodes,
        this.#nodes.filter((node) => owners.includes(node)),
      )
    this.#toResend = 0
    this.#send(asked)
    this.#miss(due & ~asked)
    this.#evaluate()
  }
}

export class Replications {
  readonly #replications: OperationPool<Replication>

  constructor(parts: CoordinatorParts) {
    this.#replications = new OperationPool(() => new Replication(parts), parts.budget)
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
    const flags = (entry.flags & EntryFlag.sloppy) | (stampUs === 0 ? 0 : EntryFlag.checked)
    const own = replication.entry.derive(entry, FrameKind.replicate, flags, record.length)
    record.copyTo(own.i32, own.bodyStart >>> 2)
    replication.holder = holder
    replication.holderFlags = holderFlags
    replication.stampUs = stampUs
    replication.start(handler, token)
  }

  tick(nowMs: number): void {
    this.#replications.tick(nowMs)
  }
}
