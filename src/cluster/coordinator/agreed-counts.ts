/**
 * Lets a list that only counts (quorum-list.ts) skip the keys on which its replicas agree.
 *
 * In a round of **tallies** (engine/shard/tally-codec.ts), each replica sends only the number of
 * its live keys in each partition, and a digest of these keys with their versions. Say A and B send
 * the same tallies for the partitions 0 to 99, except for 7. Then 99 numbers count, the next round
 * lists the keys of partition 7, and the round after it asks for tallies from 100 on.
 *
 * Equal numbers, or even equal keys, would not be enough. Each replica may have deleted the version
 * that the other still has, so that the key is live on both, but dead in their join.
 */
import { noBytes } from '../../base/bytes.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import { PartitionTally, readTallies } from '../../engine/shard/tally-codec.ts'
import type { CursorPosition } from '../cursor.ts'
import type { StoredPage } from '../replica/local-lists.ts'
import { type PageRange, type ReplicaPage, reachOf } from '../replica/replica-pages.ts'
import { pageOf, type ReplicaSetRead } from './list-replicas.ts'

/** The number of keys in a partition, from where the list enters it up to `end`, or to its last key. */
export type AgreedCount = { readonly keys: number; readonly end: Uint8Array | undefined }

const noTally = new PartitionTally()

export class AgreedCounts {
  /** By partition, for those that the list has yet to pass. */
  readonly #counts = new Map<number, AgreedCount>()
  /** Where the last tallies that differed have ended. Keys are listed up to there. */
  #listsThrough: { readonly partition: number; readonly end: Uint8Array | undefined } | undefined

  /** Returns the last partition of a round of keys that begins at a position, or undefined if tallies are next. */
  lastToList({ partition, after }: CursorPosition): number | undefined {
    const through = this.#listsThrough
    if (through === undefined || partition > through.partition) return undefined
    const isPast = partition === through.partition && after && through.end && compareKeys(after, through.end) >= 0
    return isPast ? undefined : through.partition
  }

  /** Compares the tallies of a round that begins at `first`. `joinsSiblings`: siblings may remove each other. */
  compare(first: number, round: readonly ReplicaSetRead[], joinsSiblings: boolean): void {
    for (const [index, { responses }] of round.entries()) {
      const partition = first + index
      const pages = responses.map((response) => pageOf(response, partition))
      const { tally = noTally, end } = pages[0]!
      const isAgreed = pages.every((page) => isSame(page, tally, end)) && !(joinsSiblings && tally.withSiblings > 0)
      if (isAgreed) this.#counts.set(partition, { keys: tally.keys, end })
      else this.#listsThrough = { partition, end: reachOf(pages, compareKeys) }
    }
  }

  has(partition: number): boolean {
    return this.#counts.has(partition)
  }

  /** Returns the count of a partition and forgets it, or returns undefined if its keys must be listed. */
  take(partition: number): AgreedCount | undefined {
    const count = this.#counts.get(partition)
    this.#counts.delete(partition)
    return count
  }
}

function isSame(
  { tally = noTally, end }: ReplicaPage,
  other: PartitionTally,
  otherEnd: Uint8Array | undefined,
): boolean {
  const isSameEnd = end === otherEnd || compareKeys(end ?? noBytes, otherEnd ?? noBytes) === 0
  return isSameEnd && tally.keys === other.keys && tally.low === other.low && tally.high === other.high
}

/** Like `readPages`, for a response with tallies. */
export function readTallyPages(
  { partitions, after }: PageRange,
  { entries, covered, end, isDurable }: StoredPage,
): readonly ReplicaPage[] | undefined {
  const tallies = readTallies(entries)
  if (tallies === undefined || covered < 1 || covered > partitions.length) return undefined
  // An end without progress would make the list loop forever.
  if (covered === 1 && end !== undefined && after !== undefined && compareKeys(end, after) <= 0) return undefined
  return partitions.slice(0, covered).map((partition, index) => ({
    entries: noBytes,
    tally: tallies.get(partition),
    end: index === covered - 1 ? end : undefined,
    isDurable,
  }))
}
