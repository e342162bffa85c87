/**
 * One exchange: compares a partition of this node with a peer's replica and repairs the keys that
 * differ. anti-entropy.ts describes the protocol and schedules the pairs.
 *
 * An exchange ends exactly once: when it is complete, by `cut`, or when a response is missing. A
 * late response can still merge versions into a key, which is harmless.
 */
import { ByteReader, ByteWriter, equalBytes, keyText, noBytes } from '../../base/bytes.ts'
import type { Durability } from '../../config.ts'
import { CompareVerb } from '../../shard/command.ts'
import { decodeSet, emptyRecord } from '../../storage/portable-record.ts'
import { recordVersionCount } from '../../storage/record.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import { isLeaf, leafOfNode, treeArity } from '../../versions/hash-tree.ts'
import { covers } from '../../versions/version-set.ts'
import { lacksCapacity } from '../quorum.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import { comparedNodesMax } from '../replica/partition-messages.ts'
import type { ReplicaCall } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { ResolvedBucket } from '../requests.ts'
import type { OversizedKeys } from './oversized-keys.ts'
import type { RepairBudget } from './repair-budget.ts'
import type { Begun } from './repair-tracker.ts'
import type { RepairWindow } from './repair-window.ts'

/** A move waits until the peer has all data of this node (push), or the reverse (pull). */
export type Direction = 'push' | 'pull'

export type ExchangeOptions = {
  readonly replicas: Pick<Replicas, 'of' | 'own'>
  /** Reads and updates the dot sets of this node's partitions. */
  readonly localShards: Pick<LocalShards, 'compare'>
  readonly budget: Pick<RepairBudget, 'throttle'>
  readonly oversized?: Pick<OversizedKeys, 'record'>
  readonly bucketOf: (id: number) => ResolvedBucket | undefined
  /** Whether a bucket with this id existed and was deleted. */
  readonly isRetiredBucket: (id: number) => boolean
  readonly durability: Durability
  readonly actors: ActorRegistry
  /** Number of keys that all exchanges of this node are repairing. */
  readonly underWay: { keys: number }
  /**
   * Limits `underWay.keys`. Each exchange may always repair one key, so that none waits for others.
   */
  readonly window: Pick<RepairWindow, 'size' | 'record'>
  /** Whether the peer is in another site. It then passes what it gets on to the other replicas there. */
  readonly isToOtherSite?: boolean
  /** Called when many keys differ. Returns true if a transfer brings them, which ends the exchange. */
  readonly leaveToTransfer: (partition: number, peer: string) => boolean
  /** Called when this node has lost data of the partition, before anything is compared. */
  readonly resyncing: (exchange: ReplicaExchange) => void
  /** Called once, when the exchange has ended. */
  readonly ended: (exchange: ReplicaExchange) => void
}

type KeyDifference = {
  readonly bucketId: number
  readonly key: Uint8Array
  readonly isThere: boolean
}

type ListedKey = { readonly bucketId: number; readonly key: Uint8Array; readonly low: number; readonly high: number }

/** Timeout for each request of an exchange. */
export const responseTimeoutMs = 3000
/** With more differing nodes in one level of the tree, a transfer is faster than an exchange. */
const largeDiffNodes = 64
/** After this number of keys that it could not repair, an exchange leaves the rest to the next. */
const failedKeysMax = 64

const root = [0]

export class ReplicaExchange {
  readonly #options: ExchangeOptions
  readonly #call: ReplicaCall
  readonly begun: Begun
  /** Whether the next exchange may start without a pause. */
  readonly isUrgent: boolean
  readonly #wanted: Direction | undefined
  /**
   * Whether this node may lack data of the peer, or the peer data of this node. The peer's dot set
   * is joined only if this node lacks nothing.
   */
  lacksHere = false
  lacksThere = false
  /** Whether the exchange stopped early, because too many keys failed. */
  isCut = false
  /** Whether anything differed. */
  isDiffering = false
  isPeerResyncing = false
  /** Identifies the data loss from which this replica recovers. 0: none. */
  generation = 0
  /** Number of keys repaired. */
  repaired = 0
  #isEnded = false
  /** What this node knows to be stable (versions/stability.ts). */
  #stable: Uint8Array = noBytes
  /** The peer's dot set, taken before its tree was read. */
  #dotSet: Uint8Array = noBytes
  /**
   * Identifies the peer's run and its data losses when it sent the dot set. If this changes, the
   * peer may have lost data that the dot set covers.
   */
  #bootId: number | undefined
  #keysLeft: KeyDifference[] = []
  /** Differing tree nodes that did not fit in one request. Each list is from one level. */
  #nodesLeft: (readonly number[])[] = []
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

