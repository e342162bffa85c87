/**
 * One exchange: compares a partition of this node with a peer's replica and repairs the keys that
 * differ. anti-entropy.ts describes the protocol and schedules the pairs.
 *
 *   comparing roots --- differ ---> waiting --- search ---> searching, repairing keys
 *         | equal                                                 | complete
 *         +-----------------> joining the peer's dot set <--------+
 *
 * An exchange ends exactly once: when it is complete, by `cut`, or when a request fails. A late
 * response can still merge versions into a key, which is harmless.
 */
import { assert } from '../../base/assert.ts'
import { isSameBytes, u32Bytes } from '../../base/bytes.ts'
import type { Durability } from '../../config.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import { decodeSet, emptyRecord } from '../../engine/storage/portable-record.ts'
import { versionCountAt } from '../../engine/storage/record.ts'
import type { Clock } from '../../env.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import type { ActorRegistry } from '../../model/versions/actor-registry.ts'
import { covers } from '../../model/versions/version-set.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type { Summary } from '../replica/partition-messages.ts'
import type { ReplicaCall } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import { lacksCapacity } from '../request-errors.ts'
import type { OversizedKeys } from './oversized-keys.ts'
import type { RepairBudget } from './repair-budget.ts'
import type { Begun } from './repair-tracker.ts'
import type { RepairWindow } from './repair-window.ts'
import { type KeyDifference, TreeSearch } from './tree-search.ts'

/**
 * A move of a partition to other nodes waits until the peer has all data of this node (push), or
 * the reverse (pull).
 */
export type Direction = 'push' | 'pull'

/** The parts of this node that exchanges use. */
export type ExchangeParts = {
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of' | 'own'>
  /** Reads and updates the dot sets of this node's partitions. */
  readonly localShards: Pick<LocalShards, 'compare'>
  readonly budget: Pick<RepairBudget, 'throttle'>
  readonly oversized?: Pick<OversizedKeys, 'record'>
  readonly bucketOf: (id: number) => ResolvedBucket | undefined
  /** Whether a bucket with this id existed and was deleted. */
  readonly isRetiredBucket: (id: number) => boolean
  readonly durability: Durability
  /** Called when many keys differ. Returns true if a transfer brings them, which ends the exchange. */
  readonly leaveToTransfer: (partition: number, peer: string) => boolean
}

export type ExchangeOptions = ExchangeParts & {
  readonly actors: ActorRegistry
  /** Number of keys that all exchanges with the same `window` are repairing. */
  readonly underWay: { keys: number }
  /** Limits `underWay.keys`. Each exchange may always repair one key, so that none waits for others. */
  readonly window: Pick<RepairWindow, 'size' | 'record'>
  /** Whether the peer is in another site. It may then relay the keys to the other replicas there. */
  readonly isToOtherSite?: boolean
  /** Called when this node has lost data of the partition, before anything is compared. */
  readonly resyncing: (exchange: ReplicaExchange) => void
  /** Called if the roots are not known to be equal. The exchange waits for a call of `search`. */
  readonly differs: (exchange: ReplicaExchange) => void
  /** Called once, when the exchange has ended. */
  readonly ended: (exchange: ReplicaExchange) => void
}

/** Timeout for each request of an exchange. */
export const responseTimeoutMs = 3000
/** After this number of keys that it could not repair, an exchange leaves the rest to the next. */
const failedKeysMax = 64

/** Whether this node (`isHere`) and the peer (`isThere`) now have the other's versions of a key. */
type RepairedSides = { readonly isHere: boolean; readonly isThere: boolean }

const onNeitherSide: RepairedSides = { isHere: false, isThere: false }

