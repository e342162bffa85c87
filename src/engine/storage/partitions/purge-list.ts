/**
 * Lists the tombstones and expiring versions that leave a partition's hash tree once they are
 * stable (model/versions/stability.ts). The tree can then remove them without a rebuild.
 *
 * For example, a value with the dot A:7 expires at noon. Its entry waits in the queue of actor A
 * (purge-queue.ts) until A:7 is stable, and then in the queue of the horizon until that has passed
 * noon. If the value is replaced before, the same entry with the negated hash cancels it.
 *
 * Memory is limited. A full list forgets the end of its longest queue, and the tree must be rebuilt
 * when that queue gets there. By then, all entries that the queue kept have left it. The limit
 * grows with the partition, as the cost of a rebuild does. So the cost of rebuilds per record that
 * leaves does not depend on the size of the partition.
 */
import { copyWords } from '../../../base/bytes.ts'
import type { Stable } from '../../../model/versions/stability.ts'
import { counterOf } from '../../../model/versions/version-set.ts'
import type { PurgeCondition } from '../purgeable.ts'
import { expiryMsMax, putTagged, tagAt, taggedAt } from '../tables/format/leaf-entry.ts'
import { headWords, lengthAt, PurgeQueue } from './purge-queue.ts'

/** Memory that each list may take in any case: about a thousand records, and no more than the tree. */
export const purgeListBytesMin = 32 * 1024

/** Names the queue of the horizon. No actor has this index. */
const horizonTag = 0xffff
/** The entry that is being added. It fits the longest entry. */
const entry = new Int32Array(0x1_0000)

export class PurgeList {
  readonly #bytesMax: () => number
  /** By actor, or `horizonTag`. */
  readonly #queues = new Map<number, PurgeQueue>()
  #stable: Stable
  bytes = 0

  /** `bytesMax` returns the current limit. It is only called above `purgeListBytesMin`. */
  constructor(stable: Stable, bytesMax: () => number) {
    this.#stable = stable
    this.#bytesMax = bytesMax
  }

  /**
   * Adds an entry for a record's hash, which stays in the tree until the condition is met. Returns
   * false and adds nothing if it is met already.
   */
  add(leaf: number, low: number, high: number, { vector, expiresAtMs }: PurgeCondition): boolean {
    let end = headWords
    for (let index = 0; index < vector.length; index++, end += 2) {
      putTagged(entry, end, vector[index]!.actor, vector[index]!.counter)
    }
    // A tombstone needs no horizon.
    putTagged(entry, end, horizonTag, expiresAtMs === 0 ? 0 : Math.min(expiresAtMs, expiryMsMax) + 1)
    entry[0] = (end + 2) | (leaf << 16)
    entry[1] = low
    entry[2] = high
    const before = this.bytes
    const isWaiting = this.#enqueue()
    if (this.bytes > before) this.#trim()
    return isWaiting
  }

  /**
   * Removes the entries that have left the tree now that `stable` is stable, and passes them to
   * `left`. Returns false if the list may lack such an entry. It must not be used then.
   */
  purge(stable: Stable, left: (leaf: number, low: number, high: number) => void): boolean {
    this.#stable = stable
    for (const [tag, queue] of this.#queues) {
      const reached = tag === horizonTag ? stable.horizonMs : counterOf(stable.vector, tag)
      if (reached >= queue.completeBelow) return false
      this.bytes -= queue.bytes
      queue.take(reached, (words, at) => {
        copyWords(words, at, entry, 0, lengthAt(words, at))
        if (!this.#enqueue()) left(words[at]! >>> 16, words[at + 1]!, words[at + 2]!)
      })
      this.bytes += queue.bytes
    }
    this.#trim()
    return true
  }

  /** Whether a wait of `entry` is over. It returns no time, because that would allocate. */
  #isOver(wait: number): boolean {
    const tag = tagAt(entry, wait)
    const due = taggedAt(entry, wait)
    return tag === horizonTag ? due <= this.#stable.horizonMs : due <= counterOf(this.#stable.vector, tag)
  }

  /** Removes the waits of `entry` that are over, and queues it for the next. False: none is left. */
  #enqueue(): boolean {
    let end = headWords
    for (let wait = headWords; wait < lengthAt(entry, 0); wait += 2) {
      if (this.#isOver(wait)) continue
      entry[end++] = entry[wait]!
      entry[end++] = entry[wait + 1]!
    }
    if (end === headWords) return false
    entry[0] = (entry[0]! & ~0xffff) | end
    const tag = tagAt(entry, headWords)
    if (!this.#queues.has(tag)) this.#queues.set(tag, new PurgeQueue())
    const queue = this.#queues.get(tag)!
    this.bytes -= queue.bytes
    queue.add(entry)
    this.bytes += queue.bytes
    return true
  }

  #trim(): void {
    if (this.bytes <= purgeListBytesMin) return
    const bytesMax = Math.max(purgeListBytesMin, this.#bytesMax())
    while (this.bytes > bytesMax) {
      const longest = this.#queues.values().reduce((a, b) => (b.bytes > a.bytes ? b : a))
      this.bytes -= longest.bytes
      longest.dropLast()
      this.bytes += longest.bytes
    }
  }
}
