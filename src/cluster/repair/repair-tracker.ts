/**
 * Records how this node's replicas compare with those of other nodes. Anti-entropy uses this to
 * choose what to compare first, and moves to learn when data has arrived. Each pair of a partition
 * and a peer is in one of four states:
 *
 * unknown   They were not compared in this process run. After a start everything is compared again,
 *           so the tracker is not stored.
 * equal     Both sides have all writes that either had before `asOfMs`. A complete exchange proved
 *           it, and the peer has missed no write that this node coordinated since.
 * behind    The peer has missed a write since that exchange began. `equalAsOfMs` still holds, and
 *           later writes have hints.
 * dirty     A hint was dropped, or an exchange could not repair all it found. Only another
 *           exchange can settle this. Dirty pairs are compared first.
 *
 * Only a complete exchange that began after a pair became dirty clears the flag. An exchange that
 * began earlier may have passed the key before the peer missed its write.
 *
 * The tracker has at most one entry for each pair.
 */
import type { Clock } from '../../env.ts'

/** The state of a partition on this node and one peer. */
export type RepairStatus = {
  readonly state: 'unknown' | 'equal' | 'behind' | 'dirty'
  /** Wall-clock time. Both sides have all writes that either had then. Undefined: not known. */
  readonly equalAsOfMs: number | undefined
}

type Entry = {
  equalAsOfMs: number | undefined
  /** Monotonic start time of the last exchange that received all of the peer's data. -1: none. */
  receivedMs: number
  /**
   * Start epochs of the last exchange that received all of the peer's data (`receivedIn`), and of
   * the last that sent all of this node's data (`sentIn`). 0: none.
   */
  receivedIn: number
  sentIn: number
  /** The peer's boot id for the partition in the last complete exchange, and that exchange's start epoch. */
  equalWith: { readonly bootId: number; readonly epoch: number } | undefined
  /**
   * Sequence numbers of the last missed write and of the last `markDirty`. 0: none since the last
   * complete exchange.
   */
  missed: number
  dirtiedAt: number
  /** Monotonic time of the oldest write that the peer may lack and that has no hint. Infinite: none is known. */
  lacksSinceMs: number
}

/** An exchange that has begun. */
export type Begun = {
  readonly partition: number
  readonly peer: string
  readonly epoch: number
  readonly number: number
  readonly asOfMs: number
  readonly monotonicMs: number
}

export type DirtyPair = { readonly partition: number; readonly peer: string }

const unknown: RepairStatus = { state: 'unknown', equalAsOfMs: undefined }
/** The part of an entry that exchanges have proved, before the first one. */
const nothingProved = { equalAsOfMs: undefined, receivedMs: -1, receivedIn: 0, sentIn: 0, equalWith: undefined }

export class RepairTracker {
  readonly #clock: Clock
  /** By partition and peer. */
  readonly #entries = new Map<number, Map<string, Entry>>()
  readonly #dirtyPairs = new Map<string, DirtyPair>()
  /** Last sequence number. It orders missed writes, dirty flags and exchanges. */
  #number = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Pairs to compare first. The least recently tried pair comes first. */
  get dirtyPairs(): Iterable<DirtyPair> {
    return this.#dirtyPairs.values()
  }

  get dirtyCount(): number {
    return this.#dirtyPairs.size
  }

  /** Records that a peer missed a write for which there is a hint. */
  missed(partition: number, peer: string): void {
    this.#entryOf(partition, peer).missed = ++this.#number
  }