export class ReplicaExchange {
  readonly #options: ExchangeOptions
  readonly #call: ReplicaCall
  readonly begun: Begun
  /**
   * Whether a move or a dirty pair, which is two replicas known or likely to differ, waits for this
   * exchange or for its partition.
   */
  isUrgent: boolean
  readonly #wanted: Direction | undefined
  /**
   * Whether this node may lack data of the peer, or the peer data of this node. The peer's dot set
   * is joined only if this node lacks nothing.
   */
  lacksHere = false
  lacksThere = false
  /** Whether the exchange stopped early, because too many keys failed. */
  isCut = false
  isPeerResyncing = false
  /** Identifies the data loss from which this replica recovers. 0: none. */
  generation = 0
  /** Number of keys repaired. */
  repaired = 0
  #isEnded = false
  /**
   * The peer's summary. Its dot set is older than everything that the exchange reads from the peer.
   * Its **boot id** is a number that changes when the peer restarts or loses data. After a change,
   * the peer may lack data that the dot set covers.
   */
  #theirs!: Summary
  #isOwnResyncing = false
  #search: TreeSearch | undefined
  #keysLeft: KeyDifference[] = []
  /** Whether one side is out of space. Some differences then remain. */
  #isOneFull = false
  #failedKeys = 0
  #inFlight = 0
  #isBeginning = false

  constructor(begun: Begun, isUrgent: boolean, options: ExchangeOptions, wanted?: Direction) {
    this.begun = begun
    this.#wanted = wanted
    this.isUrgent = isUrgent
    this.#options = options
    const throttle = options.budget.throttle(isUrgent ? 'moves' : 'exchanges')
    this.#call = { purpose: 'repair', timeoutMs: responseTimeoutMs, throttle }
  }

  /** Whether the move that waits for this exchange can continue. */
  get hasSucceeded(): boolean {
    return this.#wanted === 'push' ? !this.lacksThere : this.#wanted === 'pull' && !this.lacksHere
  }

  /** Whether any data was left out. */
  get isPartial(): boolean {
    return this.lacksHere || this.lacksThere
  }

  /** Whether the replicas differed by more than the writes in flight. */
  get isDiffering(): boolean {
    return this.#search?.hasFound === true
  }

  get partition(): number {
    return this.begun.partition
  }

  /** Known once the roots were compared. */
  get peerBootId(): number | undefined {
    return this.#theirs.bootId
  }

  get peer(): string {
    return this.begun.peer
  }

  /** Call this first, so that any data loss is known before the comparison. */
  onOwnSummary({ generation, isResyncing }: Summary): void {
    if (this.#isEnded) return
    this.generation = generation
    this.#isOwnResyncing = isResyncing
    if (generation > 0) this.#options.resyncing(this)
  }

  /** Ends the exchange if the roots are equal. Otherwise it waits for its search. */
  onRoots(own: Summary, theirs: Summary, areEqual: boolean): void {
    if (this.#isEnded) return
    // The replica lost data, or ended its resync, between the two summaries of this exchange.
    if (own.generation !== this.generation) return this.cut()
    this.#theirs = theirs
    this.isPeerResyncing = theirs.isResyncing
    if (!areEqual) this.#options.differs(this)
    // Equal dot sets are not joined, because a join writes to the log, even on an idle node.
    else if (isSameBytes(own.dotSet, theirs.dotSet)) this.#end()
    else this.#finish()
  }

  /** Finds and repairs the differences. `isDirty`: one replica is known to lack writes. */
  search(isDirty: boolean): void {
    const { partition, peer } = this
    const { clock, replicas, leaveToTransfer } = this.#options
    this.#search = new TreeSearch({
      clock,
      partition,
      own: replicas.own,
      peer: replicas.of(peer),
      call: this.#call,
      bootId: this.#theirs.bootId,
      stable: this.#theirs.stable,
      isResyncing: this.#isOwnResyncing,
      expectsDifferences: isDirty || this.#isOwnResyncing || this.isPeerResyncing,
      leaveToTransfer: () => leaveToTransfer(partition, peer),
      found: (keys) => {
        this.#keysLeft = keys
        this.#repairKeys()
      },
      ended: (isComplete) => (isComplete ? this.#finish() : this.cut()),
    })
    this.#search.begin()
  }

  tick(nowMs: number): void {
    this.#search?.tick(nowMs)
  }

  /** Ends the exchange and discards its findings. */
  cut(): void {
    this.lacksHere = true
    this.lacksThere = true
    this.#end()
  }

  #end(): void {
    if (this.#isEnded) return
    this.#isEnded = true
    this.#search?.stop()
    this.#options.ended(this)
  }

  /**
   * Whether too many keys have failed. If one side is full, the next exchange would fail on the
   * same keys. So an exchange for a move or a resync continues until the other side has everything.
   */
  get #shouldStop(): boolean {
    return this.#failedKeys >= failedKeysMax && !(this.#isOneFull && this.#isForMoveOrResync)
  }

