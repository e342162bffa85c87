/** Counts replicas for the history. */
import type { QuorumLevel, Receipt } from '../../../src/replication/requests.ts'
import { HistoryViolation, type Space } from './history.ts'

/** Returns the number of replicas that a level requests. */
export function acksAt(level: QuorumLevel, { replicationFactor }: Space): number {
  if (typeof level === 'number') return level
  return { one: 1, quorum: Math.floor(replicationFactor / 2) + 1, all: replicationFactor }[level]
}

/**
 * Returns the number of replicas that responded. While data moves, a receipt counts old and new
 * replicas. Then each group has as many as the level requests. Throws if they are fewer.
 */
export function acksOf(
  { acks, replicas, sloppy }: Pick<Receipt, 'acks' | 'replicas' | 'sloppy'>,
  level: QuorumLevel,
  space: Space,
): number {
  const requested = sloppy ? 0 : acksAt(level, space)
  if (replicas !== space.replicationFactor) return requested
  if (acks < requested)
    throw new HistoryViolation(`response of ${acks} replicas, where "${level}" requests ${requested}`)
  return acks
}
