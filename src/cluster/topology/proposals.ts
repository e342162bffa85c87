/**
 * The changes that this node wants to make in the topology log. They wait in a queue. The first one
 * is proposed for the epoch after the current one.
 *
 *   ballot     stored before it is used, because after a restart it must not be reused for another
 *              value
 *   no response  the request is repeated. After several times a new ballot starts, which waits twice
 *              as long. Otherwise voters with slow disks would never respond in time
 *   rejected   another proposer used a higher ballot. A new ballot starts after a random pause,
 *              which gets longer each time. So two proposers cannot livelock
 *   decided    if the new epoch names the change, the change is made. If it does not, the change is
 *              applied to that epoch and proposed again. After too many epochs this cannot be
 *              known, and the result says so
 *   too late   the change is abandoned at its deadline. If a voter was asked to accept it, it may
 *              still be made. The result says that, too
 *   aborted    the same happens earlier if the caller finds that the change cannot succeed here
 */

import { assert } from '../../base/assert.ts'
import { type BackoffBounds, backoffDelay } from '../../base/backoff.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { Random } from '../../env.ts'
import { Proposer } from './paxos.ts'
import { isRefusal, signed, type Topology, type TopologyRefusal } from './topology.ts'
import { decodeTopology, encodeTopology } from './topology-codec.ts'
import type { TopologyLogRequest, TopologyLogResponse } from './topology-log-messages.ts'
import { counterCodec, type TopologyLogStore } from './topology-log-store.ts'

/** Maximum number of topology changes that wait on one node. Further ones get 503 OVERLOADED. */
export const topologyChangesPendingMax = 64

export type ProposalParameters = {
  /**
   * A voter that has not responded is queried again after this time, with 50% jitter. After
   * `resendsMax` repetitions the second ballot starts.
   */
  readonly resendMs: number
  readonly resendsMax: number
  /** Backoff after a ballot is rejected, with 50% jitter. It doubles with each rejection. */
  readonly backoffMs: BackoffBounds
  /** A change that is not decided within this time is abandoned. */
  readonly changeTimeoutMs: number
}

/** Returns the topology one epoch later, or why that is refused. Must be pure: it is called repeatedly. */
export type TopologyChange = (topology: Topology) => Topology | TopologyRefusal

export type ChangeOutcome =
  /**
   * The change is in the topology log, in the latest epoch or an earlier one. `topology` is the
   * latest that this node has.
   */
  | { readonly type: 'decided'; readonly topology: Topology }
  | { readonly type: 'refused'; readonly refusal: TopologyRefusal }
  /**
   * TIMEOUT, QUORUM_NOT_MET, OVERLOADED, NOT_READY, or an error of the store. Its outcome says
   * whether the change may have been made.
   */
  | { readonly type: 'failed'; readonly error: SunwiseError }

export type ChangeDone = (outcome: ChangeOutcome) => void

type Failure = { readonly code: 'TIMEOUT' | 'QUORUM_NOT_MET' | 'OVERLOADED' | 'NOT_READY'; readonly message: string }

/** Called at each tick while a change waits. If it returns a failure, the change ends with that. */
export type AbortReason = () => Failure | undefined

const tooLate: Failure = { code: 'TIMEOUT', message: 'The change did not reach a majority of the voters in time' }

export type ProposalsOptions = {
  /**
   * Returns the id that names this node's ballots. The node takes another one if it may have
   * forgotten which ballots it used.
   */
  readonly acceptor: () => string
  readonly random: Random
  readonly store: TopologyLogStore
  readonly parameters: ProposalParameters
  /** The highest counter of any ballot that this node has used. */
  readonly counter: number
  /** Returns the current topology. Undefined: there is none yet, or a newer one is being stored. */
  present(): Topology | undefined
  /** Sends a request about the epoch after `before` to the members that vote on it. */
  request(before: Topology, request: TopologyLogRequest): void
  /** Returns whether the votes of these acceptors decide the epoch after `before`. */
  isQuorum(before: Topology, acceptors: ReadonlySet<string>): boolean
  /** Called when a quorum has accepted this value as the next epoch. */
  decided(value: Uint8Array): void
}

