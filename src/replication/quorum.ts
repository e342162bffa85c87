/** Computes quorums. All functions are pure. */
import { SunwiseError } from '../base/errors.ts'
import type { Bucket, QuorumLevel } from './requests.ts'

/** Returns how many of `replicas` copies a level requires. `quorum` is a majority. */
export function acksNeeded(level: QuorumLevel, replicas: number): number {
  if (level === 'one') return 1
  if (level === 'quorum') return Math.floor(replicas / 2) + 1
  if (level === 'all') return replicas
  return level
}

/**
 * Checks a level against a bucket's `n` and the present number of replicas.
 *
 * @returns BAD_QUORUM if a number is not from 1 to n. QUORUM_NOT_MET (outcome none) if it exceeds
 * the present number of replicas.
 */
export function checkLevel(level: QuorumLevel, n: number, replicas: number, name: 'r' | 'w'): SunwiseError | undefined {
  if (level === 'one' || level === 'quorum' || level === 'all') return undefined
  if (!Number.isInteger(level) || level < 1 || level > n) {
    return new SunwiseError(
      'BAD_QUORUM',
      `Cannot use ${name}=${level}: it must be an integer from 1 to the bucket's n, ${n}`,
    )
  }
  if (level > replicas) {
    return new SunwiseError('QUORUM_NOT_MET', `Cannot reach ${name}=${level}: ${replicas} of ${n} replicas exist now`, {
      outcome: 'none',
      extra: { needed: level, replicas },
    })
  }
  return undefined
}

/** Returns the nodes of all groups, each once. */
export function nodesOf(groups: readonly (readonly string[])[]): readonly string[] {
  return groups.length === 1 ? groups[0]! : [...new Set(groups.flat())]
}

/** Encodes an optional level in a byte: 0 none, 1 one, 2 quorum, 3 all, 4 + k: k replicas. */
export function levelNumber(level: QuorumLevel | undefined): number {
  if (typeof level === 'number') return 4 + level
  return levels.indexOf(level)
}

/** Decodes a level that `levelNumber` encoded. */
export function levelOfNumber(code: number): QuorumLevel | undefined {
  return code > 4 ? code - 4 : levels[code]
}

const levels = [undefined, 'one', 'quorum', 'all'] as const

/** @throws BAD_QUORUM if a request asks for more replicas than the bucket has */
export function checkQuorum(name: 'r' | 'w', level: QuorumLevel | undefined, { n }: Pick<Bucket, 'n'>): void {
  const error = level === undefined ? undefined : checkLevel(level, n, n, name)
  if (error !== undefined) throw error
}
