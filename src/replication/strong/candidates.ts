/** Which replicas may lead a partition, and which one a term names. */
import { nodesOf } from '../quorum.ts'
import type { Routing } from '../replica/routing.ts'
import { epochOf, hasLeader, positionOf } from './term.ts'

/** Returns the replicas in the order of their positions, which is the same on every node. */
export function positionsOf(routing: Routing, partition: number): readonly string[] {
  return nodesOf(routing.writersOf(partition))
}

/** Returns the replicas that may lead, the preferred one first. A replica that is still being filled may not. */
export function candidatesOf(routing: Routing, partition: number): readonly string[] {
  const readers = routing.readersOf(partition)
  return positionsOf(routing, partition).filter((node) => readers.includes(node))
}

/**
 * Returns the leader of a term, or the preferred candidate if the term has none. Undefined if the
 * term is of a stage that this node does not know yet.
 */
export function leaderOf(routing: Routing, partition: number, term: number): string | undefined {
  if (epochOf(term) !== routing.changedAt(partition)) return undefined
  const leader = hasLeader(term) ? positionsOf(routing, partition)[positionOf(term)] : undefined
  return leader ?? candidatesOf(routing, partition)[0]
}
