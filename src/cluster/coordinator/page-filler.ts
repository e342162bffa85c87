/**
 * Adds the keys that replicas have returned to the page of a list (quorum-list.ts). It decides for
 * each key whether the page shows it, and where the list continues. It sends nothing.
 *
 * Replicas skip their **dead** (deleted or expired) keys, and send only their number. A key that no
 * replica sends is dead or missing on all, so its merged state is dead too. Any other key is shown
 * if the join of its records has a live value.
 *
 * In three cases the responses leave a key **undecided**. The list then reads again from that key,
 * and asks the replicas for more:
 *
 * - A sends the key, and B, which has skipped dead keys, does not. Either A has missed a delete, or
 *   B a write. So for a while the replicas also send their dead keys.
 * - A sends values, and B only its versions, one of which A lacks. So from then on all replicas
 *   send values.
 * - In a merging bucket, A and B send outlines (engine/storage/record-outline.ts) of concurrent
 *   states, which may remove each other. So they send values in the next round.
 */
import { SunwiseError } from '../../base/errors.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { Limits } from '../../config.ts'
import type { KeyRecord } from '../../engine/frames/key-record.ts'
import { positionBefore } from '../../engine/shard/key-range.ts'
import { isReservedKey } from '../../engine/shard/reserved-keys.ts'
import type { Clock } from '../../env.ts'
import type { Receipt } from '../../model/requests.ts'
import { isEmptyAt, stateHeadBytes } from '../../model/versions/merging/state-codec.ts'
import { isLive, type Version } from '../../model/versions/version-set.ts'
import type { CursorScope } from '../cursor.ts'
import type { Found } from '../found.ts'
import { ListedRecords } from '../listed-records.ts'
import { listedSetOf, type MergedKey, mergePages, type ReplicaPage } from '../replica/replica-pages.ts'
import type { AgreedCounts } from './agreed-counts.ts'
import { addsNothing, leastReceipt, pageOf, type ReplicaSetRead, receiptOf } from './list-replicas.ts'

/** Returns the live values of a record, or undefined if it is malformed. */
export type ValuesOfRecord = (record: KeyRecord, nowMs: number) => readonly Pick<Version, 'value'>[] | undefined

/** A page that is being filled. */
export type OpenPage = {
  readonly scope: CursorScope
  readonly limit: number
  /** Undefined if the versions of a record show whether the key exists. */
  readonly valuesOf: ValuesOfRecord | undefined
  /** See `ListRequestOptions`. */
  readonly wholePartitions: boolean
  readonly withDeleted: boolean
  readonly counts: boolean
  /** Set if a count may use tallies. */
  readonly agreed: AgreedCounts | undefined
  /** Whether the bucket has internal records, which a count leaves out. */
  readonly hasReservedKeys: boolean
  /** Where the list continues: in `partition`, after the key `after`. */
  partition: number
  after: Uint8Array | undefined
  /** Whether all replicas must send their values, because they have differed. */
  wantsAllValues: boolean
  /** Whether all replicas can send the outlines of a merging bucket. */
  readonly hasOutlines: boolean
  /** Whether outlines have left the next key undecided. */
  wantsStates: boolean
  /** Whether all partitions of the round have the same replicas. */
  hasOneReplicaSet: boolean
  /** Number of keys that the page shows. If it only `counts` them, `keys` stays empty. */
  count: number
  readonly keys: Uint8Array[]
  readonly found: Found[]
  bytes: number
  /** Number of dead keys that replicas have sent. They send them while it is below `deadWanted`. */
  dead: number
  deadWanted: number
  receipt: Receipt | undefined
}

/** Why the page cannot take a key. `unreadable`: a replica has sent a malformed record. */
type Obstacle = 'undecided' | 'unreadable'

/** Maximum keys in a response that is merged with others. Merging takes about a millisecond. */
export const keysPerRequest = 256

