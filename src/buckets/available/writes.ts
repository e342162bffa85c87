/**
 * Coordinates a put or a delete in an available bucket (replicated-write.ts). This node's own
 * replica is asked for the dot first, unless its disk is slow, and then the nearest fast one.
 * model/versions/version-set.ts recognizes duplicates.
 *
 * **A blind write** has no context, and must replace all that was acknowledged before it. Its
 * **first pass** replaces only blind versions with earlier stamps (write-rules.ts). That is not
 * always enough. Say node A's clock is a second ahead, and a client puts x through A and then y
 * through B. Then y has the earlier stamp, and loses. Or x was written with a context, so that no
 * stamp replaces it.
 *
 * So the first pass completes the write only if W replicas hold the new version alone, and have
 * seen nothing beyond the record that was sent. Otherwise a **second pass** writes the value again,
 * with a stamp above theirs and with their vectors as its context, and y replaces x. Any two
 * quorums share a replica, so acknowledged writes keep their order whatever the clocks say.
 *
 * **A late write** keeps its stamp, so it loses to the writes that followed it. That is why a write
 * takes a new stamp only while its client still waits. A replica refuses stamps before its **closed
 * timestamp**, about a minute ago, because it may have purged a tombstone that would defeat them.
 *
 * **A retry** first reads a quorum. If the record has the id of the write, the retry only makes
 * sure that W replicas have that record. Otherwise a blind retry replaces all versions that it has
 * read, in one pass.
 */
import { assert } from '../../base/assert.ts'
import { wordViewOf } from '../../base/bytes.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import type { QuorumTracker } from '../../cluster/coordinator/quorum-tracker.ts'
import {
  type AssignerPolicy,
  ReplicatedWrite,
  type WriteOwner,
  type WriteServices,
} from '../../cluster/coordinator/replicated-write.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { countOf, hasPosition } from '../../cluster/masks.ts'
import { eachLevel, slowMinorityOf } from '../../cluster/quorum.ts'
import { isDegradedReceipt } from '../../cluster/receipts.ts'
import type { ReplicaPlan } from '../../cluster/replica/replica-plan.ts'
import { ResponseTimes } from '../../cluster/response-times.ts'
import { BucketLimits } from '../../config.ts'
import { decodedSet } from '../../engine/frames/key-record.ts'
import type { OperationPool } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, type RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { summarizeRecord, summarizeSet } from '../../engine/frames/write-summary.ts'
import { ByteRange } from '../../engine/storage/byte-range.ts'
import { encodeSet } from '../../engine/storage/portable-record.ts'
import { RecordCursor } from '../../engine/storage/record-cursor.ts'
import { contextOf, hasApplied, type Mutation, MutationKinds, seenIn } from '../../model/versions/mutation.ts'
import { decodeMutation, encodeMutation, isFirstPassWith, mutationCodeAt } from '../../model/versions/mutation-codec.ts'
import { compareStamps, type Stamp } from '../../model/versions/stamp.ts'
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
} from '../../model/versions/version-set.ts'

type Stamped = Mutation & { readonly stamp: Stamp }

/** No replica has reported a closed timestamp. */
const noClosedMs = 0

class NearestFirst implements AssignerPolicy {
  /**
   * A hedge may create a duplicate version, which stays on disk until the key's next write. So
   * writes wait longer than reads before they hedge.
   */
  readonly hedgeMsMin = 100
  /** The replica that has assigned a dot. If the write needs another, it is asked first. */
  primary: string | undefined = undefined

  readonly #parts: CoordinatorParts

  constructor(parts: CoordinatorParts) {
    this.#parts = parts
  }

  candidatesOf(plan: ReplicaPlan): number {
    return plan.writers
  }

  choose(mask: number, { plan, health }: QuorumTracker): number {
    const primary = this.primary === undefined ? -1 : plan.nodes.indexOf(this.primary)
    if (primary >= 0 && hasPosition(mask, primary)) return primary
    // If this node's CPU or network is slow, the detour through another replica would be slow too.
    const { slowNodes, self } = this.#parts
    const avoidsSelf = (slowMinorityOf(plan.near, health) & plan.self) !== 0 && slowNodes.stateOf(self) === 'disk'
    return plan.firstOf(mask, health.stalled, avoidsSelf ? health.straggling : health.straggling & ~plan.self)
  }
}

