/**
 * Coordinates a write to an available bucket on the node that received it. No step depends on a
 * particular replica:
 *
 * 1. A replica assigns a dot, and returns the key's record. This node's own is asked first, then the
 *    nearest. If one fails or is slow, the next gets the same entry, and the first result counts. So
 *    several replicas may each make a duplicate of the write (versions/version-set.ts).
 * 2. The other replicas merge that record, until W of them have it (replications.ts).
 *
 * **A blind write** has no context, and replaces older ones by its stamp. Clocks can be wrong, and a
 * stamp does not replace versions that were written with a context. So this first pass is complete
 * only if W replicas hold the new version alone, and have seen nothing beyond the record that was sent.
 * Otherwise a second pass writes again, above their last blind stamps and with their vectors as
 * context. Any two quorums share a replica, so acknowledged writes keep their order whatever the
 * clocks say.
 *
 * **A late write** keeps its stamp, so it loses to the writes that followed it. That is why a write
 * takes a new stamp only while its client still waits.
 *
 * **A retry** first reads a quorum. If it finds its id, it only makes sure that W replicas have that
 * record. Otherwise it writes above all that it read, in one pass.
 *
 * The outcome of a failure is exact: `none` only if no replica can have the write, `partial` if at
 * least one has it.
 */
import { assert } from '../../base/assert.ts'
import { type Outcome, SunwiseError } from '../../base/errors.ts'
import { LatencyEstimate } from '../../base/latency-estimate.ts'
import { EntryFlag, type Handler, KeyEntry, type Service } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { decodedSet } from '../../batch/key-record.ts'
import { Operation, OperationPool } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { summarizeRecord, summarizeSet } from '../../batch/write-summary.ts'
import { Limits, versionSetBytesMax } from '../../config.ts'
import { encodeSet } from '../../storage/portable-record.ts'
import { twoWordsAt } from '../../storage/record.ts'
import { RecordCursor, Span } from '../../storage/record-cursor.ts'
import { hasApplied, type Mutation, MutationKinds, seenIn } from '../../versions/mutation.ts'
import { blindFlags, decodeMutation, encodeMutation, MutationAt } from '../../versions/mutation-codec.ts'
import { compareStamps, type Stamp, stampBytes } from '../../versions/stamp.ts'
import {
  addDedupId,
  covers,
  emptyVersionSet,
  hasDedupId,
  hasValue,
  join,
  replace,
  returnedToWriter,
  returnedVersions,
  type Seen,
  type VersionSet,
} from '../../versions/version-set.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import {
  acksOfLevel,
  bucketsChanged,
  concernsOneReplica,
  countOf,
  isTransient,
  mayDegrade,
  preferQuorumLevel,
  quorumLevel,
  quorumNotMet,
  retryDelayMs,
  suspectWaitMs,
  tooLate,
  verdict,
  withOutcome,
} from '../quorum.ts'
import { type PartitionRoute, scopeOfLevelCode } from '../replica/routes.ts'
import type { ResolvedBucket } from '../requests.ts'
import type { Reads } from './reads.ts'
import type { Replications } from './replications.ts'

type Stamped = Mutation & { readonly stamp: Stamp }

/** A duplicate stays on disk until the next write, so writes wait longer than reads before they hedge. */
const hedgeMsMin = 100
/** If this node's own shard is slow, the node is usually just busy, and more requests would not help. */
const ownHedgeMs = 1000

class Write extends Operation {
  readonly #writes: Writes
  readonly #parts: CoordinatorParts
  #bucket!: ResolvedBucket
  #phase: 'waiting' | 'reading' | 'assigning' | 'replicating' = 'waiting'
  /** Continues the write after waiting, or after a read. */
  #next: ((found?: VersionSet | SunwiseError) => void) | undefined = undefined
  #beganMs = 0
  #deadlineMs = 0
  /** When to hedge, or to end the waiting. */
  #wakeAtMs = 0
  /** What a failure must report now. */
  #outcome: Outcome = 'none'
  /** Whether the key had a value, as far as the replicas have told. */
  #hadValue: boolean | undefined = undefined

