/**
 * Keeps the terms in which this node leads partitions, and decides when it takes a new one.
 *
 * The node takes **a new term** only if the last term was its own, if the sender of a request says
 * that the last term's leader is silent, or if it is the substitute of a slow leader. Any other
 * request gets NOT_LEADER with the current term. This rule only avoids needless changes of leader.
 * Safety never depends on it.
 */

import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { bitOf, firstPosition, hasPosition } from '../../cluster/masks.ts'
import type { LocalShards } from '../../cluster/replica/local-shards.ts'
import { healthOf } from '../../cluster/replica/replica-map.ts'
import { wrongEpoch } from '../../cluster/request-errors.ts'
import { Limits } from '../../config.ts'
import { notLeader } from './promised-terms.ts'
import { epochOf, leaderOf, nextTerm, substituteOf } from './term.ts'

export type Term = {
  readonly number: number
  hasEnded: boolean
  /**
   * Disables the disk timeout, because this node's previous term already ended with one
   * (`hasHung`). Otherwise a disk that is always slow would end every term before its first step
   * completes.
   */
  readonly skipsDiskTimeout: boolean
  hasHung: boolean
  /** The keys whose records of this term may lack a majority, each as its bucket id and its text. */
  readonly unconfirmed: Set<string>
}

/** Maximum memory for the unconfirmed keys of all terms. Beyond it, a term ends instead. */
const unconfirmedBytesMax = 4 * 1024 * 1024
/** Estimates the memory of an entry in `unconfirmed`. */
const sizeOfEntry = (name: string): number => 64 + name.length

type Parts = Pick<CoordinatorParts, 'replicaPlans' | 'replicaMap' | 'promisedTerms'> & {
  readonly localShards: Pick<LocalShards, 'isResyncing' | 'readerOf'>
}

export class Terms {
  readonly #parts: Parts
  /** The latest term by partition. */
  readonly #terms: (Term | undefined)[] = new Array(Limits.partitions).fill(undefined)
  #unconfirmedBytes = 0
  /** Called when this node has deposed another replica. */
  onDisplaced: (node: string) => void = () => {}

  constructor(parts: Parts) {
    this.#parts = parts
  }

  /** Returns the term in which this node leads now, if any. */
  current(partition: number): Term | undefined {
    const term = this.#terms[partition]
    return term?.hasEnded === false && term.number === this.#parts.promisedTerms.of(partition) ? term : undefined
  }

  /**
   * Makes this node the leader if it should be. Otherwise returns why it is not. `known` is the
   * highest term that the sender knows, and `silent` has the replicas that do not respond to the
   * sender. In a `transfer`, the sender is the leader and hands over voluntarily, so `silent` has
   * the sender.
   */
  take(
    partition: number,
    known: number,
    silent: number,
    reason: 'request' | 'transfer' = 'request',
  ): SunwiseError | undefined {
    const { replicaPlans, replicaMap, promisedTerms, localShards } = this.#parts
    promisedTerms.learn(partition, known)
    // A replica that lost data has also lost its promises, so it could take the same term twice.
    if (localShards.isResyncing(partition)) {
      return new SunwiseError('RESYNCING', `Partition ${partition} may lack data on this node and is being repaired`)
    }
    if (this.current(partition) !== undefined) return undefined
    const { self, candidates, nodes } = replicaPlans.of(partition, 'strong')
    const promised = promisedTerms.of(partition)
    const leader = leaderOf(replicaPlans, partition, promised)
    // This node does not know the term's epoch yet, or is not among the replicas that may lead.
    if (leader < 0 || (candidates & self) === 0) return wrongEpoch()
    // `silent` has positions among the replicas of the sender's stage (a phase of a move, or the
    // time between moves). In another stage they name other replicas, so the wrong leader could be
    // deposed.
    const displaces = epochOf(known) === replicaMap().changedAt(partition) && hasPosition(silent, leader)
    if (bitOf(leader) !== self && !displaces && !this.isSubstitute(partition)) return notLeader(partition, promised)
    const before = this.#terms[partition]
    const number = nextTerm(promised, firstPosition(self))
    assert(number > (before?.number ?? 0), 'A leader must never take a term twice')
    promisedTerms.learn(partition, number)
    // The new term writes every key again before it uses it, so the old marks only take memory.
    if (before !== undefined) for (const name of before.unconfirmed) this.confirm(before, name)
    this.#terms[partition] = {
      number,
      hasEnded: false,
      skipsDiskTimeout: before?.hasHung === true,
      hasHung: false,
      unconfirmed: new Set(),
    }
    // A deposed replica must wait before it gets leadership back (leadership.ts). One that has
    // handed over voluntarily has not failed.
    if (bitOf(leader) !== self && reason !== 'transfer') this.onDisplaced(nodes[leader]!)
    return undefined
  }

  /** Ends the terms of some partitions. Their next requests take new ones. */
  end(isEnded: (partition: number) => boolean): void {
    for (const [partition, term] of this.#terms.entries())
      if (term !== undefined && isEnded(partition)) term.hasEnded = true
  }

  /** Whether the leader of a partition is slow, and this node should take over. */
  isSubstitute(partition: number): boolean {
    const { replicaPlans, replicaMap, promisedTerms, localShards } = this.#parts
    const { self, candidates, nodes } = replicaPlans.of(partition, 'strong')
    const leader = leaderOf(replicaPlans, partition, promisedTerms.of(partition))
    const substitute = substituteOf(leader, candidates, healthOf(replicaMap(), nodes))
    return substitute >= 0 && bitOf(substitute) === self && localShards.readerOf(partition).isFull !== true
  }

  /** Records that a key's record may lack a majority. */
  markUnconfirmed(term: Term, name: string): void {
    if (term.unconfirmed.has(name)) return
    // Ending the term is safe without the mark, because the next term writes every key again.
    if (this.#unconfirmedBytes + sizeOfEntry(name) > unconfirmedBytesMax) term.hasEnded = true
    else {
      term.unconfirmed.add(name)
      this.#unconfirmedBytes += sizeOfEntry(name)
    }
  }

  /** Records that a majority has accepted a key's latest record. */
  confirm(term: Term, name: string): void {
    if (term.unconfirmed.delete(name)) this.#unconfirmedBytes -= sizeOfEntry(name)
  }
}
