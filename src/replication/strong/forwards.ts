/**
 * Takes the requests that this node received for strong buckets to their leaders (leader.ts).
 *
 * A request goes to the leader of the highest known term. If that one is silent or fails, the
 * request goes to another replica, to this node last, and says who was silent. That replica then
 * takes a new term, or names a later leader. So two nodes that cannot reach each other agree on a
 * third, and do not displace each other.
 *
 * A leader that is only slow is never displaced: under overload, new terms would add work until
 * nothing completes. It gives up by itself if its disk or its majority fails. A leader that has
 * announced a stalled disk is displaced at once, if the healthy replicas are a majority.
 *
 * Every write has a writer and a sequence: its client's, or else this node's. So it counts once,
 * however many leaders get it (versions/strong/responses.ts).
 */
import { SunwiseError } from '../../base/errors.ts'
import type { Reachability } from '../../cluster/membership/reachability.ts'
import { Limits } from '../../config.ts'
import type { Clock, Random } from '../../env.ts'
import { MutationKinds } from '../../versions/mutation.ts'
import { timeMsMax } from '../../versions/strong/key-metadata.ts'
import {
  decodeRequest,
  decodeResponse,
  encodeRequest,
  isWrite,
  type StepRequest,
  type StepResponse,
  type Writer,
} from '../../versions/strong/step-codec.ts'
import {
  concernsOneReplica,
  isBypassed,
  isTransient,
  lacksCapacity,
  retryDelayMs,
  suspectWaitMs,
  tooLate,
  unreachable,
  waitsForSuspects,
  withOutcome,
} from '../quorum.ts'
import { clientCall, type LeaderResponse } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Callback, ClientSignal, Receipt, ResolvedBucket, WriteRequestOptions } from '../requests.ts'
import { StallWatch } from '../stall-watch.ts'
import { Backoff } from './backoff.ts'
import { candidatesOf, leaderOf } from './candidates.ts'
import type { Leader, Majorities } from './leader.ts'
import type { Promises } from './promises.ts'

export type ForwardsOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly random: Random
  readonly routing: () => Routing
  readonly reachability: Pick<Reachability, 'requested' | 'isOverdue'>
  readonly promises: Pick<Promises, 'of'>
  readonly replicas: Pick<Replicas, 'remote'>
  readonly leader: Pick<Leader, 'lead'>
  readonly majorities: Pick<Majorities, 'budget' | 'refusal'>
}

export type ForwardResult = {
  readonly response: StepResponse
  readonly receipt: Receipt
  /** An earlier attempt may have applied. */
  readonly mayHaveApplied: boolean
}

export type ForwardRequest = StepRequest & {
  /** The request needs no more space, although the kind of its mutation may: a Redis DEL, say. */
  readonly neverGrows?: boolean
}

type Forward = {
  readonly bucket: ResolvedBucket
  readonly partition: number
  request: Uint8Array
  readonly isWrite: boolean
  /** It has an operation that may need more space. */
  readonly mayGrow: boolean
  /** This node's number for the request. 0 if it has another or none. */
  readonly sequence: number
  readonly beganMs: number
  readonly deadlineMs: number
  readonly signal: ClientSignal | undefined
  /** When its client asked, if it got a later time than that and was not sent since. */
  askedMs: number | undefined
  /** The replicas that did not lead it. */
  silent: string[]
  /** A replica that has failed it twice. Its new terms no longer protect it (backoff.ts). */
  failing: string | undefined
  /** The attempt that it waits for. */
  attempt: { readonly node: string; readonly term: number } | undefined
  /** When to make the next attempt, if there is no reason before. */
  retryAtMs: number
  /** Transient errors since it last turned to another replica. */
  transients: number
  /** A leader took it for expired while this node still waited. So their clocks differ. */
  seemedLate: boolean
  /** Attempts that may have applied, or still may. */
  unknown: number
  failure: SunwiseError | undefined
  readonly done: Callback<ForwardResult>
}