  // While a dot is assigned.
  #route!: PartitionRoute
  /** The replicas that can still be asked, and the number of those that have not responded. */
  #untried = 0
  #waitingCount = 0
  /** By position: when the replica was asked. */
  readonly #askedMs: number[] = []
  #failure: SunwiseError | undefined = undefined

  // While the record is replicated.
  /** The replica that assigned the dot. A second pass prefers it. */
  #primary: string | undefined = undefined
  /** The set of a first pass that has not replaced all other versions. */
  #incomplete: VersionSet | undefined = undefined
  readonly #summary = new Result()

  constructor(writes: Writes, parts: CoordinatorParts) {
    super()
    this.#writes = writes
    this.#parts = parts
  }

  protected begin(): void {
    const { entry } = this
    const nowMs = this.#parts.pauses.now()
    this.count()
    this.#bucket = this.#parts.bucketOf(entry.bucketId)!
    this.#beganMs = entry.beganMs(nowMs)
    this.#deadlineMs = entry.deadlineMs(nowMs)
    this.#outcome = 'none'
    this.#hadValue = this.#primary = undefined
    this.#start(nowMs, nowMs + suspectWaitMs, false)
  }

  protected override clear(): void {
    this.#next = this.#failure = this.#incomplete = undefined
    this.#summary.release()
  }