class Write implements WriteOwner {
  readonly write: ReplicatedWrite<Write>
  readonly #assigners: NearestFirst
  readonly #parts: CoordinatorParts
  readonly #writes: Writes
  /** Whether the key had a value before the write. Undefined until a replica has reported it. */
  #hadValue: boolean | undefined = undefined
  /** A degraded read or first pass may have missed a version, which then stays however many store the write. */
  #wasDegraded = false

  /** The key's set after a first pass that has left other versions. A second pass must replace them. */
  #incomplete: VersionSet | undefined = undefined
  readonly #summary = new ResponseFrame()

  constructor(writes: Writes, parts: CoordinatorParts) {
    this.#assigners = new NearestFirst(parts)
    this.write = new ReplicatedWrite<Write>(this, this.#assigners, writes, parts)
    this.#parts = parts
    this.#writes = writes
  }

  clear(): void {
    this.#hadValue = this.#incomplete = this.#assigners.primary = undefined
    this.#wasDegraded = false
    this.#summary.release()
  }

  run(nowMs: number, plan: ReplicaPlan): void {
    // A single replica recognizes an earlier attempt by itself.
    if (this.write.frame.has(RequestFlag.repeat) && countOf(plan.writers) > 1) this.#findEarlierAttempt()
    else this.write.assignDot(nowMs)
  }

  /** The mutation of the current pass. Its operand is a view of the request. */
  get #mutation(): Stamped {
    const mutation = decodeMutation(this.write.frame.body)
    assert(mutation?.stamp !== undefined, 'A replicated write must have a stamp')
    return mutation as Stamped
  }

  // Reads before the write.