/** A request or its response may be lost, so it is sent again after this long, and then less often. */
const resendMs = 2000
/** A replica that is still not ready after this many attempts counts as silent. */
const transientsMax = 8

export class Forwards {
  readonly #options: ForwardsOptions
  readonly #forwards = new Set<Forward>()
  readonly #backoff = new Backoff()
  readonly #stalls: StallWatch
  readonly #writerId: number
  #lastSequence = 0
  /** This node's sequences that wait for a response, by partition, lowest first. */
  readonly #open = new Map<number, Set<number>>()

  constructor(options: ForwardsOptions) {
    this.#options = options
    this.#stalls = new StallWatch(options.clock)
    this.#writerId = (options.random.u32() >>> 11) * 0x1_0000_0000 + options.random.u32()
  }

  /** Has the leader of a partition run a request. Copies its bytes, and calls `done` once. */
  send(
    bucket: ResolvedBucket,
    partition: number,
    { writer, slotLock, operations, neverGrows }: ForwardRequest,
    deadlineMs: number,
    { signal, beganMs: askedMs }: Pick<WriteRequestOptions, 'signal' | 'beganMs'>,
    done: Callback<ForwardResult>,
  ): void {
    const { clock, majorities } = this.#options
    const hasWrites = operations.some(isWrite)
    const own = hasWrites && writer === undefined ? this.#nextWriter(partition) : undefined
    const request = encodeRequest({ writer: writer ?? own, slotLock, operations })
    const forward: Forward = {
      bucket,
      partition,
      request,
      isWrite: hasWrites,
      mayGrow: !neverGrows && operations.some(({ mutation }) => MutationKinds[mutation.kind].mayGrow),
      sequence: own?.sequence ?? 0,
      beganMs: clock.monotonicMs(),
      deadlineMs,
      signal,
      askedMs,
      silent: [],
      failing: undefined,
      attempt: undefined,
      retryAtMs: 0,
      transients: 0,
      seemedLate: false,
      unknown: 0,
      failure: undefined,
      done,
    }
    const full = majorities.refusal(request.length)
    majorities.budget.enter(request.length)
    this.#forwards.add(forward)
    if (full === undefined) this.#attempt(forward)
    else this.#fail(forward, full)
  }

  /** Handles deadlines, retries and silent leaders. */
  tick(): void {
    const { reachability } = this.#options
    const nowMs = this.#stalls.now()
    for (const forward of [...this.#forwards]) {
      const { attempt, deadlineMs, retryAtMs } = forward
      if (!this.#forwards.has(forward)) continue
      // The leader must go on responding to pings, even if it has responded to other calls since.
      if (attempt !== undefined) reachability.requested(attempt.node)
      if (deadlineMs <= nowMs) this.#fail(forward, timedOut(forward))
      else if (
        attempt !== undefined &&
        this.#avoids(forward, attempt.node) &&
        !this.#isProtected(forward, attempt.node)
      ) {
        this.#tryAnother(forward, attempt.node)
      } else if (retryAtMs <= nowMs || this.#isOvertaken(forward)) this.#attempt(forward)
    }
  }

  /** Whether another node has become the leader since the latest attempt. */
  #isOvertaken({ attempt, partition }: Forward): boolean {
    const { promises, routing } = this.#options
    const term = promises.of(partition)
    return attempt !== undefined && term > attempt.term && leaderOf(routing(), partition, term) !== attempt.node
  }

  #seemsSilent(node: string): boolean {
    return !this.#options.routing().isAlive(node) || this.#options.reachability.isOverdue(node)
  }

  #avoids({ partition }: Forward, node: string): boolean {
    const routing = this.#options.routing()
    return this.#seemsSilent(node) || isBypassed(node, routing.writersOf(partition), 'quorum', routing)
  }

