/** Declares what replicas need from strong buckets, whose code this layer may not import. */
import type { SunwiseError } from '../../base/errors.ts'
import type { Done } from '../../env.ts'

/**
 * The part of a replica that promises terms to the leaders of strong buckets, like an acceptor in
 * Paxos. After such a **promise**, the replica refuses the leaders of all lower terms.
 * buckets/strong/promised-terms.ts implements it, and describes each method.
 */
export type Acceptor = {
  of(partition: number): number
  highestOf(partition: number): number
  learn(partition: number, term: number): void
  admit(partition: number, term: number): SunwiseError | undefined
  hasPromised(partition: number, term: number): boolean
  promise(partition: number, term: number, done: Done): void
  adopt(partition: number, highest: number, done: Done): void
}
