/** Counts replicas for the history. */
import type { QuorumLevel, Receipt } from '../../../../src/model/requests.ts'
import { HistoryViolation, type Space } from './history.ts'

/** Returns the number of replicas that a level requests in each site that it counts. */
export function acksAt(level: QuorumLevel, { replicationFactor }: Space): number {
  if (typeof level === 'number') return level
  return level === 'one' ? 1 : level === 'all' ? replicationFactor : Math.floor(replicationFactor / 2) + 1
}

/**
 * Returns the number of replicas that responded. While data moves, a receipt counts old and new
 * replicas. Then each group has as many as the level requests. Throws if they are fewer, unless the
 * request has degraded and may do so.
 */
export function acksOf(
  { acks, replicas, degraded }: Pick<Receipt, 'acks' | 'replicas' | 'degraded'>,
  level: QuorumLevel,
  space: Space,
): number {
  if (degraded && level !== 'prefer-quorum') throw new HistoryViolation(`degraded response at the level "${level}"`)
  const requested = degraded ? 1 : acksAt(level, space)
  if (replicas !== space.replicationFactor) return requested
  if (acks < requested)
    throw new HistoryViolation(`response of ${acks} replicas, where "${level}" requests ${requested}`)
  return acks
}
