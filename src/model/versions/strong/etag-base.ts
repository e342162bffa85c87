/**
 * Keeps ETags, which serve as fencing tokens, growing across a restore. A single node that starts on
 * a checkpoint or another copy of its directory counts as restored.
 *
 * An ETag is two numbers below 2^53. At first they are the term and the sequence of a ballot. But
 * terms cannot order two stores: a cluster may reach epoch 90 after its last backup, and the cluster
 * that replaces it begins at epoch 1. Only a clock knows which came later. So **a restore sets the
 * store's ETag base to the time, in microseconds, and the first number then counts from that base**:
 *
 *                           first number         second number
 *   without a base          term                 sequence
 *   with one, single node   base + 1             sequence
 *   with one, cluster       base + term / 2^26   bits 27-52: term % 2^26, bits 0-26: a count
 *
 * The count is that of the partition's changes in this term. So within a cluster, ETags still have
 * the order of their terms, whatever the clocks show. This needs three rules:
 *
 * - A new base begins a new stage in every partition (`changedAt`), so all leaders of a stage use
 *   the same base, and a leader that does not know it yet has a lower term than those that do.
 * - A term ends before its count overflows (buckets/strong/etags.ts).
 * - A term ends when its shard stops, because the count is only in memory.
 *
 * Between stores, the later base wins. The first number grows by 16 with each epoch, and by nothing
 * else but 2^22 rounds of leaders. A restore therefore exceeds all ETags that another store has
 * issued or will issue
 *
 * - without any clock, if that store has no base and fewer than 2^20 epochs, and otherwise
 * - if the clock is past that store's base by 16 microseconds for each of its epochs.
 */
import { termsPerEpoch } from '../ballot.ts'

/** The terms that share a first number. */
export const termsPerFirstNumber = 2 ** 26
/** The changes that a term can count. */
export const changesPerTerm = 2 ** 27

/** The most that terms can add to a base. */
const termsSpan = 2 ** 53 / termsPerFirstNumber
/** A time in 2005, for a node whose clock is not set. */
const baseMin = 2 ** 20 * termsPerEpoch
export const etagBaseMax = 2 ** 53 - 2 * termsSpan

export type BaseSources = {
  readonly wallMs: number
  /** The present base of this store, and that in the backup. 0: it has none. */
  readonly own: number
  readonly backedUp: number
}

/** Returns the base for a restore. If the clock is behind either base, it is still above both. */
export function nextETagBase({ wallMs, own, backedUp }: BaseSources): number {
  const timeUs = Math.max(baseMin, 1000 * Math.floor(wallMs))
  // The terms of this store only grow, but those of the other one may be any.
  return Math.max(own + 1, timeUs > backedUp ? timeUs : backedUp + termsSpan + 1)
}
