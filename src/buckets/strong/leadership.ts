/**
 * Moves leadership ahead of the requests: away from a slow node, and back to the preferred replicas
 * after a fault, so that each node leads its share of the partitions again.
 *
 * A new term costs several syncs. So when A declares itself slow, its substitute B takes over at
 * once, and many partitions share those syncs. B needs no help from A, which would only delay it.
 *
 * Once the preferred replica of a partition has been healthy for a while, the leader lets its
 * requests finish, and sends that replica a `takeOver` request. Meanwhile new requests get
 * NOT_LEADER, so their coordinators retry a moment later, and none fails. The leader waits only
 * briefly for each of the two steps, because any change of leader is safe. If the replica is
 * deposed again soon, the next wait is twice as long, so that an unstable node does not keep taking
 * partitions.
 */

import { ExponentialBackoff } from '../../base/backoff.ts'
import { noBytes } from '../../base/bytes.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { bitOf, firstPosition } from '../../cluster/masks.ts'
import type { LocalShards } from '../../cluster/replica/local-shards.ts'
import { healthOf } from '../../cluster/replica/replica-map.ts'
import { wrongEpoch } from '../../cluster/request-errors.ts'
import { Limits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { type Handler, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { intentKeyOf } from '../../engine/shard/reserved-keys.ts'
import { leaderOf } from './term.ts'
import type { Terms } from './terms.ts'

export type LeadershipOptions = {
  /** How long a preferred replica must be healthy before it leads again. Default: 30 s. */
  readonly leadershipWaitMs?: number | undefined
}

type Parts = CoordinatorParts & LeadershipOptions & { readonly localShards: Pick<LocalShards, 'readerOf'> }

type LeaderHooks = {
  /** Whether the leader has requests of a partition. */
  readonly isBusy: (partition: number) => boolean
  /** Does the work with which this node's new term begins, so that no request has to wait for it. */
  readonly beginTerm: (partition: number) => void
}

/** A preferred replica of partitions that this node leads. */
type Preferred = { healthySinceMs: number; readonly backoff: ExponentialBackoff; returnedMs: number }

/**
 * A transfer of leadership, which pauses its partition until `untilMs`. That time is infinite if
 * the pause is over, but the other replica has not responded yet.
 */
type Transfer = { untilMs: number; isAsked: boolean }

const waitMsDefault = 30_000
const waitMsMax = 600_000
/** Maximum number of partitions that change their leader at the same time. */
const transfersMax = 32
const scanMs = 500
/** While any node is slow, each tick checks the leaders of this many partitions. */
const checksPerTick = 128
/** Maximum time that new requests wait for the running ones, and then for the other replica to take over. */
const pauseMsMax = 150
const takeOverMsMax = 2000
const noReplicas = 0

export class Leadership {
  readonly #parts: Parts
  readonly #terms: Terms
  readonly #leader: LeaderHooks
  readonly #preferred = new Map<string, Preferred>()
  readonly #transfers = new Map<number, Transfer>()
  #scanAtMs = 0
  /** The next partition to check for a slow leader. */
  #nextChecked = 0

  constructor(parts: Parts, terms: Terms, leader: LeaderHooks) {
    this.#parts = parts
    this.#terms = terms
    this.#leader = leader
    terms.onDisplaced = (node) => this.#startWaiting(node)
  }

  /** Whether the leader must take no further request of a partition. */
  isTransferring(partition: number): boolean {
    return this.#transfers.size > 0 && Number.isFinite(this.#transfers.get(partition)?.untilMs)
  }

  /** Number of partitions that this node leads, or would lead at their first strong request. */
  get ledCount(): number {
    let count = 0
    for (let partition = 0; partition < Limits.partitions; partition++) if (this.#leads(partition)) count++
    return count
  }

  #leads(partition: number): boolean {
    const { replicaPlans, replicaMap, promisedTerms } = this.#parts
    // Otherwise each epoch would compute the replica plans of all partitions, even on an idle node.
    if (!replicaMap().holds(partition)) return false
    const leader = leaderOf(replicaPlans, partition, promisedTerms.of(partition))
    return leader >= 0 && bitOf(leader) === replicaPlans.of(partition, 'strong').self
  }

  /**
   * Restarts the wait for a replica that this node has deposed. The wait grows if that replica had
   * regained leadership only recently.
   */
  #startWaiting(node: string): void {
    const nowMs = this.#parts.clock.monotonicMs()
    const preferred = this.#preferredOf(node, nowMs)
    if (preferred.returnedMs > 0) {
      if (nowMs - preferred.returnedMs < 2 * preferred.backoff.delayMs) preferred.backoff.grow()
      else preferred.backoff.reset()
    }
    preferred.returnedMs = 0
    preferred.healthySinceMs = nowMs
  }

  #preferredOf(node: string, nowMs: number): Preferred {
    const preferred = this.#preferred.get(node) ?? {
      healthySinceMs: nowMs,
      backoff: new ExponentialBackoff({ first: this.#parts.leadershipWaitMs ?? waitMsDefault, max: waitMsMax }),
      returnedMs: 0,
    }
    this.#preferred.set(node, preferred)
    return preferred
  }

  tick(nowMs: number): void {
    const { slowNodes } = this.#parts
    const replicaMap = this.#parts.replicaMap()
    if (slowNodes.hasAny) this.#replaceSlowLeaders()
    for (const [node, preferred] of this.#preferred) {
      if (!replicaMap.isAlive(node) || slowNodes.stateOf(node) !== undefined) preferred.healthySinceMs = nowMs
    }
    if (nowMs >= this.#scanAtMs) this.#scan(nowMs)
    for (const [partition, transfer] of this.#transfers) {
      const isOver = transfer.untilMs <= nowMs
      if (!transfer.isAsked && (isOver || !this.#leader.isBusy(partition))) this.#ask(partition, nowMs)
      else if (isOver) transfer.untilMs = Number.POSITIVE_INFINITY
    }
  }

  #replaceSlowLeaders(): void {
    const { promisedTerms, replicaMap } = this.#parts
    for (let left = checksPerTick; left > 0; left--) {
      const partition = this.#nextChecked
      this.#nextChecked = (partition + 1) % Limits.partitions
      const isInUse = promisedTerms.highestOf(partition) > 0 && replicaMap().holds(partition)
      if (!isInUse || !this.#terms.isSubstitute(partition)) continue
      if (this.#terms.take(partition, promisedTerms.of(partition), noReplicas) === undefined)
        this.#leader.beginTerm(partition)
    }
  }

  /** Returns the preferred replica of a partition, if this node leads instead of it and the partition is not moving. */
  #successorOf(partition: number): string | undefined {
    const { replicaPlans, promisedTerms } = this.#parts
    // A partition without any term has never had a leader, so there is nothing to hand over.
    if (promisedTerms.highestOf(partition) === 0 || !this.#leads(partition)) return undefined
    const { nodes, candidates, self, groups } = replicaPlans.of(partition, 'strong')
    const preferred = firstPosition(candidates)
    return preferred < 0 || bitOf(preferred) === self || groups.length > 1 ? undefined : nodes[preferred]
  }

  /**
   * Whether this node can reach all replicas. Leadership moves only then, because a replica that
   * cannot reach the new leader would depose it again at its next request.
   */
  #reachesAll(partition: number): boolean {
    const { nodes, writers } = this.#parts.replicaPlans.of(partition, 'strong')
    return (healthOf(this.#parts.replicaMap(), nodes).up & writers) === writers
  }

  #scan(nowMs: number): void {
    const wanted = new Set<string>()
    this.#scanAtMs = nowMs + scanMs
    for (let partition = 0; partition < Limits.partitions; partition++) {
      const node = this.#successorOf(partition)
      if (node === undefined) continue
      wanted.add(node)
      const preferred = this.#preferredOf(node, nowMs)
      const isDue = nowMs - preferred.healthySinceMs >= preferred.backoff.delayMs && this.#transfers.size < transfersMax
      if (isDue && !this.#transfers.has(partition) && this.#reachesAll(partition))
        this.#transfers.set(partition, { untilMs: nowMs + pauseMsMax, isAsked: false })
    }
    // Forget a replica only once its backoff no longer matters: `#startWaiting` looks back for at
    // most twice the longest wait.
    for (const [node, { returnedMs, healthySinceMs }] of this.#preferred) {
      if (!wanted.has(node) && nowMs - (returnedMs || healthySinceMs) > 2 * waitMsMax) this.#preferred.delete(node)
    }
  }

  #ask(partition: number, nowMs: number): void {
    const { replicaPlans, promisedTerms, replicas, clock } = this.#parts
    const node = this.#successorOf(partition)
    if (node === undefined) return void this.#transfers.delete(partition)
    this.#transfers.set(partition, { untilMs: nowMs + pauseMsMax, isAsked: true })
    // The request concerns all buckets, so it has the bucket id 0. Its key only selects the
    // partition.
    const frame = new RequestFrame().create(FrameKind.takeOver, 0, intentKeyOf(partition), 0)
    frame.term = promisedTerms.of(partition)
    // A replica takes a new term only if the leader is named as silent, so this node names itself.
    frame.silent = replicaPlans.of(partition, 'strong').self
    frame.deadline = nowMs + takeOverMsMax
    // After a failure, the replica must be healthy for a whole wait again. NOT_LEADER is exempt,
    // because it says only that another node has taken a term meanwhile.
    const handler = handlerOf((result) => {
      const preferred = this.#preferredOf(node, nowMs)
      this.#transfers.delete(partition)
      if (result instanceof ResponseFrame) {
        // The term is stored, so that this node does not count itself as the leader after a
        // restart.
        promisedTerms.promise(partition, result.term, () => {})
        preferred.returnedMs = clock.monotonicMs()
      } else if (result.code !== 'NOT_LEADER') preferred.healthySinceMs = clock.monotonicMs()
    })
    replicas.of(node).submit(frame, handler, 0)
    frame.release()
  }

  /** Runs a `takeOver` request: takes a new term, unless this node is full or cannot reach all replicas. */
  takeOver({ partition, term: known, silent }: RequestFrame, handler: Handler, token: number): void {
    const { promisedTerms, localShards } = this.#parts
    promisedTerms.learn(partition, known)
    // A leader stores each record first, so a full one would fail writes that the others can take.
    const isFit = localShards.readerOf(partition).isFull !== true && this.#reachesAll(partition)
    const problem = isFit ? this.#terms.take(partition, known, silent, 'transfer') : wrongEpoch()
    if (problem !== undefined) return handler.onResult(problem, token)
    const { number } = this.#terms.current(partition)!
    // Store the term before responding. Otherwise the old leader would store a term that this node
    // could forget in a restart.
    promisedTerms.promise(partition, number, (error) => {
      const result = new ResponseFrame().createWith(0, noBytes)
      result.term = number
      handler.onResult(error ?? result, token)
      this.#leader.beginTerm(partition)
    })
  }
}