  #findEarlierAttempt(): void {
    this.#readSet(this.write.deadlineMs, (set) => {
      if (set instanceof SunwiseError) return this.write.fail(set)
      const { clock } = this.#parts
      const mutation = this.#mutation
      this.#hadValue = hasValue(set, clock.epochMs())
      const isFound = mutation.isBlind ? isComplete(set, mutation.stamp.id) : hasApplied(set, mutation)
      // A blind retry skips the first pass, because the read has already shown what it must
      // replace.
      if (!isFound && mutation.isBlind) return this.#stampAgain(set, noClosedMs)
      if (!isFound) return this.write.assignDot(clock.monotonicMs())
      this.write.markApplied()
      // The earlier attempt was applied, so any value that the key has now was written after it. A
      // repeated delete must not report that it has deleted that value.
      this.#hadValue = false
      this.#replicateSet(withDedupId(set, mutation))
    })
  }

  #readSet(deadlineMs: number, done: (set: VersionSet | SunwiseError) => void): void {
    const decode = (found: ResponseFrame | SunwiseError): void => {
      if (!(found instanceof ResponseFrame)) return done(found)
      this.#wasDegraded ||= isDegradedReceipt(found.receiptIn(this.#writes.range))
      done(decodedSet(found.body, this.#parts.actors))
    }
    // A write to every site also reads every site, because the value that its context names may not
    // have reached this site yet.
    if (this.write.frame.level >= eachLevel) this.write.readAt(eachLevel, deadlineMs, decode)
    else this.write.read(deadlineMs, decode)
  }

  // The dot.

  onDotAssigned(result: ResponseFrame, replica: string): void {
    const { frame } = this.write
    const { record, range } = this.#writes
    const { clock } = this.#parts
    this.#assigners.primary = replica
    this.#hadValue ??= result.has(ResponseFlag.hadValue)
    // Fast path: the write is a first pass, and its version is the only one of the key.
    const isAlone =
      record.loadPortable(result.u8, result.i32, result.bodyStart, result.bodyBytes) &&
      record.isBlind &&
      isFirstPassWith(record.stamp, frame.i32, frame.bodyStart, frame.bodyEnd)
    if (!isAlone) return this.#onDecodedDot(result, replica)
    this.write.markApplied()
    this.#incomplete = undefined
    const isLive = record.isLive(record.expiresAtMs === 0 ? 0 : clock.epochMs())
    summarizeRecord(this.#summary, frame, record, isLive)
    this.write.replicateFirstPass(result.bodyIn(range), replica, result.flags, record.stamp.timeUs)
  }

  #onDecodedDot(result: ResponseFrame, replica: string): void {
    const { actors } = this.#parts
    const mutation = this.#mutation
    const { stamp, isBlind, context } = mutation
    const assigned = decodedSet(result.body, actors)
    if (assigned instanceof SunwiseError) return this.write.complete(withOutcome(assigned, 'unknown'))
    const isApplied = hasApplied(assigned, mutation)
    const isFirstPass = isBlind && context === undefined
    const hasLost = isBlind && compareStamps(assigned.lastBlindStamp, stamp) >= 0
    // The replica has refused the stamp as too old, so retry with a later one. The closed timestamp
    // in the response may not show that, because the replica's clock may have stepped back before
    // it responded. So also retry any other write that was not applied, unless it is a first pass
    // or has lost to a later blind write.
    if (!isApplied && (stamp.timeUs < 1000 * result.closedMs || !(isFirstPass || hasLost))) {
      return this.#stampAgain(undefined, result.closedMs)
    }
    // A replica that did not respond may have applied the write too, under another dot. The dedup
    // id lets the key recognize that duplicate.
    const set = this.write.outcome === 'unknown' ? withDedupId(assigned, mutation) : assigned
    // `partial` tells the client, if the write fails from now on, that it has taken effect on some
    // replica. A first pass that the replica did not store has had no effect yet.
    if (isApplied || !isFirstPass) this.write.markApplied()
    const dot = context?.dot && seenIn(context, actors)?.dot
    if (dot !== undefined && !covers(set.vector, dot.actor, dot.counter)) return this.#replaceUnseen(set, dot)
    // The replica's record lacks the dedup id that was just added, so it needs the set too.
    if (set !== assigned) return this.#replicateSet(set)
    this.#summarize(set)
    this.#incomplete = isFirstPass && !isComplete(set, stamp.id) ? set : undefined
    const record = result.bodyIn(this.#writes.range)
    if (isFirstPass) this.write.replicateFirstPass(record, replica, result.flags, stamp.timeUs)
    else this.write.replicateToOthers(record, replica, result.flags)
  }

  /**
   * Applies the write again with a later stamp, unless its client has stopped waiting. The new pass
   * replaces the versions in `seen`. Without `seen`, it keeps the context of the previous pass.
   */
  #stampAgain(seen: Seen | undefined, closedMs: number): void {
    const { frame } = this.write
    const { clock, actors, pauses } = this.#parts
    const nowMs = pauses.poll()
    if (!this.write.mayTakeStamp(nowMs, () => this.#stampAgain(seen, closedMs))) return
    const mutation = this.#mutation
    const { stamp, context } = mutation
    // The replica's closed timestamp advances while the write is on its way. Without a margin, the
    // replica could refuse the new stamp too.
    const openMs = closedMs + BucketLimits.stampAgeMsMax / 2
    const afterUs = Math.max(stamp.timeUs, seen?.lastBlindStamp?.timeUs ?? 0)
    const timeUs = Math.max(1000 * Math.floor(Math.max(clock.epochMs(), openMs)), afterUs + 1)
    const bytes = encodeMutation({
      ...mutation,
      // The last blind stamp and the closed timestamp come from peers, so they may be any number.
      stamp: { timeUs: Math.min(timeUs, Number.MAX_SAFE_INTEGER), id: stamp.id },
      context: seen === undefined ? context : contextOf(seen, actors),
    })
    frame.resizeBody(bytes.length).u8.set(bytes, frame.bodyStart)
    if (decodeMutation(bytes) === undefined)
      return this.write.fail(new SunwiseError('INTERNAL', 'No later stamp is left for the key'))
    this.write.assignDot(nowMs)
  }

  /**
   * Replaces the client's previous write, which its context names by a dot (version-set.ts:
   * returnedToWriter). The replica that applied this write has not seen that dot, so the
   * coordinator reads the version from other replicas.
   */
  #replaceUnseen(set: VersionSet, dot: Seen['dot']): void {
    // Leave half of the time for the acks.
    this.#readSet((this.#parts.clock.monotonicMs() + this.write.deadlineMs) / 2, (found) => {
      const isFound = !(found instanceof SunwiseError)
      // If the read fails, a put may continue, because the old value only stays as a sibling. A
      // delete must fail, because it would be acknowledged while the old value remains.
      if (!isFound && set.versions.some(({ tombstone }) => tombstone)) return this.write.fail(found)
      this.#replicateSet(replace(isFound ? join(set, found) : set, { vector: [], lastBlindStamp: undefined, dot }))
    })
  }

  // The other replicas.

  /** Replicates a set that no replica has yet. */
  #replicateSet(set: VersionSet): void {
    const record = encodeSet(set, this.#parts.actors)
    const range = new ByteRange()
    range.set(record, wordViewOf(record), 0, record.length)
    this.#summarize(set)
    this.#incomplete = undefined
    this.write.replicateToAll(range)
  }

  #summarize(set: VersionSet): void {
    const { actors, clock } = this.#parts
    const { stamp, context, isBlind } = this.#mutation
    const seen = (context && seenIn(context, actors)) ?? emptyVersionSet
    const replaced = { vector: seen.vector, lastBlindStamp: isBlind ? stamp : seen.lastBlindStamp }
    const live = returnedVersions(set, clock.epochMs(), actors, this.write.bucket.conflict === 'lww')
    const isOwn = (version: VersionSet['versions'][number]): boolean => version.stamp?.id === stamp.id
    const written = set.versions.find(isOwn)
    const returned = returnedToWriter(set, written, replaced)
    summarizeSet(this.#summary, this.write.frame, returned, actors, live, live.find(isOwn) ?? written)
  }

  onReplicated(result: ResponseFrame): void {
    const receipt = result.receiptIn(this.#writes.range)
    this.#wasDegraded ||= isDegradedReceipt(receipt)
    // One conflict forces a second pass, even if enough other replicas reported none. After a move,
    // those may have responded while they were still empty.
    if (result.has(ResponseFlag.conflict)) {
      const seen = decodedSet(result.body, this.#parts.actors)
      // With `same`, the only conflict is that the stamp is too old for a replica. Otherwise these
      // replicas have seen writes that the first replica has missed, so they know better whether
      // the key had a value.
      if (!result.has(ResponseFlag.same)) this.#hadValue = result.has(ResponseFlag.hadValue)
      return seen instanceof SunwiseError ? this.write.fail(seen) : this.#stampAgain(seen, result.closedMs)
    }
    if (this.#incomplete !== undefined) return this.#stampAgain(this.#incomplete, noClosedMs)
    const { u8, bodyStart } = this.write.frame
    const isDelete = mutationCodeAt(u8, bodyStart) === MutationKinds.delete.code
    this.#summary.flags = isDelete && this.#hadValue === true ? ResponseFlag.hadValue : 0
    if (this.#wasDegraded) this.#summary.flags |= ResponseFlag.degraded
    this.write.complete(this.#summary.setReceipt(receipt))
  }
}

/**
 * Whether the blind write `id` needs no second pass: all versions of the key are its own, or the
 * key has its dedup id.
 */
function isComplete(set: VersionSet, id: number): boolean {
  return hasDedupId(set, id) || (set.versions.length > 0 && set.versions.every(({ stamp }) => stamp?.id === id))
}

/** Adds the write's dedup id to a set. A blind write needs none, because its stamp orders its duplicates. */
function withDedupId(set: VersionSet, { isBlind, stamp }: Stamped): VersionSet {
  return isBlind ? set : addDedupId(set, stamp)
}

export class Writes implements Service, WriteServices {
  readonly reads: WriteServices['reads']
  readonly replications: WriteServices['replications']
  readonly times = new ResponseTimes()
  readonly countsWrites = true
  readonly record = new RecordCursor()
  readonly range = new ByteRange()
  readonly #writes: OperationPool<ReplicatedWrite<Write>>

  constructor(parts: CoordinatorParts, reads: Writes['reads'], replications: Writes['replications']) {
    this.reads = reads
    this.replications = replications
    this.#writes = parts.poolOf(() => new Write(this, parts).write)
  }

  /** Runs a `write` request with a stamp, in a bucket that exists. The response is its summary. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    this.#writes.submit(frame, handler, token)
  }
}
