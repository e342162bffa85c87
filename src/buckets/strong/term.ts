/**
 * Encodes terms. A term is the period in which one replica leads a partition. Terms are numbers
 * below 2^53, and a later term has a higher one:
 *
 *   bits 30-52  the epoch in which the partition entered its stage
 *   bits 4-29   round, from 1 on
 *   bits 0-3    the leader's position among the replicas of that stage
 *
 * A **stage** is one phase of a partition's move, or the time between moves. A restore begins one
 * too. No two nodes take the same term, and every stage begins above all earlier terms. Round 0 has
 * no leader: it is the lowest term that a replica accepts when a stage begins.
 */
import { assert } from '../../base/assert.ts'
import { firstPosition, hasPosition } from '../../cluster/masks.ts'
import { type ReplicaHealth, slowMinorityOf } from '../../cluster/quorum.ts'
import type { ReplicaPlans } from '../../cluster/replica/replica-plan.ts'
import { termsPerEpoch } from '../../model/versions/ballot.ts'

const roundUnit = 2 ** 4

/** Returns round 0 of the stage that began in `epoch`. */
export function firstTerm(epoch: number): number {
  return epoch * termsPerEpoch
}

/** Returns the term in the round after `term` that the replica at `position` may lead. */
export function nextTerm(term: number, position: number): number {
  // The highest position is reserved for `endOfRound`.
  assert(position >= 0 && position < roundUnit - 1, 'A leader must have a position, or two could share a term')
  return term - positionOf(term) + roundUnit + position
}

export function epochOf(term: number): number {
  return Math.floor(term / termsPerEpoch)
}

export function hasLeader(term: number): boolean {
  return term % termsPerEpoch >= roundUnit
}

export function positionOf(term: number): number {
  return term % roundUnit
}

/**
 * Returns the position of a term's leader, or of the preferred candidate if the term has none. -1
 * if the term is of a stage that this node does not know yet.
 */
export function leaderOf(replicaPlans: ReplicaPlans, partition: number, term: number): number {
  if (epochOf(term) !== replicaPlans.changedAt(partition)) return -1
  // The candidates are the replicas that may lead. The first one is preferred.
  const { candidates } = replicaPlans.of(partition, 'strong')
  const isNamed = hasLeader(term) && hasPosition(candidates, positionOf(term))
  return isNamed ? positionOf(term) : firstPosition(candidates)
}

/**
 * Returns the position of the replica that takes over from a slow leader, or -1 if the leader stays.
 * It depends only on what all nodes learn, so they agree on it.
 */
export function substituteOf(leader: number, candidates: number, health: ReplicaHealth): number {
  const isSlow = leader >= 0 && hasPosition(slowMinorityOf(candidates, health), leader)
  return isSlow ? firstPosition(candidates & health.up & ~health.slow) : -1
}

/** Returns a term above those of all leaders in the round of `term`. The result has a position that no replica has. */
export function endOfRound(term: number): number {
  return term - positionOf(term) + roundUnit - 1
}
