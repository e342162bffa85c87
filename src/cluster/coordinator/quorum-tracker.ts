/**
 * Tracks which replicas count for a call, and whether their votes (votes.ts) are enough. It applies
 * the rules of ../quorum.ts to the current topology and health of the nodes, and sends nothing.
 *
 * Say a call at `prefer-quorum` needs two of A, B and C. Once B and C are gone, it **degrades**: it
 * no longer counts them, so the ack of A is enough. That can happen before the first replica is
 * asked, or at any time after it, and is undone if B or C returns.
 *
 * A parameter `counted` is the mask of the acks that count towards the level, by default all.
 */
import type { SunwiseError } from '../../base/errors.ts'
import type { RequestFrame, Service } from '../../engine/frames/request-frame.ts'
import type { CoordinatorParts } from '../coordinator-parts.ts'
import { bitOf, firstPosition, maskOf, nodesIn, positionsMax } from '../masks.ts'
import {
  countedGroups,
  decideQuorum,
  meetsLevel,
  type QuorumDecision,
  ReplicaHealth,
  retryDelayMs,
  shortGroups,
  suspectWaitMs,
} from '../quorum.ts'
import { healthOf } from '../replica/replica-map.ts'
import { type PlanScope, type ReplicaPlan, scopeOfLevelCode } from '../replica/replica-plan.ts'
import type { Votes } from './votes.ts'

export const noNodes: readonly string[] = []

export class QuorumTracker {
  readonly #parts: CoordinatorParts
  readonly #frame: RequestFrame
  readonly #votes: Votes
  readonly #scope: PlanScope | undefined
  readonly #health = new ReplicaHealth()
  #plan!: ReplicaPlan
  #nodes = noNodes
  #level = 0
  #wanted!: readonly number[]
  #groups!: readonly number[]
  /** Whether `groups` has changed since the last `poll`. */
  #hasRegrouped = false

  /** `frame` and `votes` are those of the call. Without a `scope`, the frame's level decides it. */
  constructor(parts: CoordinatorParts, frame: RequestFrame, votes: Votes, scope: PlanScope | undefined) {
    this.#parts = parts
    this.#frame = frame
    this.#votes = votes
    this.#scope = scope
  }

  // The replicas.

  /** The replica plan that was selected. It differs from `currentPlan` once the topology has changed. */
  get plan(): ReplicaPlan {
    return this.#plan
  }

  get currentPlan(): ReplicaPlan {
    return this.#parts.replicaPlans.of(this.#frame.partition, this.#scope ?? scopeOfLevelCode(this.#frame.level))
  }

  /**
   * Whether the replica plan is too old to be used. A request carries this node's current epoch, so
   * the replica cannot tell that an outdated replica plan has chosen it.
   */
  get isOutdated(): boolean {
    return this.#plan.epoch < this.#parts.replicaPlans.minEpochOf(this.#frame.partition)
  }

  /** All masks refer to these nodes. */
  get nodes(): readonly string[] {
    return this.#nodes
  }

  get level(): number {
    return this.#level
  }

  /** The groups that must meet the level. */
  get wanted(): readonly number[] {
    return this.#wanted
  }

  /** The same as `wanted`, or what is left of it while the call is degraded. */
  get groups(): readonly number[] {
    return this.#groups
  }

  replicaAt(position: number): Service {
    return this.#parts.replicas.of(this.#nodes[position]!)
  }

  /** Sets the groups and the level that the call must meet, and resets the votes. `poll` follows. */
  select(plan: ReplicaPlan, groups: readonly number[], level: number, excluded = noNodes): void {
    this.#plan = plan
    this.#nodes = plan.nodes
    this.#wanted = this.#groups = groups
    this.#level = level
    this.#votes.reset(excluded.length === 0 ? 0 : maskOf(plan.nodes, excluded))
  }