type Pending = {
  /** Id of the change, recorded in the epoch that applies it. */
  readonly change: string
  readonly apply: TopologyChange
  readonly done: ChangeDone
  readonly deadlineMs: number
  readonly abortReason: AbortReason | undefined
}

type Proposal = {
  readonly pending: Pending
  readonly before: Topology
  readonly epoch: number
  readonly value: Uint8Array
  readonly proposer: Proposer<Uint8Array>
  /** The ballot is being stored. Nothing is sent before that. */
  isStoring: boolean
  /** Some voter may have accepted the value. */
  isOut: boolean
  nextMs: number
  resends: number
  /** The repetitions after which a new ballot starts. */
  resendsMax: number
  rejections: number
}

export class Proposals {
  readonly #options: ProposalsOptions
  #nowMs = 0
  #counter: number
  #queue: Pending[] = []
  #proposal: Proposal | undefined

  constructor(options: ProposalsOptions) {
    this.#options = options
    this.#counter = options.counter
  }

  /** Number of waiting changes, including the one that is being proposed. */
  get length(): number {
    return this.#queue.length
  }

  add(apply: TopologyChange, done: ChangeDone, nowMs: number, abortReason?: AbortReason): void {
    this.#nowMs = nowMs
    if (this.#queue.length >= topologyChangesPendingMax)
      return done(failed('OVERLOADED', 'Cannot change the cluster: too many changes are pending; try again'))
    const deadlineMs = nowMs + this.#options.parameters.changeTimeoutMs
    this.#queue.push({ change: newChange(this.#options.random), apply, done, deadlineMs, abortReason })
    this.proposeNext()
  }

  tick(nowMs: number): void {
    this.#nowMs = nowMs
    this.#endLate()
    this.#retry()
    this.proposeNext()
  }

  /** Proposes the first waiting change, unless one is being proposed. */
  proposeNext(): void {
    while (this.#proposal === undefined && this.#queue.length > 0) {
      const before = this.#options.present()
      if (before === undefined) return
      const pending = this.#queue[0]!
      const outcome = pending.apply(before)
      if (isRefusal(outcome)) {
        this.#settle(pending, { type: 'refused', refusal: outcome })
        continue
      }
      assert(outcome.epoch === before.epoch + 1, 'A change must advance the epoch by one')
      this.#propose(pending, before, encodeTopology(signed(outcome, pending.change)))
    }
  }

  /** Takes an acceptor's response, and ignores stale ones. */
  receive(acceptor: string, epoch: number, response: TopologyLogResponse, nowMs: number): void {
    this.#nowMs = nowMs
    const proposal = this.#proposal
    if (proposal?.epoch !== epoch || proposal.isStoring) return
    const { proposer } = proposal
    const accepted = response.type === 'promised' ? response.accepted : undefined
    if (accepted !== undefined && !isSuccessor(proposal.before, accepted.value)) return
    const hadRequest = proposer.request !== undefined
    if (proposer.receive(acceptor, response)) {
      proposal.resends = 0
      if (proposer.decision !== undefined) this.#options.decided(proposer.decision)
      else this.#sendRequest(proposal)
    } else if (hadRequest && proposer.request === undefined) {
      proposal.nextMs = nowMs + this.#jittered(backoffDelay(this.#options.parameters.backoffMs, proposal.rejections))
      proposal.rejections++
    }
  }

  /** Called after another epoch was adopted. Determines the outcome of the proposal. */
  conclude(topology: Topology): void {
    const proposal = this.#proposal
    if (proposal === undefined || proposal.epoch > topology.epoch) return
    this.#drop(proposal)
    const { pending } = proposal
    if (topology.changes.includes(pending.change)) return this.#settle(pending, { type: 'decided', topology })
    // Retry the change only if the proposal is known to have lost.
    const isNamed = proposal.epoch > topology.epoch - topology.changes.length
    if (!isNamed && proposal.isOut)
      this.#settle(pending, failed('TIMEOUT', 'The change may or may not have been made', 'unknown'))
  }

  #propose(pending: Pending, before: Topology, value: Uint8Array): void {
    assert(this.#proposal === undefined, 'A node must propose one change at a time')
    const isQuorum = (acceptors: ReadonlySet<string>): boolean => this.#options.isQuorum(before, acceptors)
    this.#proposal = {
      pending,
      before,
      epoch: before.epoch + 1,
      value,
      proposer: new Proposer(this.#options.acceptor(), isQuorum, value, this.#counter),
      isStoring: false,
      isOut: false,
      nextMs: this.#nowMs,
      resends: 0,
      resendsMax: this.#options.parameters.resendsMax,
      rejections: 0,
    }
    this.#begin(this.#proposal)
  }

  /** Starts a new ballot. */
  #begin(proposal: Proposal): void {
    const { parameters, store } = this.#options
    proposal.proposer.begin()
    proposal.resends = 0
    proposal.isStoring = true
    this.#counter = proposal.proposer.counter
    store.save({ ballot: counterCodec.encode(this.#counter) }, (error) => {
      proposal.isStoring = false
      if (this.#proposal !== proposal) return
      proposal.nextMs = this.#nowMs + this.#jittered(parameters.resendMs)
      if (error === undefined) this.#sendRequest(proposal)
      else proposal.resends = Number.POSITIVE_INFINITY
    })
  }

  #sendRequest(proposal: Proposal): void {
    assert(!proposal.isStoring, 'A ballot must be stored before it is sent')
    const { before, proposer, value } = proposal
    const { request } = proposer
    if (request === undefined) return
    if (request.type === 'accept' && request.value === value) proposal.isOut = true
    this.#options.request(before, request)
  }

  /** Repeats the request, or starts a new ballot. */
  #retry(): void {
    const proposal = this.#proposal
    if (proposal === undefined || proposal.isStoring || this.#nowMs < proposal.nextMs) return
    const { proposer, resends, resendsMax } = proposal
    const { resendMs } = this.#options.parameters
    // The value was decided, but storing it failed. Try again.
    if (proposer.decision !== undefined) return this.#options.decided(proposer.decision)
    if (resends === resendsMax) proposal.resendsMax *= 2
    if (proposer.request === undefined || resends >= resendsMax) return this.#begin(proposal)
    proposal.resends++
    proposal.nextMs = this.#nowMs + this.#jittered(resendMs)
    this.#sendRequest(proposal)
  }

  #endLate(): void {
    for (const pending of this.#queue) {
      const failure = pending.abortReason?.() ?? (this.#nowMs < pending.deadlineMs ? undefined : tooLate)
      if (failure === undefined) continue
      const proposal = this.#proposal?.pending === pending ? this.#proposal : undefined
      if (proposal !== undefined) this.#drop(proposal)
      this.#settle(pending, failed(failure.code, failure.message, proposal?.isOut === true ? 'unknown' : 'none'))
    }
  }

  #drop(proposal: Proposal): void {
    this.#counter = Math.max(this.#counter, proposal.proposer.counter)
    this.#proposal = undefined
  }

  #settle(pending: Pending, outcome: ChangeOutcome): void {
    this.#queue = this.#queue.filter((other) => other !== pending)
    pending.done(outcome)
  }

  /** Returns `ms` with 50% jitter, so that nodes do not act in lockstep. */
  #jittered(ms: number): number {
    return ms * (0.5 + this.#options.random.u32() / 2 ** 32)
  }
}

/** Returns a random id for a change or an acceptor. */
export function newChange(random: Random): string {
  return Array.from({ length: 2 }, () => random.u32().toString(16).padStart(8, '0')).join('')
}

/** Whether a value can be the next epoch. Voters check nothing else. */
export function isSuccessor({ clusterId, epoch }: Topology, value: Uint8Array): boolean {
  const next = decodeTopology(value)
  return next?.clusterId === clusterId && next.epoch === epoch + 1
}

export function failed(code: Failure['code'], message: string, outcome: 'none' | 'unknown' = 'none'): ChangeOutcome {
  return { type: 'failed', error: new SunwiseError(code, message, { outcome }) }
}
