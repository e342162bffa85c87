/**
 * Keeps the highest term that this node knows for each partition (term.ts). Its replica refuses
 * lower terms. Before the replica returns a record to a leader, it stores the promise of that
 * leader's term durably, as an acceptor does in Paxos (Lamport, "Paxos Made Simple", 2001).
 *
 * Promises that wait at the same time share one commit of their row (promised-terms-format.ts).
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { Acceptor } from '../../cluster/replica/acceptor.ts'
import type { ReplicaMap } from '../../cluster/replica/replica-map.ts'
import type { Catalog, Done } from '../../env.ts'
import { promisedTermsEdit, readPromisedTerms } from './promised-terms-format.ts'
import { endOfRound, firstTerm } from './term.ts'

export type PromisedTermsOptions = {
  readonly catalog: Pick<Catalog, 'get' | 'commit'>
  readonly replicaMap: () => Pick<ReplicaMap, 'changedAt'>
  /**
   * Announces a new generation, a counter of this node's starts and votes, to the other members
   * (rollback-check.ts). They can then detect a rollback to an older disk, which makes this node
   * forget the promises that it stores next.
   */
  readonly advance: (done: Done) => void
}

export class PromisedTerms implements Acceptor {
  readonly #options: PromisedTermsOptions
  /** The highest term by partition: in memory, and in the catalog. */
  readonly #known: Float64Array
  #stored: Float64Array
  /**
   * Callbacks that wait for the next commit. Each belongs to a peer's call or to a step, so the
   * limits on those bound this list.
   */
  #waiting: Done[] = []
  #isStoring = false

  /** @throws CATALOG_CORRUPT */
  constructor(options: PromisedTermsOptions) {
    this.#options = options
    this.#stored = readPromisedTerms(options.catalog)
    this.#known = this.#stored.slice()
  }

  /** Returns the lowest term that this replica does not refuse. */
  of(partition: number): number {
    // Each change of the partition's replicas ends all earlier terms, without any stored promise.
    const first = firstTerm(this.#options.replicaMap().changedAt(partition))
    return Math.max(first, this.#known[partition]!)
  }

  /** Returns the highest term that this node has learned, or 0. */
  highestOf(partition: number): number {
    return this.#known[partition]!
  }

  /** Records in memory that a term exists. Unlike a promise, this may be lost in a restart. */
  learn(partition: number, term: number): void {
    if (term > this.#known[partition]!) this.#known[partition] = term
  }

  /** Learns a term. If this node knows a later term, returns NOT_LEADER with that term. */
  admit(partition: number, term: number): SunwiseError | undefined {
    this.learn(partition, term)
    const promised = this.of(partition)
    return promised > term ? notLeader(partition, promised) : undefined
  }

  /** Whether this node refuses all terms below `term`, even after a restart. */
  hasPromised(partition: number, term: number): boolean {
    return this.#stored[partition]! >= term
  }

  /** Calls `done` once this node refuses all lower terms, even after a restart. */
  promise(partition: number, term: number, done: Done): void {
    this.learn(partition, term)
    if (this.hasPromised(partition, term)) return done(undefined)
    this.#waiting.push(done)
    if (!this.#isStoring) this.#store()
  }

  /**
   * Replaces the promise that this node has lost with its data. `highest` is the highest term of
   * another replica. This node then refuses every leader up to and including that term's round.
   */
  adopt(partition: number, highest: number, done: Done): void {
    // The other replica knows no term of the partition, so there is no promise to adopt.
    if (highest === 0) return done(undefined)
    this.promise(partition, endOfRound(highest), done)
  }

  #store(): void {
    assert(!this.#isStoring, 'Promises must be stored one commit at a time, or an older row could win')
    this.#isStoring = true
    this.#options.advance((error) => {
      const waiting = this.#waiting
      this.#waiting = []
      const terms = this.#known.slice()
      const isMonotonic = terms.every((term, partition) => term >= this.#stored[partition]!)
      assert(isMonotonic, 'A stored promise must never decrease')
      const end: Done = (failure) => {
        if (failure === undefined) this.#stored = terms
        for (const done of waiting) done(failure)
        this.#isStoring = false
        if (this.#waiting.length > 0) this.#store()
      }
      if (error !== undefined) end(error)
      else this.#options.catalog.commit([promisedTermsEdit(terms)], end)
    })
  }
}

export function notLeader(partition: number, term: number): SunwiseError {
  const message = `Partition ${partition} is changing its leader; try again`
  return new SunwiseError('NOT_LEADER', message, { extra: { term, partition } })
}