  /** Whether a node is the leader, and so new that it must not be displaced yet. */
  #isProtected({ partition, failing }: Forward, node: string): boolean {
    if (node === failing) return false
    const { promises, routing, clock } = this.#options
    const term = promises.of(partition)
    return this.#backoff.protects(partition, term, clock.monotonicMs()) && leaderOf(routing(), partition, term) === node
  }

  #nextWriter(partition: number): Writer {
    const sequence = ++this.#lastSequence
    const open = this.#open.get(partition) ?? new Set()
    this.#open.set(partition, open.add(sequence))
    const openFrom = open.values().next().value!
    const timeMs = Math.floor(this.#options.clock.epochMs())
    return { id: this.#writerId, recordKey: undefined, sequence, openFrom, timeMs, isRepeat: false }
  }

  #attempt(forward: Forward): void {
    const { self, clock, promises, leader, replicas } = this.#options
    const { bucket, partition, request, deadlineMs } = forward
    const routing = this.#options.routing()
    if (forward.signal?.aborted === true) {
      return this.#fail(forward, new SunwiseError('ABORTED', 'The client stopped waiting for the request'))
    }
    // Its client may have repeated it elsewhere during a stall, so long ago that the key has forgotten.
    if (forward.askedMs !== undefined && this.#stalls.isCatchingUp(forward.askedMs))
      return this.#wait(forward, tooLate())
    const groups = routing.writersOf(partition)
    const minority = unreachable(groups, 'quorum', routing)
    if (minority !== undefined) {
      const mayWait = clock.monotonicMs() < forward.beganMs + suspectWaitMs || forward.unknown > 0
      return mayWait && waitsForSuspects(groups, 'quorum', [], routing)
        ? this.#wait(forward, minority)
        : this.#fail(forward, minority)
    }
    const term = promises.of(partition)
    const choice = this.#choose(forward, term)
    if (choice === undefined) return this.#wait(forward, forward.failure)
    const { node, silent } = choice
    const attempt = { node, term }
    forward.attempt = attempt
    forward.askedMs = undefined
    forward.retryAtMs = 2 * clock.monotonicMs() - forward.beganMs + resendMs
    forward.unknown++
    const call = clientCall(clock, deadlineMs)
    const lead = {
      partition,
      bucketId: bucket.id,
      request,
      term,
      silent,
      untilMs: forward.seemedLate ? timeMsMax : Math.floor(clock.epochMs()) + call.timeoutMs,
    }
    const responded: Callback<LeaderResponse> = (error, leaderResponse) =>
      this.#receive(forward, attempt, error, leaderResponse)
    if (node === self) leader.lead(bucket, lead, call.timeoutMs, responded)
    else replicas.remote(node).lead(lead, call, responded)
  }

  /** Returns the replica to ask, and those that it may displace. */
  #choose(forward: Forward, term: number): { readonly node: string; readonly silent: readonly string[] } | undefined {
    const { self } = this.#options
    const { partition } = forward
    const routing = this.#options.routing()
    const leader = leaderOf(routing, partition, term)
    if (leader === undefined) return undefined
    if (this.#isProtected(forward, leader)) return routing.isAlive(leader) ? { node: leader, silent: [] } : undefined
    const isSilent = (node: string): boolean => forward.silent.includes(node) || this.#avoids(forward, node)
    if (!isSilent(leader)) return { node: leader, silent: forward.silent }
    const candidates = candidatesOf(routing, partition)
    const others = candidates.filter((node) => !isSilent(node))
    // All nodes learn of a stalled disk, so they can choose the same successor.
    const node = others.find((other) => other !== self || routing.isStalled(leader)) ?? others[0]
    // A node that hears no majority could not lead, but its term would depose a leader that can.
    const hearsMajority = 2 * candidates.filter((other) => !this.#seemsSilent(other)).length > candidates.length
    if (node !== undefined && (node !== self || leader === self || hearsMajority))
      return { node, silent: candidates.filter(isSilent) }
    // All have had their turn, so the next attempt starts over.
    forward.silent = []
    return undefined
  }

  #receive(
    forward: Forward,
    attempt: NonNullable<Forward['attempt']>,
    error?: SunwiseError,
    leaderResponse?: LeaderResponse,
  ): void {
    if (!this.#forwards.has(forward)) return
    if (error?.outcome !== 'unknown' && error?.outcome !== 'partial') forward.unknown--
    if (leaderResponse !== undefined) return this.#respond(forward, leaderResponse)
    if (forward.attempt !== attempt) return
    const failure = error!
    const { partition } = forward
    forward.failure = failure
    if (failure.code === 'TIMEOUT' && failure.outcome === 'none' && !forward.seemedLate) {
      forward.seemedLate = true
      if (this.#options.clock.monotonicMs() < forward.deadlineMs) return this.#attempt(forward)
    }
    if (failure.code === 'NOT_LEADER' && this.#options.promises.of(partition) > attempt.term) this.#attempt(forward)
    else if (failure.code === 'NOT_LEADER' || (isTransient(failure) && ++forward.transients < transientsMax))
      this.#wait(forward, failure)
    else if (concernsOneReplica(failure) && !isFullEverywhere(forward, failure, this.#options.routing())) {
      if (forward.silent.includes(attempt.node)) forward.failing = attempt.node
      this.#tryAnother(forward, attempt.node)
    } else this.#fail(forward, failure)
  }

  #respond(forward: Forward, { response: bytes, receipt }: LeaderResponse): void {
    const response = decodeResponse(bytes)
    if (response === undefined) {
      forward.unknown++
      return this.#fail(forward, new SunwiseError('INTERNAL', 'Cannot read the response of the leader'))
    }
    const mayHaveApplied = forward.isWrite && forward.unknown > 0
    if ('code' in response && response.closedMs > 0 && !mayHaveApplied) {
      // This node's clock is behind, or the key has many writers. No leader has the request, so it may
      // take a later time.
      const { writer, slotLock, operations } = decodeRequest(forward.request)!
      if (writer !== undefined && (!writer.isRepeat || writer.recordKey) && writer.timeMs <= response.closedMs) {
        forward.request = encodeRequest({ writer: { ...writer, timeMs: response.closedMs + 1 }, slotLock, operations })
        forward.askedMs = forward.beganMs
        return this.#attempt(forward)
      }
    }
    this.#end(forward)
    forward.done(undefined, { response, receipt, mayHaveApplied })
  }

  #tryAnother(forward: Forward, silent: string): void {
    forward.transients = 0
    forward.silent = [...forward.silent.filter((node) => node !== silent), silent].slice(-Limits.replicasMax)
    if (this.#isProtected(forward, silent)) this.#wait(forward, forward.failure)
    else this.#attempt(forward)
  }

  #wait(forward: Forward, failure: SunwiseError | undefined): void {
    forward.attempt = undefined
    forward.failure = failure
    forward.retryAtMs = this.#options.clock.monotonicMs() + retryDelayMs
  }

  #fail(forward: Forward, error: SunwiseError): void {
    this.#end(forward)
    forward.done(withOutcome(error, forward.isWrite && forward.unknown > 0 ? 'unknown' : 'none'), undefined)
  }

  #end(forward: Forward): void {
    const { partition, sequence, request } = forward
    this.#forwards.delete(forward)
    this.#options.majorities.budget.leave(request.length)
    this.#open.get(partition)?.delete(sequence)
  }
}

/** Whether further leaders would find no majority with capacity either. */
function isFullEverywhere(
  { silent, bucket, partition, mayGrow }: Forward,
  { code, extra }: SunwiseError,
  routing: Routing,
): boolean {
  // After the factor was lowered, a partition keeps its replicas until it has moved.
  const replicas = Math.max(bucket.replicationFactor, routing.readersOf(partition).length)
  // Full replicas keep refusing what a failed write has left with their leader. As leaders they
  // complete or defeat it, so reads and deletes turn to them.
  if (extra?.['refusals'] !== undefined) return mayGrow || silent.length + 1 >= replicas
  return lacksCapacity(code) && silent.length + 1 >= Math.min(2, replicas)
}

function timedOut({ attempt, failure, partition }: Forward): SunwiseError {
  if (attempt === undefined && failure !== undefined && failure.code !== 'NOT_LEADER') return failure
  return new SunwiseError('TIMEOUT', `No leader of partition ${partition} responded before the deadline`)
}