  /**
   * Marks a pair for comparison, for example because a peer missed a write and there is no hint.
   * `sinceMs` is then the monotonic time of that write.
   */
  markDirty(partition: number, peer: string, sinceMs = Number.POSITIVE_INFINITY): void {
    const name = pairName(partition, peer)
    const entry = this.#entryOf(partition, peer)
    entry.dirtiedAt = ++this.#number
    entry.lacksSinceMs = Math.min(entry.lacksSinceMs, sinceMs)
    if (!this.#dirtyPairs.has(name)) this.#dirtyPairs.set(name, { partition, peer })
  }

  /**
   * Moves a dirty pair behind the others, because the pair cannot be compared now. Removes it if
   * `isKept` is false, because the pair no longer exists.
   */
  postpone({ partition, peer }: DirtyPair, isKept: boolean): void {
    const name = pairName(partition, peer)
    const pair = this.#dirtyPairs.get(name)
    this.#dirtyPairs.delete(name)
    if (isKept && pair !== undefined) this.#dirtyPairs.set(name, pair)
    else if (!isKept) this.#entries.get(partition)?.delete(peer)
  }

  /** Removes everything about a partition whose data was dropped here. */
  forget(partition: number): void {
    for (const peer of this.#entries.get(partition)?.keys() ?? []) this.#dirtyPairs.delete(pairName(partition, peer))
    this.#entries.delete(partition)
  }

  /** Discards all proofs, because this node may have lost data of any partition. */
  invalidate(): void {
    for (const peers of this.#entries.values()) for (const entry of peers.values()) Object.assign(entry, nothingProved)
  }

  begin(partition: number, peer: string, epoch: number): Begun {
    const [asOfMs, monotonicMs] = [this.#clock.epochMs(), this.#clock.monotonicMs()]
    return { partition, peer, epoch, number: ++this.#number, asOfMs, monotonicMs }
  }

  /** Records an exchange that was complete in one direction only. `isSent`: from here to the peer. */
  oneWay({ partition, peer, epoch, monotonicMs }: Begun, isSent: boolean): void {
    const entry = this.#entryOf(partition, peer)
    if (isSent) {
      entry.sentIn = epoch
      return
    }
    entry.receivedIn = epoch
    entry.receivedMs = monotonicMs
  }

  /**
   * Returns the start epoch of the last exchange that was complete in one direction.
   * `isSent`: from here to the peer. 0: none.
   */
  exchangedIn(partition: number, peer: string, isSent: boolean): number {
    const entry = this.#entries.get(partition)?.get(peer)
    return (isSent ? entry?.sentIn : entry?.receivedIn) ?? 0
  }

  /** Returns whether an exchange from `sinceEpoch` on brought all data that the peer had under this boot id. */
  hasReceived(partition: number, peer: string, bootId: number, sinceEpoch: number): boolean {
    const last = this.#entries.get(partition)?.get(peer)?.equalWith
    return last !== undefined && last.bootId === bootId && last.epoch >= sinceEpoch
  }

  /** Records a complete exchange. */
  equal({ partition, peer, epoch, number, asOfMs, monotonicMs }: Begun, bootId?: number): void {
    const name = pairName(partition, peer)
    const entry = this.#entryOf(partition, peer)
    entry.equalAsOfMs = asOfMs
    entry.equalWith = bootId === undefined ? undefined : { bootId, epoch }
    entry.receivedMs = monotonicMs
    entry.receivedIn = epoch
    entry.sentIn = epoch
    // A write that was missed during the exchange still counts, and so does a newer dirty flag. The
    // peer then lacks only writes from after the start of the exchange.
    if (entry.missed < number) entry.missed = 0
    entry.lacksSinceMs =
      entry.dirtiedAt >= number ? Math.max(entry.lacksSinceMs, monotonicMs) : Number.POSITIVE_INFINITY
    if (entry.dirtiedAt >= number) return
    entry.dirtiedAt = 0
    this.#dirtyPairs.delete(name)
  }

  /** Returns whether an exchange that began at `monotonicMs` or later brought all data of the peer here. */
  hasReceivedSince(partition: number, peer: string, monotonicMs: number): boolean {
    return (this.#entries.get(partition)?.get(peer)?.receivedMs ?? -1) >= monotonicMs
  }

  /** Returns since when a peer may lack writes that have no hint, in monotonic time. Infinite: none is known. */
  lacksSinceMs(partition: number, peer: string): number {
    return this.#entries.get(partition)?.get(peer)?.lacksSinceMs ?? Number.POSITIVE_INFINITY
  }

  statusOf(partition: number, peer: string): RepairStatus {
    const entry = this.#entries.get(partition)?.get(peer)
    if (entry === undefined) return unknown
    const { equalAsOfMs, missed, dirtiedAt } = entry
    if (dirtiedAt > 0) return { state: 'dirty', equalAsOfMs }
    if (missed > 0) return { state: 'behind', equalAsOfMs }
    return { state: equalAsOfMs === undefined ? 'unknown' : 'equal', equalAsOfMs }
  }

  #entryOf(partition: number, peer: string): Entry {
    const peers = this.#entries.get(partition) ?? new Map<string, Entry>()
    let entry = peers.get(peer)
    if (entry === undefined) {
      entry = { ...nothingProved, missed: 0, dirtiedAt: 0, lacksSinceMs: Number.POSITIVE_INFINITY }
      this.#entries.set(partition, peers.set(peer, entry))
    }
    return entry
  }
}

/** Returns a key for maps of pairs. */
export function pairName(partition: number, peer: string): string {
  return `${partition} ${peer}`
}
