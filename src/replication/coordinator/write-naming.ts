/**
 * Finds a replica that assigns a dot to a write. Any replica can. This node's own
 * is asked first, then the nearest. If a replica fails or is slow, the next one gets the same
 * mutation, and the first response counts. So several replicas may each name a copy of the write
 * (versions/version-set.ts).
 */
import type { ByteBudget } from '../../base/byte-budget.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { IntMap } from '../../base/int-map.ts'
import { LatencyEstimate } from '../../base/latency-estimate.ts'
import type { Clock } from '../../env.ts'
import { concernsOneReplica, isTransient, nodesOf, quorumNotMet, stalledLast } from '../quorum.ts'
import { clientCall, type ReplicaWriteRequest, type ReplicaWriteResponse } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'

export type DotAssignerOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of'>
  readonly routing: () => Routing
  readonly budget: ByteBudget
}

/** A replica's response, or why none named the write. */
export type FirstWrite = {
  readonly node: string
  readonly response: ReplicaWriteResponse | SunwiseError
  /** A replica that did not respond may have named the write. */
  readonly mayHaveDuplicates: boolean
}

type Assignment = {
  readonly request: ReplicaWriteRequest
  readonly deadlineMs: number
  /** Replicas that can still be asked, preferred first. */
  readonly others: string[]
  /** Number of replicas that were asked and have not responded. */
  waiting: number
  hedgeAtMs: number
  mayHaveDuplicates: boolean
  failure: SunwiseError | undefined
  readonly done: (firstWrite: FirstWrite) => void
}

/** A copy stays on disk until the next write, so writes wait longer than reads before they hedge. */
const hedgeMsMin = 100
/** If this node's own shard is slow, the node is usually just busy, and more requests would not help. */
const ownHedgeMs = 1000

export class DotAssigner {
  readonly #options: DotAssignerOptions
  readonly #assignments = new IntMap<Assignment>()
  readonly #latency = new LatencyEstimate()
  #lastId = 0

  constructor(options: DotAssignerOptions) {
    this.#options = options
  }

  /** Returns the reachable replicas of a partition, in the order in which they are asked. */
  replicasOf(partition: number): string[] {
    const { self } = this.#options
    const routing = this.#options.routing()
    const writers = nodesOf(routing.writersOf(partition))
    const nodes = writers.includes(self) ? [self] : []
    for (const group of [routing.readersOf(partition), writers]) {
      for (const node of group) if (!nodes.includes(node) && routing.isAlive(node)) nodes.push(node)
    }
    return stalledLast(nodes, routing)
  }

  /** Asks `nodes` in turn to assign a dot. Calls `done` once, at the latest at the deadline. */
  assignDot(
    request: ReplicaWriteRequest,
    nodes: string[],
    deadlineMs: number,
    done: (firstWrite: FirstWrite) => void,
  ): void {
    this.#lastId = (this.#lastId + 1) | 0
    const assignment: Assignment = {
      request,
      deadlineMs,
      others: nodes,
      waiting: 0,
      hedgeAtMs: 0,
      mayHaveDuplicates: false,
      failure: undefined,
      done,
    }
    this.#assignments.set(this.#lastId, assignment)
    this.#options.budget.enter(request.key.length + request.mutation.length)
    this.#askNext(this.#lastId, assignment)
  }

  /** Asks another replica where the last one is slow. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [id, assignment] of this.#assignments) if (assignment.hedgeAtMs <= nowMs) this.#askNext(id, assignment)
  }

  #askNext(id: number, assignment: Assignment): void {
    const { self, clock, replicas } = this.#options
    const askedMs = clock.monotonicMs()
    const node = askedMs < assignment.deadlineMs ? assignment.others.shift() : undefined
    if (node === undefined) {
      assignment.hedgeAtMs = Number.POSITIVE_INFINITY
      if (assignment.waiting === 0) this.#end(id, assignment, self, assignment.failure ?? quorumNotMet(1, 0, 1, 'none'))
      return
    }
    assignment.waiting++
    assignment.hedgeAtMs = askedMs + (node === self ? ownHedgeMs : Math.max(hedgeMsMin, 1.5 * this.#latency.hedgeMs))
    replicas.of(node).write(assignment.request, clientCall(clock, assignment.deadlineMs), (error, response) => {
      // Looked up again, so that a silent replica retains no write that another one has named.
      const pending = this.#assignments.get(id)
      if (pending === undefined) return
      pending.waiting--
      if (response === undefined) return this.#failed(id, pending, node, error!)
      if (node !== self) this.#latency.record(clock.monotonicMs() - askedMs)
      this.#end(id, pending, node, response)
    })
  }

  #failed(id: number, assignment: Assignment, node: string, error: SunwiseError): void {
    const { self } = this.#options
    // A replica with a slow disk refuses what it cannot queue. If it is this node's own, the client must back off.
    const isBusy = node !== self && (error.code === 'OVERLOADED' || error.code === 'CLOSED')
    if (error.outcome !== 'none') assignment.mayHaveDuplicates = true
    else if (!isBusy && !concernsOneReplica(error)) return this.#end(id, assignment, self, error)
    // Report the error that says most: a transient one leads to a retry.
    if (!isTransient(assignment.failure) && (error.code !== 'QUORUM_NOT_MET' || assignment.failure === undefined)) {
      assignment.failure = error
    }
    this.#askNext(id, assignment)
  }

  #end(id: number, assignment: Assignment, node: string, response: ReplicaWriteResponse | SunwiseError): void {
    const { request, mayHaveDuplicates, waiting, done } = assignment
    this.#assignments.delete(id)
    this.#options.budget.leave(request.key.length + request.mutation.length)
    done({ node, response, mayHaveDuplicates: mayHaveDuplicates || waiting > 0 })
  }
}