  get partition(): number {
    return this.begun.partition
  }

  get peer(): string {
    return this.begun.peer
  }

  /**
   * Starts the exchange. The shard responds in order, so any data loss is known before the
   * comparison.
   */
  begin(): void {
    this.#options.localShards.compare(
      CompareVerb.resync,
      this.partition,
      noBytes,
      responseTimeoutMs,
      (_error, bytes) => {
        if (this.#isEnded) return
        if (bytes === undefined) return this.cut()
        this.generation = new ByteReader(bytes).u32()
        if (this.generation > 0) this.#options.resyncing(this)
      },
    )
    // Both sides merge what they know to be stable, so that their trees cover the same data.
    this.#options.localShards.compare(
      CompareVerb.joinStable,
      this.partition,
      noBytes,
      responseTimeoutMs,
      (_, stable) => {
        if (this.#isEnded) return
        if (stable === undefined) return this.cut()
        this.#stable = stable
        this.#descend(root)
      },
    )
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
    this.#options.ended(this)
  }

  /** Compares the children of tree nodes and descends into those that differ. */
  #descend(nodes: readonly number[]): void {
    this.#both('children', numbersOf(nodes), (own, theirs) => {
      const differing: number[] = []
      if (own.length !== theirs.length || own.length !== nodes.length * treeArity * 8) return this.cut()
      for (const [index, node] of nodes.entries()) {
        for (let child = 0; child < treeArity; child++) {
          const at = (index * treeArity + child) * 8
          if (!equalBytes(own, at, theirs, at, 8)) differing.push(node * treeArity + 1 + child)
        }
      }
      if (differing.length === 0) return this.#advance()
      this.isDiffering = true
      if (differing.length > largeDiffNodes && this.#options.leaveToTransfer(this.partition, this.peer))
        return this.cut()
      this.#follow(differing)
    })
  }

  /** Continues with differing nodes, as many as fit in one request. */
  #follow(differing: readonly number[]): void {
    if (differing.length > comparedNodesMax) this.#nodesLeft.push(differing.slice(comparedNodesMax))
    const followed = differing.slice(0, comparedNodesMax)
    if (isLeaf(followed[0]!)) this.#compareLeaves(followed)
    else this.#descend(followed)
  }

  #compareLeaves(nodes: readonly number[]): void {
    const leaves = nodes.map(leafOfNode)
    this.#both('leafKeys', numbersOf(leaves), (own, theirs) => {
      const mine = listOf(own)
      const others = listOf(theirs)
      if (mine === undefined || others === undefined) return this.cut()
      const covered = Math.min(mine.covered, others.covered)
      if (covered === 0) return this.cut()
      if (covered < leaves.length) this.#nodesLeft.push(nodes.slice(covered))
      this.#keysLeft = differencesOf(mine.keys, others.keys, new Set(leaves.slice(0, covered)))
      this.#repairKeys()
    })
  }

  #advance(): void {
    const next = this.#nodesLeft.pop()
    if (next === undefined) this.#finish()
    else this.#follow(next)
  }

  /**
   * Whether too many keys have failed. If one side is full, the next exchange would fail on the same
   * keys. So an exchange for a move or a resync continues until the other side has everything.
   */
  get #shouldStop(): boolean {
    const mustFinish = this.#isOneFull && (this.#wanted !== undefined || this.generation > 0)
    return this.#failedKeys >= failedKeysMax && !mustFinish
  }

  /** Whether a key crosses to the peer's site once for all its replicas. Moves and resyncs need the peer's own errors. */
  get #isRelayed(): boolean {
    return (
      this.#options.isToOtherSite === true &&
      this.#wanted === undefined &&
      this.generation === 0 &&
      !this.isPeerResyncing
    )
  }

  /** Sends the same request to this node's replica and to the peer. */
  #both(of: 'children' | 'leafKeys', numbers: Uint8Array, done: (own: Uint8Array, theirs: Uint8Array) => void): void {
    const { partition, peer } = this
    const { localShards, replicas } = this.#options
    let own: Uint8Array | undefined
    let theirs: Uint8Array | undefined
    const settle = (): void => {
      if (own !== undefined && theirs !== undefined && !this.#isEnded) done(own, theirs)
    }
    const wantsDotSet = this.#dotSet.length === 0
    const request = { partition, of, numbers, stable: wantsDotSet ? this.#stable : undefined }
    const compareOwn = (): void =>
      replicas.own.compare({ ...request, stable: undefined }, this.#call, (_error, response) => {
        if (response === undefined) return this.cut()
        own = response.result
        settle()
      })
    replicas.of(peer).compare(request, this.#call, (_error, response) => {
      if (this.#isEnded) return
      if (response === undefined) return this.cut()
      theirs = response.result
      if (!wantsDotSet) return response.bootId === this.#bootId ? settle() : this.cut()
      this.#dotSet = response.dotSet
      this.#bootId = response.bootId
      this.isPeerResyncing = response.isResyncing
      this.#stable = noBytes
      // The peer's tree leaves out what the peer knows to be stable. This tree must do the same.
      localShards.compare(CompareVerb.joinStable, partition, response.stable, responseTimeoutMs, (error) => {
        if (error !== undefined) this.cut()
      })
      compareOwn()
    })
    if (!wantsDotSet) compareOwn()
  }

  #repairKeys(): void {
    // A key may fail at once, as all do when the peer is gone. The running loop then takes the next
    // one, because there may be thousands and recursion would be too deep.
    if (this.#isBeginning) return
    this.#isBeginning = true
    const { underWay, window } = this.#options
    while (!this.#isEnded && !this.#shouldStop && (this.#inFlight === 0 || underWay.keys < window.size)) {
      const difference = this.#keysLeft.pop()
      if (difference === undefined) break
      const bucket = this.#options.bucketOf(difference.bucketId)
      if (bucket === undefined) {
        // The data of a deleted bucket is gone, and the peer will learn of the deletion. If this
        // node does not know the bucket yet, it lacks data that the dot set would cover.
        if (!this.#options.isRetiredBucket(difference.bucketId)) this.lacksHere = this.lacksThere = true
        continue
      }
      this.#inFlight++
      underWay.keys++
      this.#repair(bucket, difference, (isHere, isThere) => {
        this.#inFlight--
        underWay.keys--
        if (isHere && isThere) this.repaired++
        else this.#failedKeys++
        if (!isHere) this.lacksHere = true
        if (!isThere) this.lacksThere = true
        if (!this.#isEnded) this.#repairKeys()
      })
    }
    this.#isBeginning = false
    if (this.#isEnded || this.#inFlight > 0) return
    if (this.#keysLeft.length === 0) return this.#advance()
    this.isCut = true
    this.cut()
  }

  /**
   * Merges the peer's versions of a key here, then sends the result to the peer, which merges it.
   * If there is no space for the first step, the second still runs, so that a full node can hand
   * over its data.
   */
  #repair(bucket: ResolvedBucket, difference: KeyDifference, done: (isHere: boolean, isThere: boolean) => void): void {
    const { replicas, durability } = this.#options
    const { own } = replicas
    const peer = replicas.of(this.peer)
    const where = { bucketId: bucket.id, key: difference.key }
    const merge = { ...where, durability: bucket.durability ?? durability }
    const push = (theirs: Uint8Array, isHere: boolean): void =>
      own.read(where, this.#call, (_error, held) => {
        if (held === undefined) return done(false, false)
        const { set } = held
        this.#options.window.record(Math.max(set.length, theirs.length))
        // Do not send back what the peer already has.
        const isThereToo = isHere
          ? set.length === theirs.length && equalBytes(set, 0, theirs, 0, theirs.length)
          : this.#hasSeen(theirs, set)
        if (recordVersionCount(set, 0) === 0 || isThereToo) return done(isHere, true)
        peer.merge({ ...merge, set, isRelayed: this.#isRelayed }, this.#call, (error) => {
          if (error !== undefined && lacksCapacity(error.code)) this.#isOneFull = true
          done(isHere, error === undefined)
        })
      })
    const pull = (set: Uint8Array): void =>
      own.merge(
        { ...merge, set },
        this.#call,
        (error) => {
          if (error !== undefined && !lacksCapacity(error.code)) return done(false, false)
          if (error !== undefined) this.#isOneFull = true
          if (error?.code === 'VERSION_SET_TOO_LARGE') this.#options.oversized?.record(this.partition)
          push(set, error === undefined)
        },
        this.#dotSet,
      )
    // If the peer has seen a version but no longer stores it, the version was deleted there.
    if (!difference.isThere) return pull(emptyRecord)
    peer.read(where, this.#call, (_error, response) => {
      if (response === undefined || response.bootId !== this.#bootId) done(false, false)
      else pull(response.set)
    })
  }

  /** Whether the vector of `theirs` covers all versions of `own`. */
  #hasSeen(theirs: Uint8Array, own: Uint8Array): boolean {
    const { indexOf } = this.#options.actors
    const [knowing, known] = [theirs, own].map((set) => decodeSet(set, 0, set.length, indexOf))
    if (typeof knowing !== 'object' || typeof known !== 'object') return false
    return known.versions.every(({ actor, counter }) => covers(knowing.vector, actor, counter))
  }

  #finish(): void {
    if (this.lacksHere) return this.#end()
    // The shard refuses the dot set after a newer loss of data, which the dot set would hide.
    const writer = new ByteWriter(4 + this.#dotSet.length)
    writer.u32(this.generation)
    writer.raw(this.#dotSet)
    this.#options.localShards.compare(
      CompareVerb.joinDotSet,
      this.partition,
      writer.toBytes(),
      responseTimeoutMs,
      (error) => {
        if (error !== undefined && !lacksCapacity(error.code) && error.code !== 'OVERLOADED') return this.cut()
        this.lacksHere = error !== undefined
        this.#end()
      },
    )
  }
}

