/**
 * Coordinates a write on the node that received it. No step depends on a particular replica:
 *
 * 1. A replica assigns a dot, and returns the key's version set (write-naming.ts).
 * 2. The other replicas merge that set, until W of them have it (write-acks.ts).
 *
 * **A blind write** has no context, and replaces older ones by its stamp. Clocks can be wrong, and a
 * stamp does not replace versions that were written with a context. So this first pass is complete
 * only if W replicas hold the new version alone, and have seen nothing beyond the set that was sent.
 * Otherwise a second pass writes again, above their last blind stamps and with their vectors as
 * context. Any two quorums share a replica, so acknowledged writes keep their order whatever the
 * clocks say.
 *
 * **A late write** keeps its stamp, so it loses to the writes that followed it. That is why a write
 * takes a new stamp only while its client still waits.
 *
 * **A retry** first reads a quorum. If it finds its id, it only makes sure that W replicas have that
 * set. Otherwise it writes above all that it read, in one pass.
 *
 * The outcome of a failure is exact: `none` only if no replica can have the write, `partial` if at
 * least one has it.
 */

import { type Outcome, SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { Limits, versionSetBytesMax } from '../../config.ts'
import { encodeSet } from '../../storage/portable-record.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import { hasApplied, type Mutation, seenIn } from '../../versions/mutation.ts'
import { decodeMutation, encodeMutation } from '../../versions/mutation-codec.ts'
import { compareStamps, laterStamp, type Stamp } from '../../versions/stamp.ts'
import {
  addDedupId,
  covers,
  emptyVersionSet,
  hasDedupId,
  hasValue,
  join,
  joinVectors,
  replace,
  type Seen,
  type VersionSet,
} from '../../versions/version-set.ts'
import type { Found } from '../found.ts'
import {
  acksNeeded,
  decodedSet,
  isTransient,
  nodesOf,
  suspectWaitMs,
  tooLate,
  unreachable,
  withOutcome,
} from '../quorum.ts'
import type { MergeResponse, ReplicaWriteResponse } from '../replica/replica.ts'
import type { Callback, ClientSignal, Receipt } from '../requests.ts'
import { StallWatch } from '../stall-watch.ts'
import type { Postponed } from './postponed.ts'
import type { QuorumReads } from './quorum-read.ts'
import { WriteAcks, type WriteAcksOptions } from './write-acks.ts'
import type { Acked, WriteTarget } from './write-group.ts'
import { DotAssigner, type DotAssignerOptions } from './write-naming.ts'

export type QuorumWritesOptions = DotAssignerOptions &
  WriteAcksOptions & {
    readonly actors: ActorRegistry
    /** Must fetch all sets, because digests do not include the dedup ids. */
    readonly reads: Pick<QuorumReads, 'read'>
    readonly postponed: Pick<Postponed, 'add'>
    /** Returns why a request of this size is refused, or undefined if it is accepted. */
    readonly refusal: (bytes: number) => SunwiseError | undefined
  }

/** A write that was not applied yet, with everything that its coordinator needs. */
export type QuorumWrite = WriteTarget & {
  /** Encoded (versions/mutation-codec.ts), with a stamp. */
  readonly mutation: Uint8Array
  /** An earlier attempt with the same id may have been applied. */
  readonly isRepeat: boolean
  readonly signal: ClientSignal | undefined
  /** When its batch began. Undefined: the write has just arrived. */
  readonly beganMs?: number | undefined
}

/** The versions of the key after a write, and the consistency that the write achieved. */
export type WriteResult = {
  readonly set: VersionSet
  readonly receipt: Receipt
  /** The id in the write's stamp. */
  readonly id: number
  /** What its context or its stamp covers. */
  readonly replaced?: Seen | undefined
  /** Only for a delete: whether the key had a value. */
  readonly existed?: boolean | undefined
}

/** A write in progress. */
type Write = {
  readonly request: QuorumWrite
  readonly partition: number
  readonly beganMs: number
  /** The mutation of the current pass, and its bytes. */
  mutation: Mutation & { readonly stamp: Stamp }
  bytes: Uint8Array
  /** What a failure must report now. */
  outcome: Outcome
  /** Whether the key had a value, as far as the replicas have told. */
  hadValue: boolean | undefined
  readonly done: Callback<WriteResult>
}

export class QuorumWrites {
  readonly #options: QuorumWritesOptions
  readonly #dotAssigner: DotAssigner
  readonly #acks: WriteAcks
  readonly #stalls: StallWatch

  constructor(options: QuorumWritesOptions) {
    this.#options = options
    this.#dotAssigner = new DotAssigner(options)
    this.#acks = new WriteAcks(options)
    this.#stalls = new StallWatch(options.clock)
  }

  /** Handles deadlines, hedges, retries and hints. */
  tick(): void {
    this.#stalls.now()
    this.#dotAssigner.tick()
    this.#acks.tick()
  }

  /** Coordinates a write. `done` is called once. */
  write(request: QuorumWrite, done: Callback<WriteResult>): void {
    const { key, mutation: bytes, level, sloppy, isRepeat } = request
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    const groups = routing.writersOf(partition)
    const nowMs = this.#stalls.now()
    const { beganMs = nowMs } = request
    // Fallbacks can hold a write, but only a replica can name it.
    const problem =
      whyTooLate(request, nowMs) ??
      this.#options.refusal(key.length + bytes.length) ??
      (sloppy ? unreachable([nodesOf(groups)], 'one', routing) : unreachable(groups, level, routing))
    if (problem !== undefined) return done(problem, undefined)
    const mutation = decodeMutation(bytes) as Write['mutation']
    const write: Write = { request, partition, beganMs, mutation, bytes, outcome: 'none', hadValue: undefined, done }
    if (this.#stalls.isCatchingUp(beganMs)) {
      // It waited in its batch during a stall, so its stamp is newer than its signal.
      if (!this.#postpone(write, () => this.write(request, done))) done(tooLate(), undefined)
      return
    }
    // A single replica recognizes an earlier attempt by itself.
    const mayBeApplied = isRepeat && nodesOf(groups).length > 1
    if (mayBeApplied) this.#findEarlierAttempt(write)
    else this.#assignDot(write)
  }

  #findEarlierAttempt(write: Write): void {
    this.#read(write, write.request.deadlineMs, (error, found) => {
      if (found === undefined) return this.#fail(write, error!)
      const { mutation } = write
      const { set } = found
      write.hadValue = hasValue(set, this.#options.clock.epochMs())
      const isFound = mutation.isBlind ? isComplete(set, mutation.stamp.id) : hasApplied(set, mutation)
      if (!isFound) return mutation.isBlind ? this.#stampAgain(write, set, 0) : this.#assignDot(write)
      write.outcome = 'partial'
      // A value that is there now came after the earlier attempt.
      write.hadValue = false
      this.#finish(write, withDedupId(set, mutation))
    })
  }

  /** Reads a quorum. A write that can do without a quorum reads one replica if none responds soon. */
  #read(write: Write, deadlineMs: number, done: Callback<Found>): void {
    const { level, sloppy } = write.request
    const replicas = this.#options.routing().readersOf(write.partition).length
    const needsQuorum = !sloppy && acksNeeded(level, replicas) >= acksNeeded('quorum', replicas)
    if (needsQuorum) return this.#readAt('quorum', write, deadlineMs, done)
    const nowMs = this.#options.clock.monotonicMs()
    this.#readAt('quorum', write, nowMs + Math.min(suspectWaitMs, (deadlineMs - nowMs) / 2), (error, found) =>
      found === undefined ? this.#readAt('one', write, deadlineMs, done) : done(error, found),
    )
  }

  #readAt(level: 'one' | 'quorum', { request, bytes }: Write, deadlineMs: number, done: Callback<Found>): void {
    const { reads, budget } = this.#options
    let heldBytes: number | undefined
    reads.read(request.bucket, request.key, level, deadlineMs, (error, found) => {
      budget.release(heldBytes ?? 0)
      heldBytes = 0
      done(error, found)
    })
    if (heldBytes !== undefined) return
    // The value is charged only now, so that it does not make its own read exceed the budget.
    heldBytes = bytes.length
    budget.reserve(heldBytes)
  }

  /** Has a replica name the current pass. `preferred` has just responded to an earlier one. */
  #assignDot(write: Write, preferred?: string): void {
    const { request, partition, bytes } = write
    const { bucket, key, durability, deadlineMs } = request
    const nodes = this.#dotAssigner.replicasOf(partition)
    if (preferred !== undefined) nodes.sort((a, b) => Number(b === preferred) - Number(a === preferred))
    // After the factor was lowered, a partition keeps its replicas until it has moved.
    const replicas = Math.max(bucket.replicationFactor, this.#options.routing().writersOf(partition)[0]!.length)
    const setBytesMax = versionSetBytesMax(bucket.valueBytesMax, replicas)
    const call = { partition, bucketId: bucket.id, key, mutation: bytes, versionSetBytesMax: setBytesMax, durability }
    this.#dotAssigner.assignDot(call, nodes, deadlineMs, ({ node, response, mayHaveDuplicates }) => {
      if (mayHaveDuplicates && write.outcome === 'none') write.outcome = 'unknown'
      if (!(response instanceof SunwiseError)) return this.#onDotAssigned(write, node, response)
      // Messages carry whole milliseconds.
      const again = (): void =>
        deadlineMs - this.#options.clock.monotonicMs() < 1 ? this.#fail(write, response) : this.#assignDot(write)
      if (!isTransient(response) || !this.#postpone(write, again)) this.#fail(write, response)
    })
  }

  #onDotAssigned(write: Write, node: string, response: ReplicaWriteResponse): void {
    const { mutation } = write
    const { stamp, isBlind, context } = mutation
    const assigned = decodedSet(response.set, this.#options.actors)
    if (assigned instanceof SunwiseError) return write.done(withOutcome(assigned, 'unknown'), undefined)
    write.hadValue ??= response.hadValue === true
    const isApplied = hasApplied(assigned, mutation)
    const isFirstPass = isBlind && context === undefined
    const hasLost = isBlind && compareStamps(assigned.lastBlindStamp, stamp) >= 0
    // The closed time alone does not tell: the replica's clock may have stepped back before it responded.
    if (!isApplied && (stamp.timeUs < 1000 * response.closedMs || !(isFirstPass || hasLost))) {
      return this.#stampAgain(write, undefined, response.closedMs, node)
    }
    const set = write.outcome === 'unknown' ? withDedupId(assigned, mutation) : assigned
    if (isApplied || !isFirstPass) write.outcome = 'partial'
    if (isFirstPass) return this.#checkFirstPass(write, set, node, response)
    const dot = context?.dot && seenIn(context, this.#options.actors)?.dot
    if (dot !== undefined && !covers(set.vector, dot.actor, dot.counter)) this.#replaceUnseen(write, set, dot)
    else if (set === assigned) this.#finish(write, set, node, response)
    else this.#finish(write, set)
  }

  /** Sends the first pass of a blind write to the other replicas, and starts a second one if needed. */
  #checkFirstPass(write: Write, set: VersionSet, node: string, response: ReplicaWriteResponse): void {
    const { id, timeUs } = write.mutation.stamp
    const conflicts = ({ causalContext, closedMs = 0 }: MergeResponse): boolean =>
      causalContext !== undefined || timeUs < 1000 * closedMs
    this.#acks.collect(write.request, response.set, node, response, conflicts, (error, acked) => {
      if (acked === undefined) return this.#fail(write, error!)
      // Every conflict counts. After a move, the replicas that agree may have responded while still
      // empty.
      if (acked.conflicts.length === 0 && isComplete(set, id)) write.done(undefined, this.#resultOf(write, set, acked))
      else this.#secondPass(write, set, acked, node)
    })
  }

  #secondPass(write: Write, set: VersionSet, { conflicts }: Acked, node: string): void {
    let { vector, lastBlindStamp } = set
    let closedMs = 0
    // Replicas that sent a causal context have seen writes that the first replica has missed.
    const informed = conflicts.filter(({ causalContext }) => causalContext !== undefined)
    if (informed.length > 0) write.hadValue = informed.some(({ hadValue }) => hadValue === true)
    for (const response of conflicts) {
      closedMs = Math.max(closedMs, response.closedMs ?? 0)
      const causalContext =
        response.causalContext === undefined ? set : decodedSet(response.causalContext, this.#options.actors)
      if (causalContext instanceof SunwiseError) return this.#fail(write, causalContext)
      vector = joinVectors(vector, causalContext.vector)
      lastBlindStamp = laterStamp(lastBlindStamp, causalContext.lastBlindStamp)
    }
    this.#stampAgain(write, { vector, lastBlindStamp }, closedMs, node)
  }

  /**
   * Applies the write again with a later stamp, unless its client has gone. The new pass replaces
   * `seen`, or else what the last one would have replaced.
   */
  #stampAgain(write: Write, seen: Seen | undefined, closedMs: number, preferred?: string): void {
    const { clock, actors } = this.#options
    const nowMs = this.#stalls.now()
    const problem = whyTooLate(write.request, nowMs)
    if (problem !== undefined) return this.#fail(write, problem)
    if (this.#stalls.isCatchingUp(write.beganMs)) {
      // The client may have gone during the stall, and its signal may not say so yet.
      if (!this.#postpone(write, () => this.#stampAgain(write, seen, closedMs, preferred))) this.#fail(write, tooLate())
      return
    }
    const { stamp, context } = write.mutation
    // A replica's closed time moves on while the write is on its way.
    const openMs = closedMs + Limits.stampAgeMsMax / 2
    const afterUs = Math.max(stamp.timeUs, seen?.lastBlindStamp?.timeUs ?? 0)
    const timeUs = Math.max(1000 * Math.floor(Math.max(clock.epochMs(), openMs)), afterUs + 1)
    const vector = seen?.vector.map(({ actor, counter }) => ({
      high: actors.highOf(actor),
      low: actors.lowOf(actor),
      counter,
    }))
    write.mutation = {
      ...write.mutation,
      // The last blind stamp and the closed time come from peers, so they may be any number.
      stamp: { timeUs: Math.min(timeUs, Number.MAX_SAFE_INTEGER), id: stamp.id },
      context: vector === undefined ? context : { vector, lastBlindStamp: seen?.lastBlindStamp, dot: undefined },
    }
    write.bytes = encodeMutation(write.mutation)
    this.#assignDot(write, preferred)
  }

  /**
   * Replaces the client's last write, which its context names by a dot that the first replica has
   * not seen (version-set.ts: returnedToWriter).
   */
  #replaceUnseen(write: Write, set: VersionSet, dot: Seen['dot']): void {
    // Leave half of the time for the acks.
    const halfMs = (this.#options.clock.monotonicMs() + write.request.deadlineMs) / 2
    this.#read(write, halfMs, (error, found) => {
      // Without it a value only gets a sibling, but a delete would not delete.
      if (found === undefined && set.versions.some(({ tombstone }) => tombstone)) return this.#fail(write, error!)
      this.#finish(write, replace(join(set, found?.set ?? set), { vector: [], lastBlindStamp: undefined, dot }))
    })
  }

  /** Responds once W replicas have `set`. If it is the `response` of `node`, that node has it. */
  #finish(write: Write, set: VersionSet, node?: string, response?: ReplicaWriteResponse): void {
    const { request, done } = write
    const bytes = response?.set ?? encodeSet(set, this.#options.actors)
    this.#acks.collect(request, bytes, node, response, undefined, (error, acked) => {
      if (acked === undefined) this.#fail(write, error!)
      else done(undefined, this.#resultOf(write, set, acked))
    })
  }

  #resultOf({ mutation, hadValue }: Write, set: VersionSet, { receipt }: Acked): WriteResult {
    const { stamp, kind, context, isBlind } = mutation
    const seen = (context && seenIn(context, this.#options.actors)) ?? emptyVersionSet
    const replaced = { vector: seen.vector, lastBlindStamp: isBlind ? stamp : seen.lastBlindStamp }
    return { set, receipt, id: stamp.id, replaced, existed: kind === 'delete' ? hadValue === true : undefined }
  }

  #postpone({ request, bytes }: Write, begin: () => void): boolean {
    return this.#options.postponed.add(request.key.length + bytes.length, request.deadlineMs, begin)
  }

  #fail({ outcome, done }: Write, error: SunwiseError): void {
    done(withOutcome(error, outcome), undefined)
  }
}

/** Whether a blind write has replaced all that came before it, or is known to have done so. */
function isComplete(set: VersionSet, id: number): boolean {
  return hasDedupId(set, id) || (set.versions.length > 0 && set.versions.every(({ stamp }) => stamp?.id === id))
}

/** Returns the set that recognizes duplicates of a write. A blind write needs no dedup id. */
function withDedupId(set: VersionSet, { isBlind, stamp }: Write['mutation']): VersionSet {
  return isBlind ? set : addDedupId(set, stamp)
}

/** Returns why a write must not take a stamp: its client may have written the key again since. */
function whyTooLate({ deadlineMs, signal }: QuorumWrite, nowMs: number): SunwiseError | undefined {
  if (deadlineMs <= nowMs) return tooLate()
  if (signal?.aborted !== true) return undefined
  return new SunwiseError('ABORTED', 'The client stopped waiting for the write', { outcome: 'none' })
}
