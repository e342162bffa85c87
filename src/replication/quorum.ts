/** Computes quorums. All functions are pure. */

import { SunwiseError } from '../base/errors.ts'
import { acksNeeded } from '../cluster/topology/replica-sets.ts'
import { countOf } from './masks.ts'
import type { Routing } from './replica/routing.ts'
import type { QuorumLevel, ResolvedBucket } from './requests.ts'

export { acksNeeded }

/** A level in an entry (batch/entry.ts) is one of these, or a number of replicas. */
export const quorumLevel = 0
export const preferQuorumLevel = 13
export const eachLevel = 14
export const allLevel = 15

export function levelCodeOf(level: QuorumLevel): number {
  if (level === 'prefer-quorum') return preferQuorumLevel
  if (typeof level === 'number') return level
  return level === 'quorum' ? quorumLevel : level === 'one' ? 1 : level === 'each' ? eachLevel : allLevel
}

/** Like `acksNeeded`, for the level of an entry. */
export function acksOfLevel(level: number, replicas: number): number {
  if (level === allLevel) return replicas
  return level === quorumLevel || level >= preferQuorumLevel ? (replicas >>> 1) + 1 : level
}

/**
 * The quorum counter of all requests. Each argument but `level` has masks of replicas
 * (replica/routes.ts). The level is `met` if every group has enough acks, and `pending` if it can
 * still be met with the replicas that have yet to respond.
 */
export function verdict(
  groups: readonly number[],
  level: number,
  acks: number,
  waiting: number,
): 'met' | 'pending' | 'missed' {
  let isMet = true
  for (let at = 0; at < groups.length; at++) {
    const group = groups[at]!
    const needed = acksOfLevel(level, countOf(group))
    if (countOf(group & (acks | waiting)) < needed) return 'missed'
    isMet &&= countOf(group & acks) >= needed
  }
  return isMet ? 'met' : 'pending'
}

/** Returns the union of the groups in which the replicas of a mask do not meet a level. */
export function shortGroups(groups: readonly number[], level: number, mask: number): number {
  let short = 0
  for (let at = 0; at < groups.length; at++)
    if (countOf(groups[at]! & mask) < acksOfLevel(level, countOf(groups[at]!))) short |= groups[at]!
  return short
}

/**
 * Returns the replicas of a group that `prefer-quorum` needs a majority of. That is the whole group,
 * unless silent replicas leave it without a majority. Then it is those that are left, if any. A resync
 * waits for the silent replicas, so a resyncing replica is not among them.
 */
export function degradedGroup(group: number, silent: number, resyncing: number): number {
  const left = (group & silent) === 0 ? group : group & ~(silent | resyncing)
  return left !== 0 && 2 * countOf(left) <= countOf(group) ? left : group
}

/** Returns whether the replicas of `able` will meet a level once it has left out those of `silent`. */
export function mayDegrade(
  groups: readonly number[],
  level: number,
  able: number,
  silent: number,
  resyncing = 0,
): boolean {
  if (level !== preferQuorumLevel) return false
  const left = groups.map((group) => degradedGroup(group, silent, resyncing))
  return left.some((group, at) => group !== groups[at]) && shortGroups(left, level, able) === 0
}

/**
 * Checks a level against the replication factor and the current number of replicas.
 *
 * @returns BAD_QUORUM if a number is not from 1 to the factor. QUORUM_NOT_MET (outcome none) if it
 * exceeds the current number of replicas.
 */
export function checkLevel(
  level: QuorumLevel,
  replicationFactor: number,
  replicas: number,
  name: 'r' | 'w',
): SunwiseError | undefined {
  if (typeof level === 'string') return undefined
  if (!Number.isInteger(level) || level < 1 || level > replicationFactor) {
    return new SunwiseError(
      'BAD_QUORUM',
      `Cannot use ${name}=${level}: it must be an integer from 1 to the number of replicas, ${replicationFactor}`,
    )
  }
  if (level > replicas) {
    return new SunwiseError(
      'QUORUM_NOT_MET',
      `Cannot reach ${name}=${level}: ${replicas} of ${replicationFactor} replicas exist now`,
      {
        outcome: 'none',
        extra: { needed: level, replicas },
      },
    )
  }
  return undefined
}

/** Returns the nodes of all groups, each once. */
export function nodesOf(groups: readonly (readonly string[])[]): readonly string[] {
  return groups.length === 1 ? groups[0]! : [...new Set(groups.flat())]
}

/** @throws BAD_QUORUM if a request needs more replicas than the replication factor */
export function checkQuorum(
  name: 'r' | 'w',
  level: QuorumLevel | undefined,
  { replicationFactor }: Pick<ResolvedBucket, 'replicationFactor'>,
): void {
  const error = level === undefined ? undefined : checkLevel(level, replicationFactor, replicationFactor, name)
  if (error !== undefined) throw error
}

/**
 * Delay before a request is retried after replicas disagreed on who holds a key. A new epoch
 * spreads faster than this.
 */
export const retryDelayMs = 50

/** Moves the nodes with stalled disks to the end. Returns the same array if there are none. */
export function stalledLast<Nodes extends readonly string[]>(nodes: Nodes, routing: Routing): Nodes | string[] {
  for (const node of nodes) {
    if (routing.isStalled(node))
      return nodes.toSorted((a, b) => Number(routing.isStalled(a)) - Number(routing.isStalled(b)))
  }
  return nodes
}

/**
 * Maximum time that a request waits for suspected nodes. A live node refutes a suspicion sooner.
 * Usual deadlines are much longer.
 */
export const suspectWaitMs = 1000