  get #currentRoute(): PartitionRoute {
    return this.#parts.routes.of(this.entry.partition, scopeOfLevelCode(this.entry.level))
  }

  /**
   * If too few replicas respond and others are only suspected, first waits for them until `untilMs`. A
   * write that may degrade waits until they respond or are gone.
   */
  #start(nowMs: number, untilMs: number, hasWaited: boolean): void {
    const { entry } = this
    const { routes, pauses, bucketOf, isCatchingUp } = this.#parts
    const { level } = entry
    const route = this.#currentRoute
    const alive = routes.alive(route.nodes)
    const lacksQuorum = verdict(route.groups, level, alive, 0) !== 'met'
    const groups =
      lacksQuorum && level === preferQuorumLevel ? routes.degraded(route.nodes, route.groups) : route.groups
    const isShort = lacksQuorum && verdict(groups, level, alive, 0) !== 'met'
    if (isShort && mayDegrade(groups, level, alive, ~alive) && this.#startLater(untilMs, this.#deadlineMs)) return
    const waits = (isShort && routes.waitsForSuspects(route, groups, level)) || (hasWaited && isCatchingUp?.() === true)
    if (waits && this.#startLater(untilMs, Math.min(untilMs, this.#deadlineMs))) return
    // The mutation depends on the bucket's settings, which this node may learn while the write waits.
    if (hasWaited && bucketOf(entry.bucketId) !== this.#bucket) return this.#fail(bucketsChanged())
    const problem = this.#whyTooLate(nowMs) ?? (isShort ? routes.unreachable(route, groups, level) : undefined)
    if (problem !== undefined) return this.#fail(problem)
    // Its stamp may be newer than its client's signal.
    if (pauses.holdsBack(this.#beganMs))
      return this.#startLater(0, this.#deadlineMs) ? undefined : this.#fail(tooLate())
    // A single replica recognizes an earlier attempt by itself.
    if (entry.has(EntryFlag.repeat) && countOf(route.writers) > 1) this.#findEarlierAttempt()
    else this.#assignDot(nowMs)
  }

  #startLater(untilMs: number, limitMs: number): boolean {
    return this.#postpone(() => this.#start(this.#parts.pauses.now(), untilMs, true), limitMs)
  }

  /** Calls `next` after `retryDelayMs`. Returns false if `limitMs` comes first. */
  #postpone(next: () => void, limitMs = this.#deadlineMs): boolean {
    this.#wakeAtMs = this.#parts.clock.monotonicMs() + retryDelayMs
    if (this.#wakeAtMs >= limitMs) return false
    this.#phase = 'waiting'
    this.#next = next
    return true
  }

  /** Returns why the write must not take a stamp: its client may have written the key again since. */
  #whyTooLate(nowMs: number): SunwiseError | undefined {
    if (this.#deadlineMs <= nowMs) return tooLate()
    if (!this.isAborted()) return undefined
    return new SunwiseError('ABORTED', 'The client stopped waiting for the write', { outcome: 'none' })
  }

  /** The mutation of the current pass. Its operand is a view of the entry. */
  get #mutation(): Stamped {
    const mutation = decodeMutation(this.entry.body)
    assert(mutation?.stamp !== undefined, 'A replicated write must have a stamp')
    return mutation as Stamped
  }

  protected override tick(nowMs: number): void {
    if (this.#wakeAtMs > nowMs) return
    if (this.#phase === 'waiting') this.#next!()
    else if (this.#phase === 'assigning') this.#askNext(nowMs)
  }

  protected receive(result: Result | SunwiseError, position: number): void {
    if (this.#phase === 'reading')
      this.#next!(result instanceof Result ? decodedSet(result.body, this.#parts.actors) : result)
    else if (this.#phase === 'replicating') this.#onReplicated(result)
    else if (result instanceof Result) this.#onDotAssigned(result, position)
    else this.#onNoDot(result, position)
  }

  #fail(error: SunwiseError): void {
    this.finish(withOutcome(error, this.#outcome))
  }

  // Reads before the write.

  #findEarlierAttempt(): void {
    this.#read(this.#deadlineMs, (set) => {
      if (set instanceof SunwiseError) return this.#fail(set)
      const { clock } = this.#parts
      const mutation = this.#mutation
      this.#hadValue = hasValue(set, clock.epochMs())
      const isFound = mutation.isBlind ? isComplete(set, mutation.stamp.id) : hasApplied(set, mutation)
      if (!isFound) return mutation.isBlind ? this.#stampAgain(set, 0) : this.#assignDot(clock.monotonicMs())
      this.#outcome = 'partial'
      // A value that is there now came after the earlier attempt.
      this.#hadValue = false
      this.#replicateSet(withDedupId(set, mutation))
    })
  }

  /** Reads a quorum. A write that can do without a quorum reads one replica if none responds soon. */
  #read(deadlineMs: number, done: (set: VersionSet | SunwiseError) => void): void {
    const { entry } = this
    if (entry.level === preferQuorumLevel) return this.#readAt(preferQuorumLevel, deadlineMs, done)
    const replicas = countOf(this.#parts.routes.of(entry.partition, 'site').readers)
    if (acksOfLevel(entry.level, replicas) >= acksOfLevel(quorumLevel, replicas))
      return this.#readAt(quorumLevel, deadlineMs, done)
    const nowMs = this.#parts.clock.monotonicMs()
    this.#readAt(quorumLevel, nowMs + Math.min(suspectWaitMs, (deadlineMs - nowMs) / 2), (set) =>
      set instanceof SunwiseError ? this.#readAt(1, deadlineMs, done) : done(set),
    )
  }

  #readAt(level: number, deadlineMs: number, done: (set: VersionSet | SunwiseError) => void): void {
    const read = new KeyEntry().derive(this.entry, FrameKind.write, 0, 0)
    read.level = level
    read.deadline = deadlineMs
    this.#phase = 'reading'
    this.#next = (set) => done(set!)
    this.#writes.reads.read(read, 'forWrite', this, this.tokenFor(0))
    read.release()
  }

  // The dot.

  #assignDot(nowMs: number): void {
    const { entry } = this
    const { routes } = this.#parts
    const { valueBytesMax, replicationFactor } = this.#bucket
    const route = this.#currentRoute
    // After the factor was lowered, a partition keeps its replicas until it has moved.
    const replicas = Math.max(replicationFactor, countOf(route.groups[0]!)) * (1 + route.otherSites.length)
    entry.bytesMax = versionSetBytesMax(valueBytesMax, replicas)
    this.#phase = 'assigning'
    this.#route = route
    this.#untried = routes.alive(route.nodes) & route.writers
    this.#waitingCount = 0
    this.#failure = undefined
    this.#askNext(nowMs, this.#primary === undefined ? -1 : route.nodes.indexOf(this.#primary))
  }

  #askNext(nowMs: number, preferred = -1): void {
    const { routes, replicas } = this.#parts
    const route = this.#route
    const untried = nowMs < this.#deadlineMs ? this.#untried : 0
    const position =
      preferred >= 0 && (untried >>> preferred) & 1 ? preferred : route.firstOf(untried, routes.stalled(route.nodes))
    if (position < 0) {
      this.#wakeAtMs = Number.POSITIVE_INFINITY
      if (this.#waitingCount === 0) this.#retryOrFail(this.#failure ?? quorumNotMet(1, 0, 1, 'none'))
      return
    }
    this.#untried &= ~(1 << position)
    this.#waitingCount++
    this.#askedMs[position] = nowMs
    this.#wakeAtMs =
      nowMs + (1 << position === route.self ? ownHedgeMs : Math.max(hedgeMsMin, 1.5 * this.#writes.latency.hedgeMs))
    this.call(replicas.of(route.nodes[position]!), this.entry, position)
  }

  #onNoDot(error: SunwiseError, position: number): void {
    this.#waitingCount--
    // A replica with a slow disk refuses what it cannot queue. If it is this node's own, the client must back off.
    const isBusy = 1 << position !== this.#route.self && (error.code === 'OVERLOADED' || error.code === 'CLOSED')
    if (error.outcome !== 'none') this.#mayHaveDuplicates()
    else if (!isBusy && !concernsOneReplica(error)) return this.#retryOrFail(error)
    // Report the error that says most: a transient one leads to a retry.
    if (!isTransient(this.#failure) && (error.code !== 'QUORUM_NOT_MET' || this.#failure === undefined))
      this.#failure = error
    this.#askNext(this.#parts.clock.monotonicMs())
  }

  #mayHaveDuplicates(): void {
    if (this.#outcome === 'none') this.#outcome = 'unknown'
  }

  /** Ignores the replicas that have not responded. They may still assign a dot. */
  #endAssigning(): void {
    if (this.#waitingCount > 0) this.#mayHaveDuplicates()
    this.nextRound()
  }

  #retryOrFail(error: SunwiseError): void {
    this.#endAssigning()
    const again = (): void => {
      const nowMs = this.#parts.clock.monotonicMs()
      if (this.#deadlineMs - nowMs < 1) this.#fail(error)
      else this.#assignDot(nowMs)
    }
    if (!isTransient(error) || !this.#postpone(again)) this.#fail(error)
  }

  #onDotAssigned(result: Result, position: number): void {
    const { entry } = this
    const { record, span, latency } = this.#writes
    const { clock } = this.#parts
    this.#waitingCount--
    this.#endAssigning()
    if (1 << position !== this.#route.self) latency.record(clock.monotonicMs() - this.#askedMs[position]!)
    this.#primary = this.#route.nodes[position]!
    this.#hadValue ??= result.has(ResultFlag.hadValue)
    // The stamp is the last part of a first pass.
    const stampWord = (entry.bodyStart + entry.bodyBytes - stampBytes) >>> 2
    const isAlone =
      entry.i32[entry.bodyStart >>> 2]! >>> 16 === blindFlags &&
      record.loadPortable(result.u8, result.i32, result.bodyStart, result.bodyBytes) &&
      record.isBlind &&
      record.stamp.timeUs === twoWordsAt(entry.i32, stampWord) &&
      record.stamp.id === twoWordsAt(entry.i32, stampWord + 2)
    if (!isAlone) return this.#onDecodedDot(result)
    this.#outcome = 'partial'
    this.#incomplete = undefined
    summarizeRecord(
      this.#summary,
      entry.partition,
      record,
      record.isLive(record.expiresAtMs === 0 ? 0 : clock.epochMs()),
    )
    this.#replicate(result.bodyIn(span), this.#primary, result.flags, record.stamp.timeUs)
  }

  #onDecodedDot(result: Result): void {
    const { actors } = this.#parts
    const mutation = this.#mutation
    const { stamp, isBlind, context } = mutation
    const assigned = decodedSet(result.body, actors)
    if (assigned instanceof SunwiseError) return this.finish(withOutcome(assigned, 'unknown'))
    const isApplied = hasApplied(assigned, mutation)
    const isFirstPass = isBlind && context === undefined
    const hasLost = isBlind && compareStamps(assigned.lastBlindStamp, stamp) >= 0
    // The closed time alone does not tell: the replica's clock may have stepped back before it responded.
    if (!isApplied && (stamp.timeUs < 1000 * result.closedMs || !(isFirstPass || hasLost))) {
      return this.#stampAgain(undefined, result.closedMs)
    }
    const set = this.#outcome === 'unknown' ? withDedupId(assigned, mutation) : assigned
    if (isApplied || !isFirstPass) this.#outcome = 'partial'
    const dot = context?.dot && seenIn(context, actors)?.dot
    if (dot !== undefined && !covers(set.vector, dot.actor, dot.counter)) return this.#replaceUnseen(set, dot)
    if (set !== assigned) return this.#replicateSet(set)
    this.#summarize(set)
    this.#incomplete = isFirstPass && !isComplete(set, stamp.id) ? set : undefined
    this.#replicate(result.bodyIn(this.#writes.span), this.#primary, result.flags, isFirstPass ? stamp.timeUs : 0)
  }

  /**
   * Applies the write again with a later stamp, unless its client has gone. The new pass replaces
   * `seen`, or else what the last one would have replaced.
   */
  #stampAgain(seen: Seen | undefined, closedMs: number): void {
    const { entry } = this
    const { clock, actors, pauses } = this.#parts
    const nowMs = pauses.now()
    const problem = this.#whyTooLate(nowMs)
    if (problem !== undefined) return this.#fail(problem)
    if (pauses.holdsBack(this.#beganMs)) {
      if (!this.#postpone(() => this.#stampAgain(seen, closedMs))) this.#fail(tooLate())
      return
    }
    const mutation = this.#mutation
    const { stamp, context } = mutation
    // A replica's closed time moves on while the write is on its way.
    const openMs = closedMs + Limits.stampAgeMsMax / 2
    const afterUs = Math.max(stamp.timeUs, seen?.lastBlindStamp?.timeUs ?? 0)
    const timeUs = Math.max(1000 * Math.floor(Math.max(clock.epochMs(), openMs)), afterUs + 1)
    const vector = seen?.vector.map(({ actor, counter }) => ({
      high: actors.highOf(actor),
      low: actors.lowOf(actor),
      counter,
    }))
    const bytes = encodeMutation({
      ...mutation,
      // The last blind stamp and the closed time come from peers, so they may be any number.
      stamp: { timeUs: Math.min(timeUs, Number.MAX_SAFE_INTEGER), id: stamp.id },
      context: vector === undefined ? context : { vector, lastBlindStamp: seen?.lastBlindStamp, dot: undefined },
    })
    entry.resizeBody(bytes.length).u8.set(bytes, entry.bodyStart)
    if (decodeMutation(bytes) === undefined)
      return this.#fail(new SunwiseError('INTERNAL', 'No later stamp is left for the key'))
    this.#assignDot(nowMs)
  }

  /**
   * Replaces the client's last write, which its context names by a dot that the first replica has
   * not seen (version-set.ts: returnedToWriter).
   */
  #replaceUnseen(set: VersionSet, dot: Seen['dot']): void {
    // Leave half of the time for the acks.
    this.#read((this.#parts.clock.monotonicMs() + this.#deadlineMs) / 2, (found) => {
      const isFound = !(found instanceof SunwiseError)
      // Without it a value only gets a sibling, but a delete would not delete.
      if (!isFound && set.versions.some(({ tombstone }) => tombstone)) return this.#fail(found)
      this.#replicateSet(replace(isFound ? join(set, found) : set, { vector: [], lastBlindStamp: undefined, dot }))
    })
  }

  // The other replicas.

  /** Replicates a set that no replica has yet. */
  #replicateSet(set: VersionSet): void {
    const record = encodeSet(set, this.#parts.actors)
    const span = new Span()
    span.set(record, new Int32Array(record.buffer, record.byteOffset, record.length >>> 2), 0, record.length)
    this.#summarize(set)
    this.#incomplete = undefined
    this.#replicate(span, undefined, 0, 0)
  }

  #summarize(set: VersionSet): void {
    const { actors, clock } = this.#parts
    const { stamp, context, isBlind } = this.#mutation
    const seen = (context && seenIn(context, actors)) ?? emptyVersionSet
    const replaced = { vector: seen.vector, lastBlindStamp: isBlind ? stamp : seen.lastBlindStamp }
    const live = returnedVersions(set, clock.epochMs(), actors, this.#bucket.conflict === 'lww')
    const isOwn = (version: VersionSet['versions'][number]): boolean => version.stamp?.id === stamp.id
    const written = set.versions.find(isOwn)
    summarizeSet(
      this.#summary,
      this.entry.partition,
      returnedToWriter(set, written, replaced),
      actors,
      live,
      live.find(isOwn) ?? written,
    )
  }

  #replicate(record: Span, holder: string | undefined, holderFlags: number, stampUs: number): void {
    this.#phase = 'replicating'
    this.#writes.replications.replicate(this.entry, record, holder, holderFlags, stampUs, this, this.tokenFor(0))
  }

  #onReplicated(result: Result | SunwiseError): void {
    if (!(result instanceof Result)) return this.#fail(result)
    // Every conflict counts. After a move, the replicas that agree may have responded while still empty.
    if (result.has(ResultFlag.conflict)) {
      const seen = decodedSet(result.body, this.#parts.actors)
      // Replicas that know more have seen writes that the first replica has missed.
      if (!result.has(ResultFlag.same)) this.#hadValue = result.has(ResultFlag.hadValue)
      return seen instanceof SunwiseError ? this.#fail(seen) : this.#stampAgain(seen, result.closedMs)
    }
    if (this.#incomplete !== undefined) return this.#stampAgain(this.#incomplete, 0)
    const isDelete = this.entry.u8[this.entry.bodyStart + MutationAt.kind] === MutationKinds.delete.code
    this.#summary.flags = isDelete && this.#hadValue === true ? ResultFlag.hadValue : 0
    this.finish(this.#summary.setReceipt(result.receiptIn(this.#writes.span)))
  }
}

/** Whether a blind write has replaced all that came before it, or is known to have done so. */
function isComplete(set: VersionSet, id: number): boolean {
  return hasDedupId(set, id) || (set.versions.length > 0 && set.versions.every(({ stamp }) => stamp?.id === id))
}

/** Returns the set that recognizes duplicates of a write. A blind write needs no dedup id. */
function withDedupId(set: VersionSet, { isBlind, stamp }: Stamped): VersionSet {
  return isBlind ? set : addDedupId(set, stamp)
}

export class Writes implements Service {
  readonly reads: Pick<Reads, 'read'>
  readonly replications: Pick<Replications, 'replicate'>
  /** How long other nodes take to assign a dot. */
  readonly latency = new LatencyEstimate()
  readonly record = new RecordCursor()
  readonly span = new Span()
  readonly #writes: OperationPool<Write>

  constructor(parts: CoordinatorParts, reads: Writes['reads'], replications: Writes['replications']) {
    this.reads = reads
    this.replications = replications
    this.#writes = new OperationPool(() => new Write(this, parts), parts.budget)
  }

  /** Runs a `write` entry with a stamp, in a bucket that exists. The result is its summary. */
  submit(entry: KeyEntry, handler: Handler, token: number): void {
    this.#writes.submit(entry, handler, token)
  }

  tick(nowMs: number): void {
    this.#writes.tick(nowMs)
  }
}