export function needsValues({ scope, valuesOf, hasOutlines, wantsStates }: OpenPage): boolean {
  return scope.values || (valuesOf !== undefined && (wantsStates || !hasOutlines))
}

/** Returns whether the page has reached its limit of keys or bytes. */
export function isPageFull({ count, limit, bytes }: OpenPage): boolean {
  return count >= limit || bytes >= Limits.listResponseBytesMax
}

export class PageFiller {
  readonly #records = new ListedRecords()
  readonly #self: string
  readonly #clock: Pick<Clock, 'epochMs'>

  /** `self` is this node. */
  constructor(self: string, clock: Pick<Clock, 'epochMs'>) {
    this.#self = self
    this.#clock = clock
  }

  /**
   * Adds the keys of `page.partition`, and advances the position of the page. Returns whether it
   * has taken `all` of the partition or a `part`, or why it has stopped before a key.
   */
  takePartition(page: OpenPage, read: ReplicaSetRead): 'all' | 'part' | Obstacle {
    const { partition } = page
    const counted = takeCounted(page)
    if (counted !== undefined) return counted
    // Fast path: most partitions have no keys with the prefix.
    if (addsNothing(read, partition, page.receipt)) return advanceTo(page, undefined)
    const pages = read.responses.map((response) => pageOf(response, partition))
    const receipt = addReceipt(page, read, pages)
    const isSole = read.nodes.length === 1 && read.nodes[0] === this.#self
    const { keys, reach } = mergePages(pages, page.scope.bounds?.isReverse, keepsResponse(page, isSole))
    const nowMs = this.#clock.epochMs()
    for (let index = 0; index < keys.length; index++) {
      const merged = keys[index]!
      const taken = this.#takeKey(page, merged, receipt, nowMs, isSole)
      if (taken === 'undecided' || taken === 'unreadable') return taken
      page.after = merged.key
      page.wantsStates = false
      // After the last key of a partition, fall through, so that the cursor moves to the next one.
      const isLast = index === keys.length - 1 && reach === undefined
      if (taken === 'shown' && isPageFull(page) && !staysWhole(page, read) && !isLast) return 'part'
    }
    return advanceTo(page, reach)
  }

  #takeKey(
    page: OpenPage,
    merged: MergedKey,
    receipt: Receipt,
    nowMs: number,
    isSole: boolean,
  ): 'shown' | 'dead' | Obstacle {
    const { key } = merged
    if (merged.mayBeDeleted) {
      // Each repeated round wastes the keys that a replica has skipped beyond this one. So ask for
      // more dead keys each time, which keeps such rounds rare.
      page.deadWanted = 4 * page.dead + keysPerRequest
      return readAgainFrom(page, key)
    }
    // If this node is the only replica, it leaves out the set of a key that it knows to be live.
    if (isSole && !page.scope.values && merged.sets[0]!.start === merged.sets[0]!.end) return show(page, key)
    const set = this.#records.loadJoin(merged)
    if (set === 'lacksValue') return readAgainFrom(page, key)
    if (set instanceof SunwiseError) return 'unreadable'
    const bytes = liveBytesOf(this.#records.record, nowMs, page.valuesOf)
    if (bytes === 'unreadable') return bytes
    if (bytes === 'undecided') {
      page.wantsStates = true
      return readAgainFrom(page, key)
    }
    if (bytes === 'dead' && !page.withDeleted) {
      page.dead++
      return 'dead'
    }
    const valueBytes = bytes === 'dead' ? 0 : bytes
    if (page.scope.values) {
      const record = keepsResponse(page, isSole) ? set : listedSetOf(pooledCopyOf(set.u8, set.start, set.end))
      const isAgreed = set === merged.sets[0] && merged.sets.length + merged.valueless.length === receipt.acks
      page.found.push({ record, partition: page.partition, valueBytes, receipt, isAgreed })
    }
    if (!page.counts) page.bytes += valueBytes
    return show(page, key)
  }
}