  get #isForMoveOrResync(): boolean {
    return this.#wanted !== undefined || this.generation > 0
  }

  /**
   * Whether the peer relays each key to the other replicas of its site, so that the key crosses the
   * link only once. Moves and resyncs do not relay, because they must learn whether the peer itself
   * stored the key.
   */
  get #isRelayed(): boolean {
    return this.#options.isToOtherSite === true && !this.#isForMoveOrResync && !this.isPeerResyncing
  }

  #repairKeys(): void {
    // A key may fail synchronously, as all do when the peer is down, and its callback calls this
    // method again. The running loop then takes the next key, because recursing through thousands
    // of keys would overflow the stack.
    if (this.#isBeginning) return
    this.#isBeginning = true
    const { underWay, window } = this.#options
    while (!this.#isEnded && !this.#shouldStop && (this.#inFlight === 0 || underWay.keys < window.size)) {
      const difference = this.#keysLeft.pop()
      if (difference === undefined) break
      const bucket = this.#options.bucketOf(difference.bucketId)
      if (bucket === undefined) {
        // The key of a deleted bucket needs no repair: the peer will learn of the deletion. But if
        // this node has not learned of a new bucket yet, it lacks the key. Joining the peer's dot
        // set would then make the key count as deleted, so the exchange is marked as partial.
        if (!this.#options.isRetiredBucket(difference.bucketId)) this.lacksHere = this.lacksThere = true
        continue
      }
      this.#inFlight++
      underWay.keys++
      this.#repair(bucket, difference, ({ isHere, isThere }) => {
        this.#inFlight--
        underWay.keys--
        if (isHere && isThere) this.repaired++
        else if (!isThere || this.#wanted !== 'push') this.#failedKeys++
        if (!isHere) this.lacksHere = true
        if (!isThere) this.lacksThere = true
        if (!this.#isEnded) this.#repairKeys()
      })
    }
    this.#isBeginning = false
    if (this.#isEnded || this.#inFlight > 0) return
    if (this.#keysLeft.length === 0) return this.#search!.next()
    this.isCut = true
    this.cut()
  }

  /**
   * Merges the peer's versions of a key here, then sends the result to the peer, which merges it.
   * If there is no space for the first step, the second still runs, so that a full node can hand
   * over its data.
   */
  #repair(bucket: ResolvedBucket, difference: KeyDifference, done: (repaired: RepairedSides) => void): void {
    const { replicas, durability } = this.#options
    const { own } = replicas
    const peer = replicas.of(this.peer)
    const where = { bucketId: bucket.id, key: difference.key }
    const merge = { ...where, durability: bucket.durability ?? durability }
    const push = (theirs: Uint8Array, isHere: boolean): void =>
      own.read(where, this.#call, (_error, held) => {
        if (held === undefined) return done(onNeitherSide)
        const { set } = held
        this.#options.window.record(Math.max(set.length, theirs.length))
        // Do not send back what the peer already has. If the merge here failed for lack of space,
        // the sets differ anyway, so the test is whether the peer has seen all versions of this
        // node.
        const isThereToo = isHere ? isSameBytes(set, theirs) : this.#hasSeen(theirs, set)
        // A record without versions is in no tree, so the peer never requests it. It must still be
        // sent if the peer has versions, because its vector may be the only evidence that they were
        // replaced.
        const hasNews = versionCountAt(set, 0) > 0 || (versionCountAt(theirs, 0) > 0 && !isSameBytes(set, emptyRecord))
        if (!hasNews || isThereToo) return done({ isHere, isThere: true })
        peer.merge({ ...merge, set, isRelayed: this.#isRelayed }, this.#call, (error) => {
          if (error !== undefined && lacksCapacity(error.code)) this.#isOneFull = true
          done({ isHere, isThere: error === undefined })
        })
      })
    const pull = (set: Uint8Array): void =>
      own.merge(
        { ...merge, set },
        this.#call,
        (error) => {
          if (error !== undefined && !lacksCapacity(error.code)) return done(onNeitherSide)
          if (error !== undefined) this.#isOneFull = true
          if (error?.code === 'VERSION_SET_TOO_LARGE') this.#options.oversized?.record(this.partition)
          push(set, error === undefined)
        },
        this.#theirs.dotSet,
      )
    const fetch = (): void => {
      // The peer lacks the key, so an empty set is merged under the peer's dot set. That removes
      // the versions here that the peer has seen and no longer stores, because they were deleted
      // there.
      if (!difference.isThere) return pull(emptyRecord)
      peer.read(where, this.#call, (_error, response) => {
        // With a new boot id, the peer may have lost versions that its earlier dot set covers. A
        // merge under that dot set would delete them here too.
        if (response === undefined || response.bootId !== this.#theirs.bootId) done(onNeitherSide)
        else pull(response.set)
      })
    }
    // The merge needs this node's record. Reading it first charges its block to the budget, and
    // leaves it in the cache for the shard.
    if (difference.isHere) return own.read(where, this.#call, fetch)
    if (this.#wanted !== 'push') return fetch()
    // A node that hands over a partition fetches no key that it lacks. After a move was rolled back
    // for lack of space, those keys would fill its disk.
    own.read(where, this.#call, (_error, held) => {
      if (held === undefined || !isSameBytes(held.set, emptyRecord)) fetch()
      else done({ isHere: false, isThere: true })
    })
  }

  /** Whether the vector of `theirs` covers all versions of `own`. */
  #hasSeen(theirs: Uint8Array, own: Uint8Array): boolean {
    const { indexOf } = this.#options.actors
    const [knowing, known] = [theirs, own].map((set) => decodeSet(set, 0, set.length, indexOf))
    if (typeof knowing !== 'object' || typeof known !== 'object') return false
    return known.versions.every(({ actor, counter }) => covers(knowing.vector, actor, counter))
  }

  /**
   * Joins the peer's dot set, and ends the exchange. Skips the join if this node may lack a key,
   * because a write that the dot set covers and the data lacks counts as deleted.
   */
  #finish(): void {
    if (this.lacksHere) return this.#end()
    assert(this.#inFlight + this.#keysLeft.length === 0, 'An exchange must repair all keys before it joins a dot set')
    // The shard refuses the join if the generation has changed. The replica has then lost data
    // again, and the dot set would cover writes that it no longer has.
    const payload = u32Bytes(this.generation, this.#theirs.dotSet)
    this.#options.localShards.compare(CompareVerb.joinDotSet, this.partition, payload, responseTimeoutMs, (error) => {
      // A shard that is only full or overloaded has lost no data. What the peer received still
      // counts, so that a full node can hand over its partitions.
      if (error !== undefined && !lacksCapacity(error.code) && error.code !== 'OVERLOADED') return this.cut()
      this.lacksHere = error !== undefined
      this.#end()
    })
  }
}