  /** Returns the position of a node. A node that is not a replica gets a new one, in no group. */
  include(node: string): number {
    if (!this.#nodes.includes(node)) this.#nodes = [...this.#nodes, node]
    return this.#nodes.indexOf(node)
  }

  /**
   * Switches to the write groups of the current replica plan. All nodes keep their positions and
   * votes. Returns false if a mask cannot hold the replicas of both replica plans.
   */
  followTopology(): boolean {
    const plan = this.currentPlan
    const nodes = [...new Set([...this.#nodes, ...plan.nodes])]
    if (nodes.length > positionsMax) return false
    this.#plan = plan
    this.#nodes = nodes
    this.#wanted = plan.groups.map((group) => this.fromRoute(group))
    return true
  }

  /** Converts a mask of `plan` to one of `nodes`. They differ after `followTopology`. */
  fromRoute(mask: number): number {
    return maskOf(this.#nodes, nodesIn(this.#plan.nodes, mask))
  }

  // Their health.

  /** As of the last `refresh` or `poll`. */
  get health(): Readonly<ReplicaHealth> {
    return this.#health
  }

  /** The replicas that can be reached, and were not asked yet. */
  get askable(): number {
    return this.#health.up & ~this.#votes.asked
  }

  /** Updates `health`, and with that `groups`. Returns whether the groups have changed. */
  refresh(counted = this.#votes.acks): boolean {
    const { acks, refused, resyncing } = this.#votes
    const before = this.#groups
    const health = healthOf(this.#parts.replicaMap(), this.#nodes, this.#health)
    // A replica that has acknowledged counts, whatever has happened to it since.
    health.up |= acks
    health.gone &= ~acks
    // An ack that does not count is treated as a refusal, so that the decision does not rely on it.
    health.refused = refused | (acks & ~counted)
    health.resyncing = resyncing
    this.#groups = countedGroups(this.#wanted, this.#level, health)
    const hasChanged = this.#groups !== before && this.#groups.join() !== before.join()
    this.#hasRegrouped ||= hasChanged
    return hasChanged
  }

  /** Like `refresh`, but returns whether the groups have changed at any time since the last poll. */
  poll(counted = this.#votes.acks): boolean {
    this.refresh(counted)
    const hasRegrouped = this.#hasRegrouped
    this.#hasRegrouped = false
    return hasRegrouped
  }

  /** Records the failure of a replica as its vote. Returns whether the call must schedule a retry. */
  recordFailure(failure: SunwiseError, position: number, mayRetry: boolean): boolean {
    const isAlive = this.#parts.replicaMap().isAlive(this.#nodes[position]!)
    if (failure.code === 'RESYNCING') this.#votes.markResyncing(position)
    // A replica whose connection was lost has refused nothing. It may be asked again if it returns.
    if (!isAlive) this.#votes.abandon(bitOf(position))
    else if (mayRetry) this.#votes.defer(position)
    else this.#votes.refuse(position)
    return isAlive && mayRetry
  }

  /** Forgets the deferred failures. Returns those of their replicas that the level still needs. */
  takeRetries(counted = this.#votes.acks): number {
    const due = this.#votes.toRetry
    this.#votes.forget(due)
    return due & this.askable & this.shortOf(counted)
  }

  // The level.

  /** Whether the replicas of a mask are enough for the call. */
  suffice(mask: number): boolean {
    return meetsLevel(this.#groups, this.#level, mask)
  }

  /** Whether the replicas of a mask suffice only because the call has degraded. */
  isDegraded(mask: number): boolean {
    return this.#groups !== this.#wanted && !meetsLevel(this.#wanted, this.#level, mask)
  }

  /** Returns the union of the groups in which the replicas of a mask are too few. */
  shortOf(mask: number): number {
    return shortGroups(this.#groups, this.#level, mask)
  }

  decide(waitedMs: number, leftMs: number): QuorumDecision {
    return decideQuorum(this.#wanted, this.#level, this.#health, waitedMs, leftMs)
  }

  /** Whether a call that has no replica left to ask may still meet its level by a retry. */
  mayRecover(leftMs: number): boolean {
    // Passing `suspectWaitMs` rules out a wait for suspects, which comes only before the calls.
    return leftMs > retryDelayMs && this.decide(suspectWaitMs, leftMs) !== 'fail'
  }

  /** Returns the error of a call that has only these acks, and has had no effect. */
  notMet(acks: number): SunwiseError {
    return this.#parts.replicaPlans.notMet(this.#nodes, this.#groups, this.#level, acks, 'none')
  }

  /** Records the replicas that the call still needs, and that were asked or cannot be reached. */
  recordWaits(sinceMs: number, nowMs: number, counted = this.#votes.acks): void {
    const { acks, waiting, toRetry } = this.#votes
    const awaited = this.shortOf(counted) & ~acks & (waiting === 0 ? toRetry | ~this.#health.up : waiting)
    for (let left = awaited; left !== 0; left &= left - 1)
      this.#parts.replicaWaits.record(this.#frame, this.#nodes[firstPosition(left)]!, sinceMs, nowMs)
  }
}