function numbersOf(numbers: readonly number[]): Uint8Array {
  const bytes = new Uint8Array(2 * numbers.length)
  for (const [index, number] of numbers.entries()) {
    bytes[2 * index] = number
    bytes[2 * index + 1] = number >>> 8
  }
  return bytes
}

type LeafList = { readonly covered: number; readonly keys: ReadonlyMap<string, ListedKey & { readonly leaf: number }> }

/** Decodes the keys of a response to `leafKeys`. Undefined if it is malformed. */
function listOf(bytes: Uint8Array): LeafList | undefined {
  const reader = new ByteReader(bytes)
  const covered = reader.u16()
  const keys = new Map<string, ListedKey & { readonly leaf: number }>()
  while (!reader.failed && reader.remaining > 0) {
    const leaf = reader.u16()
    const keyBytes = reader.u16()
    const bucketId = reader.u32()
    const low = reader.u32()
    const high = reader.u32()
    const key = reader.raw(keyBytes)
    keys.set(nameOf(bucketId, key), { leaf, bucketId, key, low, high })
  }
  return reader.failed ? undefined : { covered, keys }
}

/** Returns the keys in these leaves that differ or that only one side has. */
function differencesOf(mine: LeafList['keys'], theirs: LeafList['keys'], leaves: ReadonlySet<number>): KeyDifference[] {
  const differences: KeyDifference[] = []
  for (const [name, { leaf, bucketId, key, low, high }] of mine) {
    if (!leaves.has(leaf)) continue
    const other = theirs.get(name)
    if (other?.low === low && other.high === high) continue
    differences.push({ bucketId, key, isThere: other !== undefined })
  }
  for (const [name, { leaf, bucketId, key }] of theirs) {
    if (leaves.has(leaf) && !mine.has(name)) differences.push({ bucketId, key, isThere: true })
  }
  return differences
}

/** Whether a set has no versions, so that there is nothing to send. */
function nameOf(bucketId: number, key: Uint8Array): string {
  return `${bucketId}:${keyText(key)}`
}
