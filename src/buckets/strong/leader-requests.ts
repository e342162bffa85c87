/**
 * Forwards the strong requests that this node coordinates to their leaders (leader.ts), and finds a
 * new leader when one fails.
 *
 * A request goes to the leader of the highest known term. If that leader is silent or fails, the
 * request goes to another replica, and names the replicas that were silent. That replica then takes
 * a new term, or names a later leader. This node asks itself last. So two nodes that cannot reach
 * each other agree on a third, instead of deposing each other in turn.
 *
 * A leader that takes long but still responds to pings is never deposed: under overload, new terms
 * would add work until nothing completes. It fails its requests by itself if its disk hangs or it
 * loses its majority. A leader that has announced a stalled disk is deposed at once, if the healthy
 * replicas are a majority. If the leader has declared itself slow, a request first tries its
 * substitute, which decides by itself whether it takes over (terms.ts).
 *
 * Every write has a writer id and a sequence number: its client's, or else this node's. So it
 * applies once, however many leaders receive it (model/versions/strong/responses.ts).
 */

import { assert } from '../../base/assert.ts'
import { LinkedList } from '../../base/collections/linked-list.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { bitOf, countOf, firstPosition, hasPosition, maskOf, nodesIn } from '../../cluster/masks.ts'
import type { Reachability } from '../../cluster/membership/reachability.ts'
import { holdsBack } from '../../cluster/pause-guard.ts'
import {
  bypassedReplicas,
  decideQuorum,
  quorumLevel,
  ReplicaHealth,
  retryDelayMs,
  slowMinorityOf,
} from '../../cluster/quorum.ts'
import { CallError } from '../../cluster/replica/peer-calls.ts'
import { healthOf } from '../../cluster/replica/replica-map.ts'
import type { ReplicaPlan } from '../../cluster/replica/replica-plan.ts'
import { newLeader } from '../../cluster/replica-waits.ts'
import { concernsOneReplica, isTransient, lacksCapacity, tooLate } from '../../cluster/request-errors.ts'
import { Limits } from '../../config.ts'
import { Operation, type OperationPool } from '../../engine/frames/operation.ts'
import { type Handler, RequestFlag, type RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { idOfHash } from '../../model/versions/stamp.ts'
import {
  decodeResponse,
  isSuccessAt,
  nextPartAt,
  requestFlagsAt,
  StepRequestFlag,
  setWriter,
  setWriterTimeMs,
  writerTimeMsAt,
} from '../../model/versions/strong/request-codec.ts'
import { WriteNumber, WriteNumbers } from '../../model/write-numbers.ts'
import { Backoff } from './backoff.ts'
import { leaderOf, substituteOf } from './term.ts'

export type LeaderRequestsOptions = {
  readonly reachability: Pick<Reachability, 'requested' | 'isOverdue'>
}

type Parts = CoordinatorParts & LeaderRequestsOptions

/** A request or its response may be lost, so it is sent again after this long, and then less often. */
const resendMs = 2000
/** A replica that is still not ready after this many attempts counts as silent. */
const transientsMax = 8
/** An attempt's number is the index of its call, which must be below 1024 (engine/frames/operation.ts). */
const attemptsMask = 1023

/**
 * A key stores the responses to all open writes of a writer, and refuses further ones when they
 * fill its reply cache. So a write waits for its number while this many of its partition are open.
 */
const openNumbersMax = 512

/** The writes of a partition that this node numbers. The list has those that wait. */
class NumberQueue extends LinkedList<LeaderRequest> {
  open = 0
  /** Prevents recursion when a write ends synchronously. */
  #isStarting = false

  startWaiting(nowMs: number): void {
    if (this.#isStarting) return
    this.#isStarting = true
    while (this.size > 0 && this.open < openNumbersMax) this.shift()!.resume(nowMs)
    this.#isStarting = false
  }
}

class LeaderRequest extends Operation {
  previous: LeaderRequest | undefined = undefined
  next: LeaderRequest | undefined = undefined
  readonly #requests: LeaderRequests
  readonly #parts: Parts
  readonly #number = new WriteNumber()
  /** Whether this node is the writer of the request, so that `#number` is open. */
  #isWriter = false
  /** How many parts of the request came without a number. */
  #unnumbered = 0
  #startedMs = 0
  #deadlineMs = 0
  /**
   * When the client sent the write. `#send` waits if the process was paused after that. Infinite
   * once the write has been sent with its current time.
   */
  #askedMs = 0
  /** When to make the next attempt, unless a failure or a new term causes one earlier. */
  #retryAtMs = 0
  /** The replica plan to which the masks refer. */
  #plan!: ReplicaPlan
  readonly #health = new ReplicaHealth()
  /** The replicas that were asked to lead the request, and failed or stayed silent. */
  #silent = 0
  /** A replica at which the request failed twice. It may be deposed without the usual backoff. */
  #failing = 0
  /** Whether the request has been sent to any replica. */
  #isSent = false
  /**
   * The number of the latest attempt. While it has no response, `#position` is its replica and
   * `#term` its term. Otherwise `#position` is -1.
   */
  #attempt = 0
  #position = -1
  #term = 0
  /** Transient errors since the request last turned to another replica. */
  #transients = 0
  /** Attempts that timed out without having applied. */
  #timeouts = 0
  /** Attempts that may have applied, or still may. */
  #unknown = 0
  #failure: SunwiseError | undefined = undefined

  constructor(requests: LeaderRequests, parts: Parts) {
    super()
    this.#requests = requests
    this.#parts = parts
  }

  protected begin(): void {
    const { frame } = this
    const nowMs = this.#parts.pauses.poll()
    const isWrite = frame.has(RequestFlag.changes)
    this.#startedMs = nowMs
    this.#deadlineMs = frame.deadlineMs(nowMs)
    this.#askedMs = isWrite ? frame.beganMs(nowMs) : Number.POSITIVE_INFINITY
    this.#plan = this.#parts.replicaPlans.of(frame.partition, 'strong')
    this.#silent = this.#failing = this.#transients = this.#timeouts = this.#unknown = 0
    this.#failure = undefined
    this.#isWriter = this.#isSent = false
    this.#unnumbered = isWrite ? this.#countUnnumbered() : 0
    if (this.#unnumbered > 0) {
      const queue = this.#numberQueue
      if (queue.size > 0 || queue.open >= openNumbersMax) {
        queue.push(this)
        return this.#wait(undefined, Number.POSITIVE_INFINITY)
      }
      this.#assignNumbers()
    }
    this.#send(nowMs)
  }

  /** For `NumberQueue` only. Sends a write that has waited for its number, unless its time is over. */
  resume(nowMs: number): void {
    this.#assignNumbers()
    this.#retryAtMs = nowMs
    this.onTick(nowMs)
  }

  get #numberQueue(): NumberQueue {
    return this.#requests.numberQueues[this.frame.partition]!
  }

  #countUnnumbered(): number {
    const { u8, bodyStart } = this.frame
    let count = 0
    for (let at = bodyStart; at >= 0; at = this.#partAfter(at))
      if ((requestFlagsAt(u8, at) & StepRequestFlag.writer) === 0) count++
    return count
  }

  /** Returns where the part after the one at `at` begins, or -1. Only a combined write has several. */
  #partAfter(at: number): number {
    const { u8, bodyStart } = this.frame
    if ((requestFlagsAt(u8, bodyStart) & StepRequestFlag.combined) === 0) return -1
    const next = nextPartAt(u8, at)
    return next < this.frame.bodyEnd ? next : -1
  }

  /** Numbers the parts that their clients have not numbered. */
  #assignNumbers(): void {
    const { u8, i32, bodyStart, partition } = this.frame
    this.#numberQueue.open += this.#unnumbered
    this.#isWriter = true
    const { writeId, sequence, openFrom } = this.#requests.numbers.open(this.#number, partition, this.#unnumbered)
    const timeMs = Math.floor(this.#parts.clock.epochMs())
    for (let at = bodyStart, next = sequence; at >= 0; at = this.#partAfter(at)) {
      if (requestFlagsAt(u8, at) & StepRequestFlag.writer) continue
      setWriter(i32, at, writeId, next++, openFrom)
      setWriterTimeMs(i32, at, timeMs)
    }
  }

  /**
   * Updates the replica plan and the health of the replicas. If the replica plan has changed, the
   * masks are translated, because the same position may now name another node.
   */
  #refresh(): ReplicaPlan {
    const { replicaPlans, replicaMap } = this.#parts
    const plan = replicaPlans.of(this.frame.partition, 'strong')
    if (plan !== this.#plan) {
      const { nodes } = this.#plan
      this.#silent = maskOf(plan.nodes, nodesIn(nodes, this.#silent))
      this.#failing = maskOf(plan.nodes, nodesIn(nodes, this.#failing))
      if (this.#position >= 0) this.#position = plan.nodes.indexOf(nodes[this.#position]!)
      this.#plan = plan
    }
    healthOf(replicaMap(), plan.nodes, this.#health)
    return plan
  }

  /** The replicas that cannot be reached, or are overdue (cluster/membership/reachability.ts). */
  get #seemSilent(): number {
    const { nodes } = this.#plan
    let mask = ~this.#health.up
    for (let position = 0; position < nodes.length; position++)
      if (this.#parts.reachability.isOverdue(nodes[position]!)) mask |= bitOf(position)
    return mask
  }

  get #avoided(): number {
    return this.#seemSilent | bypassedReplicas(this.#plan.groups, quorumLevel, this.#health)
  }

  /** Whether a replica is the leader, and so new that it must not be deposed yet (backoff.ts). */
  #isProtected(position: number, nowMs: number): boolean {
    if (hasPosition(this.#failing, position)) return false
    const { partition } = this.frame
    const term = this.#parts.promisedTerms.of(partition)
    return (
      this.#requests.backoff.protects(partition, term, nowMs) &&
      leaderOf(this.#parts.replicaPlans, partition, term) === position
    )
  }

  #send(nowMs: number): void {
    const { frame } = this
    const { replicaPlans, promisedTerms, pauses, replicas } = this.#parts
    if (this.isAborted()) return this.#fail(new SunwiseError('ABORTED', 'The client stopped waiting for the request'))
    // After a pause of this process, the client may have disconnected unnoticed and retried on
    // another node, and the cached reply may have expired. The write could then apply twice. So it
    // waits until the listeners have read their sockets.
    if (holdsBack(pauses.lastPause, this.#askedMs, nowMs)) return this.#wait(tooLate(), nowMs)
    const plan = this.#refresh()
    // If a leader may have applied the request, failing now would leave its outcome unknown. So the
    // request waits for suspect replicas until its deadline.
    const waitedMs = this.#unknown > 0 ? 0 : nowMs - this.#startedMs
    const decision = decideQuorum(plan.groups, quorumLevel, this.#health, waitedMs, this.#deadlineMs - nowMs)
    if (decision !== 'proceed') {
      const minority = replicaPlans.notMet(plan.nodes, plan.groups, quorumLevel, this.#health.up, 'none')
      return decision === 'wait' ? this.#wait(minority, nowMs) : this.#fail(minority)
    }
    const term = promisedTerms.of(frame.partition)
    const position = this.#choose(leaderOf(replicaPlans, frame.partition, term), nowMs)
    if (position < 0) return this.#wait(this.#failure, nowMs)
    assert(hasPosition(plan.candidates, position), 'Only a candidate may be asked to lead')
    frame.term = this.#term = term
    this.#position = position
    this.#attempt = (this.#attempt + 1) & attemptsMask
    this.#askedMs = Number.POSITIVE_INFINITY
    // Wait for `resendMs` plus the age of the request, so that the intervals double.
    this.#retryAtMs = 2 * nowMs - this.#startedMs + resendMs
    this.#unknown++
    this.#isSent = true
    const isLocal = bitOf(position) === plan.self
    // This node's own leader counts the request in the same budget.
    this.count(!isLocal)
    this.call(isLocal ? this.#requests.leader : replicas.of(plan.nodes[position]!), frame, this.#attempt)
  }

  /**
   * Returns the position of the replica to ask, or -1 if the request must wait. Sets `frame.silent`
   * to the replicas which that one may depose.
   */
  #choose(leader: number, nowMs: number): number {
    const { frame } = this
    const { up, slow } = this.#health
    const { candidates, self } = this.#plan
    // The term is from a phase of a move that this node does not know yet, so it names no leader.
    if (leader < 0) return -1
    frame.silent = 0
    if (this.#isProtected(leader, nowMs)) return hasPosition(up, leader) ? leader : -1
    const silent = this.#silent | this.#avoided
    // The leader may know of a later term. It may depose that term's leader only if this request
    // has already failed there.
    frame.silent = this.#silent
    if (!hasPosition(silent, leader)) {
      const substitute = this.#isSent ? -1 : substituteOf(leader, candidates, this.#health)
      return substitute < 0 || hasPosition(silent, substitute) ? leader : substitute
    }
    frame.silent = silent & candidates
    // A slow replica comes last, because its substitute would take over again, even one that has
    // just failed.
    const responsive = candidates & ~silent
    const others = responsive & ~slowMinorityOf(candidates, this.#health) || responsive
    // This node usually asks itself last. But all nodes learn of a slow leader, so in that case
    // they all take the first candidate, and agree on the successor.
    const preferred = (hasPosition(slow, leader) ? others : others & ~self) || others
    const next = firstPosition(preferred & ~slow || preferred)
    // An isolated node must not choose itself. It could not lead without a majority, but its new
    // term would later depose a leader that has one.
    const hearsMajority = 2 * countOf(candidates & ~this.#seemSilent) > countOf(candidates)
    if (next >= 0 && (bitOf(next) !== self || bitOf(leader) === self || hearsMajority)) return next
    // No replica is left to ask. Forget which ones have failed, so that the next attempt starts
    // over.
    this.#silent = 0
    return -1
  }

  protected override tick(nowMs: number, previousMs: number): void {
    const { promisedTerms, replicaPlans, reachability } = this.#parts
    const { partition } = this.frame
    const { nodes } = this.#refresh()
    const position = this.#position
    if (previousMs >= 0) this.#recordWait(previousMs, nowMs)
    // Keep expecting responses from the leader. Otherwise a leader that has responded to other
    // calls since, and then stopped, would not be detected as slow.
    if (position >= 0) reachability.requested(nodes[position]!)
    const term = promisedTerms.of(partition)
    const isOvertaken = position >= 0 && term > this.#term && leaderOf(replicaPlans, partition, term) !== position
    if (this.#deadlineMs <= nowMs) this.#fail(this.#timedOut())
    else if (position >= 0 && hasPosition(this.#avoided, position) && !this.#isProtected(position, nowMs))
      this.#tryAnother(nowMs)
    else if (this.#retryAtMs <= nowMs || isOvertaken) this.#send(nowMs)
  }

  #recordWait(sinceMs: number, nowMs: number): void {
    // A write that waits for its number is explained by the open writes of its partition.
    if (this.#retryAtMs === Number.POSITIVE_INFINITY) return
    const { replicaPlans, replicaWaits } = this.#parts
    const { nodes, candidates } = this.#plan
    const missing = candidates & ~this.#health.up
    let position = this.#position
    // Between two attempts, the request waits for a majority, for a busy leader, or else for a new one.
    if (position < 0 && 2 * countOf(missing) >= countOf(candidates)) position = firstPosition(missing)
    if (position < 0 && this.#failure?.code === 'OVERLOADED')
      position = leaderOf(replicaPlans, this.frame.partition, this.#term)
    replicaWaits.record(this.frame, position < 0 ? newLeader : nodes[position]!, sinceMs, nowMs)
  }

  protected receive(result: ResponseFrame | SunwiseError, attempt: number): void {
    const { frame } = this
    if (result instanceof ResponseFrame || result.outcome === 'none') this.#unknown--
    assert(this.#unknown >= 0, 'Only an attempt that was sent can end')
    if (result instanceof ResponseFrame) return this.#onResponse(result)
    const nowMs = this.#parts.pauses.poll()
    this.#refresh()
    // An error of an earlier attempt must not disturb the current one. Its success counts, above.
    if (attempt !== this.#attempt) return
    // This replica is no longer in the plan, so its error says nothing about the current replicas.
    if (this.#position < 0) return this.#wait(result, nowMs)
    this.#failure = result
    // `lateMs`: the leader has refused the request as expired by its own clock. If the request has
    // time left here, the two clocks differ, so retry without that check. No other timeout may
    // disable it: a retry that then waits at a paused leader could replace a later write.
    const isClockRefusal = result.extra?.['lateMs'] !== undefined
    if (isClockRefusal) frame.flags |= RequestFlag.ignoresClock
    // A request also times out together with a proposal that it waits for, whose deadline may be
    // earlier. The first time, that is no reason to depose the leader.
    const hasResponded = !(result instanceof CallError) || result.reason === 'refused'
    const isFirstTimeout =
      hasResponded && result.code === 'TIMEOUT' && result.outcome === 'none' && this.#timeouts++ === 0
    if ((isClockRefusal || isFirstTimeout) && nowMs < this.#deadlineMs) return this.#send(nowMs)
    // A busy leader is no reason to fail, or to choose another one.
    if (result.code === 'OVERLOADED' && result.outcome === 'none') return this.#wait(result, nowMs)
    // A substitute that declines, for example because it is full, leaves the slow leader in place.
    if (result.code === 'NOT_LEADER' && this.#asksSubstitute) return this.#send(nowMs)
    // If this node has learned a later term, it can ask that term's leader at once. Otherwise the
    // leader is just changing, so wait a moment. A replica that fails for a reason of its own, such
    // as its disk, is passed over, and the next one may depose it.
    if (result.code === 'NOT_LEADER' && this.#parts.promisedTerms.of(frame.partition) > this.#term) this.#send(nowMs)
    else if (result.code === 'NOT_LEADER' || (isTransient(result) && ++this.#transients < transientsMax))
      this.#wait(result, nowMs)
    else if (concernsOneReplica(result) && !this.#isFullEverywhere(result)) {
      if (hasPosition(this.#silent, this.#position)) this.#failing = bitOf(this.#position)
      this.#tryAnother(nowMs)
    } else this.#fail(result)
  }

  /** Whether the latest attempt went past the leader, although it does not name that one as silent. */
  get #asksSubstitute(): boolean {
    const leader = leaderOf(this.#parts.replicaPlans, this.frame.partition, this.#term)
    return leader >= 0 && leader !== this.#position && !hasPosition(this.frame.silent, leader)
  }

  #onResponse(result: ResponseFrame): void {
    const mayHaveApplied = this.frame.has(RequestFlag.changes) && this.#unknown > 0
    // A success need not be decoded.
    const failure = isSuccessAt(result.u8, result.bodyStart) || mayHaveApplied ? undefined : decodeResponse(result.body)
    if (failure !== undefined && 'code' in failure && failure.closedMs > 0 && this.#takeTimeAfter(failure.closedMs)) {
      // The leader has refused the write, because the key may have evicted the cached replies from
      // its time, and so cannot tell whether it has run. That happens if this node's clock is
      // behind, or if the key has many writers. This node knows that no attempt has applied, so it
      // retries with a later time.
      // With a new time, the key no longer refuses the write as old. So check for a pause again.
      this.#askedMs = this.#startedMs
      return this.#send(this.#parts.pauses.poll())
    }
    result.flags = ResponseFlag.response | (mayHaveApplied ? ResponseFlag.mayHaveApplied : 0)
    this.#finish(result)
  }

  /** Gives a later time to the parts that need one and may take it. Returns whether there were any. */
  #takeTimeAfter(closedMs: number): boolean {
    const { u8, i32, bodyStart } = this.frame
    let hasChanged = false
    for (let at = bodyStart; at >= 0; at = this.#partAfter(at)) {
      const flags = requestFlagsAt(u8, at)
      // A client's retry must keep its time, because its first attempt may have applied through
      // another node. A request with an idempotency key (`recordKey`) is exempt: its record
      // remembers the first attempt, and its time is only this node's.
      const mayTakeTime =
        flags & StepRequestFlag.writer && (flags & StepRequestFlag.recordKey || (flags & StepRequestFlag.repeat) === 0)
      if (!mayTakeTime || writerTimeMsAt(i32, at) > closedMs) continue
      setWriterTimeMs(i32, at, closedMs + 1)
      hasChanged = true
    }
    return hasChanged
  }

  /** Whether the replicas lack capacity, so that trying another leader would not help. */
  #isFullEverywhere({ code, extra }: SunwiseError): boolean {
    const { frame } = this
    // After the replication factor was lowered, a partition keeps its replicas until it has moved.
    const replicas = Math.max(this.#parts.bucketOf(frame.bucketId)?.replicationFactor ?? 0, countOf(this.#plan.readers))
    const tried = countOf(this.#silent) + 1
    // Say a write has failed because B and C are full, but its record remains on the leader A. A
    // must replicate that record before it serves the key again, and B and C keep refusing it. If
    // one of them leads, it completes or defeats that write. So reads and deletes try every replica
    // as the leader, while writes that need space fail at once.
    if (extra?.['refusals'] !== undefined) return frame.has(RequestFlag.mayGrow) || tried >= replicas
    // Here the leader itself is full. Another replica may have space, so try a second one. If that
    // is full too, three replicas have no majority with space left.
    return lacksCapacity(code) && tried >= Math.min(2, replicas)
  }

  #tryAnother(nowMs: number): void {
    this.#transients = 0
    this.#silent |= bitOf(this.#position)
    if (this.#isProtected(this.#position, nowMs)) this.#wait(this.#failure, nowMs)
    else this.#send(nowMs)
  }

  #wait(failure: SunwiseError | undefined, nowMs: number): void {
    this.count()
    this.#attempt = (this.#attempt + 1) & attemptsMask
    this.#position = -1
    this.#failure = failure
    this.#retryAtMs = nowMs + retryDelayMs
  }

  #timedOut(): SunwiseError {
    const failure = this.#failure
    // If the request was waiting to retry, the cause of that wait tells the client more than a
    // timeout. NOT_LEADER does not, because it only steers requests between nodes.
    if (this.#position < 0 && failure !== undefined && failure.code !== 'NOT_LEADER') return failure
    return new SunwiseError('TIMEOUT', `No leader of partition ${this.frame.partition} responded before the deadline`)
  }

  #fail(error: SunwiseError): void {
    this.#finish(withOutcome(error, this.frame.has(RequestFlag.changes) && this.#unknown > 0 ? 'unknown' : 'none'))
  }

  #finish(result: ResponseFrame | SunwiseError): void {
    const queue = this.#numberQueue
    if (this.#isWriter) {
      this.#number.close()
      queue.open -= this.#unnumbered
    } else if (this.#unnumbered > 0) queue.remove(this)
    this.finish(result)
    if (queue.size > 0) queue.startWaiting(this.#parts.pauses.poll())
  }
}

export class LeaderRequests implements Service {
  readonly backoff = new Backoff()
  /** This node's own leader. */
  readonly leader: Service
  /**
   * Numbers the writes that their clients have not numbered. Each partition is a lane. All lanes
   * keep the same id, because a write in a strong bucket has no duplicates.
   */
  readonly numbers: WriteNumbers
  readonly numberQueues = Array.from({ length: Limits.partitions }, () => new NumberQueue())
  readonly #requests: OperationPool<LeaderRequest>

  constructor(parts: Parts, leader: Service) {
    this.leader = leader
    this.#requests = parts.poolOf(() => new LeaderRequest(this, parts))
    const newWriteId = (): number => idOfHash({ high: parts.random.u32(), low: parts.random.u32() })
    this.numbers = new WriteNumbers(newWriteId, newWriteId())
  }

  /** Runs an `apply` request on the leader of its partition. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    this.#requests.submit(frame, handler, token)
  }
}
