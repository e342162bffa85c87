/**
 * A term is the time of one leader of a partition, for the buckets with one `n`. Terms are numbers
 * below 2^53, and a later term has a higher one:
 *
 *   bits 30-52  the epoch in which the partition entered its stage
 *   bits 7-29   round, from 1 on
 *   bits 4-6    n
 *   bits 0-3    the leader's position among the replicas of that stage
 *
 * So no two nodes take the same term, and every stage of a move begins above all earlier terms.
 * Round 0 has no leader: it is what every replica has promised when a stage begins.
 */

const stageUnit = 2 ** 30
const roundUnit = 2 ** 7

/** Returns round 0 of the stage that began in `epoch`. */
export function firstTerm(epoch: number, n: number): number {
  return epoch * stageUnit + (n << 4)
}

/** Returns the term in the round after `term` that the replica at `position` may lead. */
export function nextTerm(term: number, position: number): number {
  return term - positionOf(term) + roundUnit + position
}

export function epochOf(term: number): number {
  return Math.floor(term / stageUnit)
}

export function hasLeader(term: number): boolean {
  return term % stageUnit >= roundUnit
}

export function replicaCountOf(term: number): number {
  return (term % roundUnit) >>> 4
}

export function positionOf(term: number): number {
  return term % 16
}

/** Returns the same round for the buckets with another `n`. */
export function withReplicaCount(term: number, n: number): number {
  return term + ((n - replicaCountOf(term)) << 4)
}