/** Adds the counts on which the replicas of a round of tallies agree, up to the first on which they do not. */
export function takeTallies(page: OpenPage, round: readonly ReplicaSetRead[]): void {
  for (const read of new Set(round))
    addReceipt(
      page,
      read,
      read.responses.map((response) => pageOf(response, read.partition)),
    )
  page.agreed!.compare(page.partition, round, page.valuesOf !== undefined)
  takeAllCounted(page)
}

/** Passes the next partitions, as long as their keys are counted already. */
export function takeAllCounted(page: OpenPage): void {
  while (takeCounted(page) === 'all');
}

/** Like `takePartition`, but returns undefined unless replicas have agreed on the count of the partition. */
function takeCounted(page: OpenPage): 'all' | 'part' | undefined {
  const counted = page.agreed?.take(page.partition)
  if (counted === undefined) return undefined
  page.count += counted.keys
  return advanceTo(page, counted.end)
}

/** Returns the receipt of a partition, and makes that of the page no stronger. */
function addReceipt(page: OpenPage, read: ReplicaSetRead, pages: readonly ReplicaPage[]): Receipt {
  const receipt = receiptOf(read, pages)
  page.receipt = page.receipt === undefined ? receipt : leastReceipt(page.receipt, receipt)
  return receipt
}

/**
 * Whether the page refers to a replica's response instead of copying from it. That keeps the whole
 * response in memory. So it is done only if the page shows all of it: no other node's response may
 * end the round earlier, and the replica must have skipped the dead keys, which it cannot if only
 * their values tell.
 */
function keepsResponse({ scope, valuesOf, hasOneReplicaSet }: OpenPage, isSole: boolean): boolean {
  return isSole && hasOneReplicaSet && scope.values && valuesOf === undefined
}

/** Returns the total size of a record's live values, which is 0 for an outline. */
function liveBytesOf(record: KeyRecord, nowMs: number, valuesOf?: ValuesOfRecord): number | 'dead' | Obstacle {
  const { set, cursor } = record
  if (valuesOf === undefined && set === undefined) return cursor.isLive(nowMs) ? cursor.value.length : 'dead'
  const { versions } = record
  if (valuesOf !== undefined && versions.some(({ value }) => value.length === stateHeadBytes)) {
    if (versions.length > 1) return 'undecided'
    return isLive(versions[0]!, nowMs) && !isEmptyAt(versions[0]!.value, 0) ? 0 : 'dead'
  }
  const live = valuesOf ? valuesOf(record, nowMs) : versions.filter((version) => isLive(version, nowMs))
  if (live === undefined) return 'unreadable'
  return live.length === 0 ? 'dead' : live.reduce((bytes, { value }) => bytes + value.length, 0)
}

function show(page: OpenPage, key: Uint8Array): 'shown' {
  if (page.counts && page.hasReservedKeys && isReservedKey(key)) return 'shown'
  page.count++
  if (page.counts) return 'shown'
  page.keys.push(key)
  page.bytes += key.length
  return 'shown'
}

/** Makes the next round begin at a key on which replicas differ, after the dead keys before it. */
function readAgainFrom(page: OpenPage, key: Uint8Array): 'undecided' {
  page.wantsAllValues = true
  page.after = positionBefore(key, page.scope.bounds?.isReverse)
  return 'undecided'
}

/** Continues after the key `reach`. Without one, continues in the next partition. */
function advanceTo(page: OpenPage, reach: Uint8Array | undefined): 'all' | 'part' {
  page.after = reach
  if (reach !== undefined) return 'part'
  page.partition++
  return 'all'
}

/** Returns whether the page takes all keys returned for a partition, even beyond its limit. */
function staysWhole({ wholePartitions }: OpenPage, { nodes }: ReplicaSetRead): boolean {
  return wholePartitions && nodes.length === 1
}
