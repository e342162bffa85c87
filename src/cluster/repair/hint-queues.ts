/**
 * The hints that a node has in memory, with one queue for each target and one size limit for all.
 * It does no I/O: hint-store.ts stores, sends and drops the hints.
 *
 *     put --> waiting -- begin --> in flight
 *              |   ^------ wait ------'
 *           remove
 */
import { assert } from '../../base/assert.ts'
import { copyOf, keyText } from '../../base/bytes.ts'
import type { HintKey } from '../../engine/shard/hint-record.ts'
import { siteOfTarget } from '../replica/replica-map.ts'
import { RepairWindow } from './repair-window.ts'

/** Memory per hint besides its key: two views, an object, and entries in three tables. */
const hintHeadBytes = 512

/** A write of one key that one target has missed. Further writes of the key share the hint. */
export type Hint = HintKey & {
  /**
   * Known size of the set in the record. It counts towards the size limit of all hints, although
   * the set is not in memory.
   */
  setBytes: number
  /** Incremented by each new write for the hint, because data read before is then incomplete. */
  revision: number
  /** The last revision whose data a replica, or the hints for all replicas, have stored. Or -1. */
  ackedRevision: number
  /** Whether the shard has the record. If not, `#sweep` writes it again. */
  isStored: boolean
  isStoring: boolean
  /** Whether the hint is not being read, sent or dropped. */
  isWaiting: boolean
  /** Monotonic time before which the hint is not sent again. */
  notBeforeMs: number
  /** Monotonic time of the latest write for this hint. May predate the start of the process. */
  latestMs: number
  /** Monotonic time of the oldest write for this hint that was not delivered. */
  sinceMs: number
  /** Number of times that a site's hint was sent. Each attempt uses another relay. */
  attempts: number
  /** The last epoch in which the target was known to own the key. */
  epoch: number
}

/** The hints of one target. */
export type HintQueue = {
  /** The site that the target names. Undefined if the target is a node. */
  readonly site: string | undefined
  readonly waiting: Set<Hint>
  /** Position in `waiting`. A new iterator would pass the slots of all deleted hints again. */
  cursor: Iterator<Hint, undefined> | undefined
  readonly window: RepairWindow
  /** Number of hints that are not waiting, and of all hints. */
  busy: number
  count: number
}

export class HintQueues {
  /** Keyed by target, bucket and key. */
  readonly #hints = new Map<string, Hint>()
  readonly #queues = new Map<string, HintQueue>()
  readonly #bytesMax: number
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Number of hints in memory. */
  get count(): number {
    return this.#hints.size
  }

  get bytes(): number {
    return this.#bytes
  }

  get isHalfEmpty(): boolean {
    return this.#bytes <= this.#bytesMax / 2
  }

  /** The queues of the targets that have hints. */
  get byTarget(): ReadonlyMap<string, HintQueue> {
    return this.#queues
  }

  all(): MapIterator<Hint> {
    return this.#hints.values()
  }

  find(about: HintKey): Hint | undefined {
    return this.#hints.get(nameOf(about))
  }

  /** Whether `count` more hints of this size would fit. */
  hasCapacityFor(hint: Hint, count: number): boolean {
    // An unknown bucket has no replicas. Its hint must stay, even while hints exceed their limit.
    return count === 0 || this.#bytes + count * hintBytes(hint, hint.setBytes) <= this.#bytesMax
  }

  /**
   * Adds a hint, or updates the `present` one from `find` and advances its revision. Returns
   * undefined if there is no space.
   */
  put(present: Hint | undefined, about: HintKey, setBytes: number, latestMs: number): Hint | undefined {
    const growth = present === undefined ? hintBytes(about, setBytes) : Math.max(0, setBytes - present.setBytes)
    // An empty store accepts a hint of any size. Otherwise one above `bytesMax` could never be
    // loaded and delivered.
    if (growth > 0 && this.#bytes > 0 && this.#bytes + growth > this.#bytesMax) return undefined
    this.#bytes += growth
    if (present !== undefined) {
      present.setBytes = Math.max(present.setBytes, setBytes)
      present.revision++
      present.latestMs = latestMs
      return present
    }
    const { target, bucketId } = about
    const hint: Hint = {
      target,
      bucketId,
      key: copyOf(about.key),
      setBytes,
      revision: 0,
      ackedRevision: -1,
      isStored: false,
      isStoring: false,
      isWaiting: true,
      notBeforeMs: 0,
      latestMs,
      sinceMs: latestMs,
      attempts: 0,
      epoch: -1,
    }
    this.#hints.set(nameOf(hint), hint)
    let queue = this.#queues.get(target)
    if (queue === undefined) {
      const site = siteOfTarget(target)
      queue = {
        site,
        waiting: new Set(),
        cursor: undefined,
        window: new RepairWindow(site !== undefined),
        busy: 0,
        count: 0,
      }
      this.#queues.set(target, queue)
    }
    queue.waiting.add(hint)
    queue.count++
    return hint
  }

  /** Counts a set that was found in the hint's record, even if that exceeds the size limit. */
  raiseSetBytes(hint: Hint, setBytes: number): void {
    this.#bytes += Math.max(0, setBytes - hint.setBytes)
    hint.setBytes = Math.max(hint.setBytes, setBytes)
  }

  /** Marks a waiting hint as in flight. */
  begin(hint: Hint): void {
    assert(hint.isWaiting, 'A hint must have one delivery at a time')
    const queue = this.#queues.get(hint.target)!
    hint.isWaiting = false
    queue.waiting.delete(hint)
    queue.busy++
  }

  /** Returns a hint in flight to the end of its queue. */
  wait(hint: Hint, notBeforeMs: number): void {
    assert(!hint.isWaiting, 'The delivery of a hint must end once')
    const queue = this.#queues.get(hint.target)!
    hint.isWaiting = true
    hint.notBeforeMs = notBeforeMs
    queue.busy--
    queue.waiting.add(hint)
  }

  /** Removes a waiting hint from memory. */
  remove(hint: Hint): void {
    assert(hint.isWaiting, 'A hint in flight must stay in memory')
    const queue = this.#queues.get(hint.target)!
    this.#hints.delete(nameOf(hint))
    queue.waiting.delete(hint)
    // The queue and its window exist only while the target has hints.
    if (--queue.count === 0) this.#queues.delete(hint.target)
    this.#bytes -= hintBytes(hint, hint.setBytes)
  }
}

/** Returns the waiting hints in turn. Undefined if there are none. */
export function nextWaiting(queue: HintQueue): Hint | undefined {
  const next = queue.cursor?.next().value
  if (next !== undefined) return next
  queue.cursor = queue.waiting.values()
  return queue.cursor.next().value
}

/** The key counts twice, because it is also part of the hint's name in `#hints`. */
function hintBytes({ key }: HintKey, setBytes: number): number {
  return hintHeadBytes + 2 * key.length + setBytes
}

function nameOf({ target, bucketId, key }: HintKey): string {
  return `${target}/${bucketId}:${keyText(key)}`
}
