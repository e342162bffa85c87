/**
 * Hinted handoff (Dynamo, section 4.6): stores the writes that a replica missed until they are
 * delivered. Each hint is a record in a shard of this node (engine/shard/hint-record.ts), so it
 * survives a restart. Memory holds only its target and key (hint-queues.ts).
 *
 * There are two kinds. If this node is a replica of the key, its own hint names only the key, and
 * delivery sends the key's current versions. If this node is a **fallback**, which keeps a copy in
 * place of an unreachable replica, the hint contains the version set, and may be the only copy of
 * the write. A hint goes through these states:
 *
 *   stored     The record is in the shard. A fallback acknowledges a write only then.
 *              A replica's own hint is written in the background.
 *   waiting    The target is unreachable, or the hint is still queued.
 *   in flight  The record and this node's own version set are read, merged and sent.
 *   dropped    The target has it and no new write arrived. The record is deleted, then the hint.
 *
 * A hint may be sent twice or late, because the target merges it. So a failed delivery is simply
 * retried. If its target is no longer a replica of the key, the current replicas get hints of their
 * own. If the partition has moved away from this node, a hint that names only the key has nothing
 * to send. The next exchange between the new replicas then repairs the target.
 *
 * Memory is limited to `bytesMax`. Beyond that, a replica's own hint is dropped and its partition
 * is marked dirty, so that it is soon compared with the target (repair-tracker.ts). A fallback's
 * hint is refused, because a receipt would report it as a copy. After a restart, hints are loaded
 * as space allows (hint-loader.ts). Dirty flags do not survive a restart, but all partitions are
 * compared again then.
 *
 * A hint older than `ageMsMax` is dropped once a replica has its data. A replica's own hint already
 * meets that condition. A fallback's hint first goes to another replica.
 *
 * The target of a hint may be a whole site (../site-links.ts). One replica there then relays it.
 *
 * Sending waits for the repair budget, and each response starts the next hints. A window limits the
 * hints in flight to each target (repair-window.ts). A node that returns gets hints from all other
 * nodes at once, which could overload it. So the window shrinks while the target is down, and
 * whenever a hint fails.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { type Durability, RepairLimits } from '../../config.ts'
import { type HintKey, mergeHintValues } from '../../engine/shard/hint-record.ts'
import { emptyRecord } from '../../engine/storage/portable-record.ts'
import type { Clock } from '../../env.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import { partitionOfKey } from '../../model/slots.ts'
import { nodesOf } from '../quorum.ts'
import { CallError } from '../replica/peer-calls.ts'
import type { HintSink, MergeRequest, ReplicaCall } from '../replica/replica.ts'
import { type ReplicaMap, siteOfTarget } from '../replica/replica-map.ts'
import type { ReplicaPlans, SiteReplicas } from '../replica/replica-plan.ts'
import type { Replicas } from '../replica/replicas.ts'
import { HintLoader } from './hint-loader.ts'
import { type Hint, HintQueues, nextWaiting } from './hint-queues.ts'
import { HintedCounters } from './hinted-counters.ts'
import type { ListedHint, LocalHints } from './local-hints.ts'
import type { RepairBudget } from './repair-budget.ts'
import type { RepairTracker } from './repair-tracker.ts'

export type HintStoreOptions = {
  /** Id of this node. */
  readonly self: string
  readonly clock: Clock
  readonly localHints: LocalHints
  readonly replicaMap: () => ReplicaMap
  readonly replicaPlans: Pick<ReplicaPlans, 'of' | 'relayOf' | 'avoidRelay'>
  /** Records what targets miss, and marks partitions dirty whose hints were dropped. */
  readonly tracker: Pick<RepairTracker, 'missed' | 'markDirty'>
  readonly budget: Pick<RepairBudget, 'throttle'>
  readonly bucketOf: (id: number) => ResolvedBucket | undefined
  /** Whether a bucket with this id existed and was deleted. */
  readonly isRetiredBucket: (id: number) => boolean
  /** Whether the hints for a target count as too old at once. Default: for none. */
  readonly givesUpOn?: (target: string) => boolean
  readonly replicas: Pick<Replicas, 'of' | 'own'>
  /** Durability for buckets that set none. */
  readonly durability: Durability
  /** Maximum size of all hints. Default: `RepairLimits.hintBytesMax`. */
  readonly bytesMax?: number | undefined
  /** Maximum age of a hint. Default: `RepairLimits.hintAgeMsMax`. */
  readonly ageMsMax?: number
}

const responseTimeoutMs = 5000
const ownCall: ReplicaCall = { purpose: 'handoff', timeoutMs: responseTimeoutMs }
/** A hint without a response after this time counts as lost. */
const deliveryTimeoutMs = 2500
const retryMs = 1000
/**
 * Maximum number of hints in flight for a target that is no longer a replica. `#sweep` starts
 * those, so the target's window does not limit them.
 */
const reassignedMax = 16
/**
 * A search for hints to deliver ends after this number of hints that it could not send. Every
 * response starts a search, which must not visit a long queue of delayed hints each time.
 */
const skipsMax = 64
/** Hints checked per tick for age and assignment. */
const sweptMax = 256

/** The versions that a hint delivers. `isAllLocal`: they all come from this node's own replica. */
type HintData = { readonly set: Uint8Array; readonly isAllLocal: boolean }

/** Why a hint is removed, named after the counter that it raises. */
type DropReason = 'delivered' | 'droppedOld' | 'droppedMoved' | 'droppedDeleted'

export class HintStore implements HintSink {
  readonly #options: HintStoreOptions
  readonly #loader: HintLoader
  readonly #hints: HintQueues
  readonly #ageMsMax: number
  readonly hinted = new HintedCounters()
  #sweepCursor: Iterator<Hint> | undefined
  readonly counters = {
    /** All hints stored, including those of earlier process runs. */
    kept: 0,
    delivered: 0,
    /**
     * Dropped because there was no space, because they were too old, because other nodes now own
     * the key and have the data, or because the bucket was deleted.
     */
    droppedFull: 0,
    droppedOld: 0,
    droppedMoved: 0,
    droppedDeleted: 0,
  }

  constructor(options: HintStoreOptions) {
    this.#options = options
    this.#hints = new HintQueues(options.bytesMax ?? RepairLimits.hintBytesMax)
    this.#ageMsMax = options.ageMsMax ?? RepairLimits.hintAgeMsMax
    this.#loader = new HintLoader({ localHints: options.localHints, take: (listed) => this.#addLoaded(listed) })
  }

  /** Number of hints in memory. */
  get count(): number {
    return this.#hints.count
  }

  /** Whether the shards may hold hints that are not in memory yet. */
  get isLoading(): boolean {
    return !this.#loader.isDone
  }

  get bytes(): number {
    return this.#hints.bytes
  }

  /** Returns the number of hints by target. */
  counts(): readonly (readonly [target: string, count: number])[] {
    return [...this.#hints.byTarget].map(([target, { count }]): [string, number] => [target, count])
  }

  /** Returns the monotonic time of the oldest write that waits for each target. */
  oldestMs(): ReadonlyMap<string, number> {
    const oldest = new Map<string, number>()
    for (const { target, sinceMs } of this.#hints.all())
      oldest.set(target, Math.min(sinceMs, oldest.get(target) ?? sinceMs))
    return oldest
  }

  /** Returns a function that counts how many of the present hints with a version set are left. */
  watchCopies(): () => number {
    const copies = [...this.#hints.all().filter(({ setBytes }) => setBytes > 0)].reverse()
    return () => {
      // Hints are delivered in their order, so this visits few of them.
      while (copies.length > 0 && this.#hints.find(copies.at(-1)!) !== copies.at(-1)) copies.pop()
      return copies.length
    }
  }

  /**
   * Loads hints of earlier process runs without delivering any, while this node waits for its
   * rollback check (rollback-check.ts). The checks of other nodes need the counters in these hints,
   * so nodes that start together would otherwise wait for each other.
   */
  load(): void {
    this.#loader.tick(this.#options.clock.monotonicMs())
  }

  /** Delivers hints and loads those of earlier process runs. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.#loader.tick(nowMs)
    this.#sweep(nowMs)
    for (const target of this.#hints.byTarget.keys()) this.#deliverTo(target, nowMs)
  }

  // Store hints.

  /** Adds a hint that names only the key, because `target` missed a write that this node has. */
  missed(target: string, bucketId: number, key: Uint8Array): void {
    const { tracker, clock } = this.#options
    const partition = partitionOfKey(key)
    const nodes = this.#nodesOf(target, partition)
    for (const node of nodes) tracker.missed(partition, node)
    const present = this.#hints.find({ target, bucketId, key })
    // The stored hint is enough: its delivery will read the key's state, which includes this write.
    if (present?.isWaiting && present.isStored) {
      present.latestMs = clock.monotonicMs()
      return
    }
    // A hint in flight was read before this write. It gets a new revision, so that it is sent
    // again, and its record is written again, because a delete of that record may be under way.
    // Only a waiting hint whose record is being written right now needs no further write.
    const hint = this.#put(present, { target, bucketId, key }, 0)
    if (hint === undefined) {
      this.counters.droppedFull++
      for (const node of nodes) tracker.markDirty(partition, node, clock.monotonicMs())
    } else if (!hint.isStoring || !hint.isWaiting) this.#storeKey(hint)
  }

  /**
   * Handles a write that this node's own shard missed. That shard could not store a hint either, so
   * an exchange must fetch the key from `holder`, a replica that has it.
   */
  missedHere(holder: string, key: Uint8Array): void {
    this.#options.tracker.markDirty(partitionOfKey(key), holder)
  }

  /** Stores a hint with its version set, as a fallback or for a site. Calls `done` when the shard responds. */
  keep(
    target: string,
    bucketId: number,
    key: Uint8Array,
    set: Uint8Array,
    durability: Durability,
    done: (error: SunwiseError | undefined, isDurable: boolean) => void,
  ): void {
    // A site's hint is sent to a replica that has the write (../site-links.ts). If that is this
    // node and the set cannot be stored, a hint that names only the key is enough. That cannot
    // fail, so the caller gets no error. A replica plan's `self` is 0 if this node is not a
    // replica.
    const isHeld =
      siteOfTarget(target) !== undefined && this.#options.replicaPlans.of(partitionOfKey(key), 'site').self !== 0
    this.#store({ target, bucketId, key }, set, durability, (error, isDurable) => {
      if (error !== undefined && isHeld) this.missed(target, bucketId, key)
      done(isHeld ? undefined : error, isDurable)
    })
  }

  /** Stores a hint that must not be lost. Passes an error to `done` if that fails. */
  #store(
    about: HintKey,
    set: Uint8Array | undefined,
    durability: Durability,
    done: (error: SunwiseError | undefined, isDurable: boolean) => void,
  ): void {
    if (set !== undefined) this.hinted.record(partitionOfKey(about.key), set)
    const present = this.#hints.find(about)
    const hint = this.#put(present, about, set?.length ?? 0)
    if (hint === undefined) {
      const message = `Cannot store a hint for ${about.target}: hints already use ${this.#hints.bytes} bytes`
      return done(new SunwiseError('OVERLOADED', message, { outcome: 'none' }), false)
    }
    const { revision } = hint
    hint.isStoring = true
    this.#options.localHints.keep(hint, set, durability, responseTimeoutMs, (error, held) => {
      hint.isStoring = false
      if (held !== undefined) {
        hint.isStored = true
        return done(undefined, held.isDurable)
      }
      // Forget the hint only if it is new, was certainly not written, and no other write or
      // delivery uses it. Otherwise it stays, because delivering it is harmless.
      if (present === undefined && error!.outcome === 'none' && hint.revision === revision && hint.isWaiting)
        this.#forget(hint)
      done(error, false)
    })
  }

  /** Writes the record of a hint that names only its key. No request waits for this. */
  #storeKey(hint: Hint): void {
    const bucket = this.#options.bucketOf(hint.bucketId)
    const durability = bucket?.durability ?? this.#options.durability
    hint.isStoring = true
    this.#options.localHints.keep(hint, undefined, durability, responseTimeoutMs, (_, held) => {
      hint.isStoring = false
      hint.isStored = held !== undefined
    })
  }

  /** Adds a hint of an earlier process run. Returns false if there is no space for it now. */
  #addLoaded({ target, bucketId, key, storedAtMs, set }: ListedHint): boolean {
    const setBytes = set.length
    if (setBytes > 0) this.hinted.record(partitionOfKey(key), set)
    const present = this.#hints.find({ target, bucketId, key })
    if (present !== undefined) {
      // The hint was known by its key alone. Its record has a set that may exist nowhere else.
      this.#hints.raiseSetBytes(present, setBytes)
      return true
    }
    const ageMs = Math.max(0, this.#options.clock.epochMs() - storedAtMs)
    const hint = this.#put(undefined, { target, bucketId, key }, setBytes, ageMs)
    if (hint !== undefined) hint.isStored = true
    return hint !== undefined
  }

  /** Adds or updates a hint in memory. Returns undefined if there is no space. */
  #put(present: Hint | undefined, about: HintKey, setBytes: number, ageMs = 0): Hint | undefined {
    const hint = this.#hints.put(present, about, setBytes, this.#options.clock.monotonicMs() - ageMs)
    if (present === undefined && hint !== undefined) this.counters.kept++
    return hint
  }

  // Deliver hints.

  /** Sends hints to a target, within its limit. */
  #deliverTo(target: string, nowMs: number): void {
    const queue = this.#hints.byTarget.get(target)
    if (queue === undefined) return
    const replicaMap = this.#options.replicaMap()
    if (!(queue.site === undefined ? replicaMap.isAlive(target) : replicaMap.isSiteAlive(queue.site))) {
      queue.window.shrink()
      queue.cursor = undefined
      return
    }
    let skipsLeft = Math.min(skipsMax, queue.waiting.size)
    while (skipsLeft > 0 && queue.busy < queue.window.size) {
      const hint = nextWaiting(queue)
      if (hint === undefined) return
      if (hint.notBeforeMs <= nowMs) this.#deliver(hint, nowMs)
      if (hint.isWaiting) skipsLeft--
    }
  }

  /** Starts to deliver a hint to its target, or to the current replicas of the key. */
  #deliver(hint: Hint, nowMs: number): void {
    this.#hints.begin(hint)
    const bucket = this.#options.bucketOf(hint.bucketId)
    if (bucket === undefined) {
      // This node may not know the bucket yet. Keep the hint until it is too old.
      if (!this.#options.isRetiredBucket(hint.bucketId)) return this.#hints.wait(hint, nowMs + retryMs)
      return this.#drop(hint, 'droppedDeleted')
    }
    const { revision } = hint
    if (!this.#isTargetReplica(hint)) {
      // The site was removed. The replicas in this site have the write, or hints of their own.
      if (siteOfTarget(hint.target) !== undefined) return this.#drop(hint, 'droppedMoved')
      return this.#readData(hint, (data) => {
        if (data === undefined) this.#retryLater(hint)
        else this.#reassign(hint, revision, bucket, data)
      })
    }
    this.#send(hint, hint.target, bucket)
  }

  /** Sends the data of a hint that is marked as in flight. */
  #send(hint: Hint, to: string, bucket: ResolvedBucket): void {
    const { replicas, replicaPlans, budget, clock } = this.#options
    const { revision } = hint
    const readMs = clock.monotonicMs()
    const isRelayed = siteOfTarget(to) !== undefined
    const site = isRelayed ? this.#siteOf(to, partitionOfKey(hint.key)) : undefined
    const node = isRelayed ? site && replicaPlans.relayOf(site, hint.attempts++) : to
    if (node === undefined) return this.#retryLater(hint)
    this.#readData(hint, (data) => {
      if (data === undefined) return this.#retryLater(hint)
      const call: ReplicaCall = { purpose: 'handoff', timeoutMs: deliveryTimeoutMs, throttle: budget.throttle('hints') }
      const { window } = this.#hints.byTarget.get(hint.target)!
      window.raise(data.set.length)
      replicas.of(node).merge({ ...this.#mergeOf(hint, bucket, data.set), isRelayed }, call, (error, response) => {
        if (response !== undefined) {
          window.grow()
          // The relay reached less than a majority of its site. If it failed now, the other
          // replicas there would lack the write, and this hint would be gone. So an exchange must
          // confirm it.
          if (response.isDegraded === true) this.#markDirty(hint)
          // If the hint stays because of a newer write, the target now lacks only writes from after
          // the read. Without this, the reported lag of a busy key would grow forever.
          if (to === hint.target) hint.sinceMs = readMs
          hint.ackedRevision = revision
          return this.#responded(hint, revision, to)
        }
        window.shrink()
        if (!(error instanceof CallError)) this.#retryLater(hint)
        // If a relay refused and its site has another, the next attempt uses that one. Any other
        // refusal counts as a response: this hint is delayed, and the next ones start.
        else if (error.reason === 'refused' && site !== undefined && replicaPlans.avoidRelay(site, node))
          this.#retryLater(hint)
        else if (error.reason === 'refused') this.#responded(hint, revision, to, error)
        // A hint that timed out has waited long enough, so it may be sent again at once.
        else if (error.reason === 'timeout') this.#hints.wait(hint, clock.monotonicMs())
        else this.#retryLater(hint)
      })
    })
  }

  /**
   * Handles a node's response to a hint. `revision` is the value of `hint.revision` when it was
   * sent. If that has changed, the target lacks a newer write, and the hint is sent again. If
   * `from` is not the target, `#expire` has passed the data to another replica.
   */
  #responded(hint: Hint, revision: number, from: string, failure?: SunwiseError): void {
    const nowMs = this.#options.clock.monotonicMs()
    if (failure !== undefined) this.#hints.wait(hint, nowMs + retryMs)
    else if (hint.revision !== revision) this.#hints.wait(hint, nowMs)
    else this.#drop(hint, hint.target === from ? 'delivered' : 'droppedOld')
    this.#deliverTo(hint.target, nowMs)
  }

  #retryLater(hint: Hint): void {
    this.#hints.wait(hint, this.#options.clock.monotonicMs() + retryMs)
  }

  #mergeOf({ bucketId, key }: Hint, bucket: ResolvedBucket, set: Uint8Array): MergeRequest {
    return { bucketId, key, set, durability: bucket.durability ?? this.#options.durability }
  }

  /**
   * Reads a hint's data: the set in its record, merged with that of this node's own replica.
   * Undefined if it cannot be read now.
   */
  #readData(hint: Hint, done: (data: HintData | undefined) => void): void {
    const { localHints, replicas } = this.#options
    const { bucketId, key } = hint
    localHints.read(hint, responseTimeoutMs, (_, read) => {
      if (read === undefined) return done(undefined)
      replicas.own.read({ bucketId, key }, ownCall, (_error, held) => {
        if (held === undefined) return done(undefined)
        const set = read.hint?.set
        // An empty set adds nothing to a merge and needs no delivery.
        const own = isEmptySet(held.set) ? undefined : held.set
        const merged = set !== undefined && own !== undefined ? mergeHintValues(set, own) : (set ?? own)
        done({ set: merged ?? emptyRecord, isAllLocal: set === undefined })
      })
    })
  }

  // Handle hints that are old, or whose target has lost the key.

  /** Checks some hints. Drops old ones, and reassigns those whose target is no longer a replica. */
  #sweep(nowMs: number): void {
    this.#sweepCursor ??= this.#hints.all()
    for (let count = 0; count < sweptMax; count++) {
      const { value: hint, done } = this.#sweepCursor.next()
      if (done === true) {
        this.#sweepCursor = undefined
        return
      }
      if (!hint.isWaiting || hint.notBeforeMs > nowMs) continue
      if (nowMs - hint.latestMs > this.#ageMsMax || this.#givesUp(hint)) {
        this.#expire(hint)
      } else if (!this.#isTargetReplica(hint)) {
        if (this.#hints.byTarget.get(hint.target)!.busy >= reassignedMax) continue
        // This hint is dropped only after the hints for the new replicas are stored. If there is no
        // space for those, a full store could never free any, so the data goes to one replica.
        if (this.#hints.hasCapacityFor(hint, this.#replicasOf(hint).length)) this.#deliver(hint, nowMs)
        else this.#expire(hint)
      } else if (!hint.isStored && !hint.isStoring) this.#storeKey(hint)
    }
  }

  /** A hint for an unknown bucket cannot go to another replica, so it stays. */
  #givesUp({ target, bucketId }: Hint): boolean {
    return this.#options.givesUpOn?.(target) === true && this.#options.bucketOf(bucketId) !== undefined
  }

  /** Drops an old hint once a replica has its data. Exchanges then repair the target. */
  #expire(hint: Hint): void {
    const { self, replicaMap } = this.#options
    const bucket = this.#options.bucketOf(hint.bucketId)
    const replicaNodes = this.#replicasOf(hint)
    const to = replicaNodes.includes(self)
      ? self
      : replicaNodes.find((replica) => replica !== hint.target && replicaMap().isAlive(replica))
    // After a restart, a new write can create a hint that names only the key, while the loader has
    // not reached its record yet. That record may have a set that exists nowhere else.
    if (hint.setBytes === 0 && this.isLoading) return
    // No replica can take the data now, and this may be its only copy, so the hint stays.
    if (bucket !== undefined && to === undefined && hint.setBytes > 0) return
    this.#hints.begin(hint)
    // No data is lost if the bucket was deleted, or if the hint names only a key. In the latter
    // case this node's replica has the key's versions, or has handed them over.
    if (bucket === undefined || hint.setBytes === 0) return this.#drop(hint, 'droppedOld')
    this.#send(hint, to!, bucket)
  }

  /**
   * Passes the data to all current replicas of the key. Other nodes get hints of their own, this
   * node's replica merges it. The old hint is dropped once all of them have it.
   */
  #reassign(hint: Hint, revision: number, bucket: ResolvedBucket, { set, isAllLocal }: HintData): void {
    const { self, replicas } = this.#options
    const { bucketId, key } = hint
    const durability = bucket.durability ?? this.#options.durability
    const replicaNodes = this.#replicasOf(hint)
    // The loop itself counts as one, because a callback may run before the loop has ended.
    let left = 1
    let failed = false
    const settle = (error: SunwiseError | undefined): void => {
      failed ||= error !== undefined
      if (--left > 0) return
      if (!failed) hint.ackedRevision = revision
      if (failed) this.#retryLater(hint)
      else if (hint.revision !== revision) this.#hints.wait(hint, this.#options.clock.monotonicMs())
      else this.#drop(hint, 'droppedMoved')
    }
    if (!isEmptySet(set)) {
      for (const replica of replicaNodes) {
        left++
        // A hint without a set is delivered from this node's replica. That works only if the
        // replica has all the data, and stays on this node.
        const isKeyEnough = isAllLocal && replicaNodes.includes(self)
        const about = { target: replica, bucketId, key }
        if (replica !== self) this.#store(about, isKeyEnough ? undefined : set, durability, settle)
        else if (isAllLocal) settle(undefined)
        else replicas.own.merge(this.#mergeOf(hint, bucket, set), ownCall, settle)
      }
    }
    settle(undefined)
  }

  // Drop hints.

  /** Whether the rules in the header allow dropping a hint. */
  #mayDrop(hint: Hint, reason: DropReason): boolean {
    if (hint.ackedRevision === hint.revision) return true
    if (reason === 'droppedDeleted') return this.#options.isRetiredBucket(hint.bucketId)
    if (reason === 'droppedMoved') return siteOfTarget(hint.target) !== undefined
    if (reason !== 'droppedOld') return false
    if (hint.setBytes === 0) return !this.isLoading
    const ageMs = this.#options.clock.monotonicMs() - hint.latestMs
    return ageMs > this.#ageMsMax && this.#options.bucketOf(hint.bucketId) === undefined
  }

  /** Removes a hint's record, then the hint itself unless a new write arrived meanwhile. */
  #drop(hint: Hint, reason: DropReason): void {
    assert(!hint.isWaiting, 'Only a hint in flight may be dropped')
    assert(this.#mayDrop(hint, reason), 'A hint must stay until a replica has its data')
    const { revision } = hint
    this.#options.localHints.drop(hint, responseTimeoutMs, (error) => {
      const nowMs = this.#options.clock.monotonicMs()
      const isGone = error === undefined && hint.revision === revision
      // The record may be gone despite the error. A new write then stores it again.
      if (error !== undefined) hint.isStored = false
      this.#hints.wait(hint, nowMs + retryMs)
      if (isGone) {
        this.counters[reason]++
        // The target never got this write, so an exchange must bring it.
        if (reason === 'droppedOld') this.#markDirty(hint)
        this.#forget(hint)
      }
      // Start the next hint only after a success. If the shard refuses every request, each drop
      // would fail synchronously and start the next, and thousands of hints would overflow the
      // stack.
      if (error === undefined) this.#deliverTo(hint.target, nowMs)
    })
  }

  /** Removes a waiting hint from memory. */
  #forget(hint: Hint): void {
    this.#hints.remove(hint)
    // If loading resumed as soon as one hint fits, the loader would read a whole page for each.
    if (this.#hints.isHalfEmpty) this.#loader.resumeLoading()
  }

  /** Marks the hint's partition dirty for its target, so that an exchange soon repairs the write. */
  #markDirty({ target, key, sinceMs }: Hint): void {
    const partition = partitionOfKey(key)
    for (const node of this.#nodesOf(target, partition)) {
      // The tracker is only in memory, so it has not recorded the missed writes of earlier process
      // runs.
      this.#options.tracker.missed(partition, node)
      this.#options.tracker.markDirty(partition, node, sinceMs)
    }
  }

  // Find the nodes behind a target.

  /** Returns the replicas of a partition in the site that a target names. Undefined if it has none. */
  #siteOf(target: string, partition: number): SiteReplicas | undefined {
    return this.#options.replicaPlans.of(partition, 'site').otherSites.find((site) => site.target === target)
  }

  /** Returns the nodes that get a target's hints for a partition. */
  #nodesOf(target: string, partition: number): readonly string[] {
    return siteOfTarget(target) === undefined ? [target] : (this.#siteOf(target, partition)?.nodes ?? [])
  }

  #replicasOf({ bucketId, key }: HintKey): readonly string[] {
    const { bucketOf, replicaMap } = this.#options
    return bucketOf(bucketId) === undefined ? [] : nodesOf(replicaMap().writersOf(partitionOfKey(key), 'everySite'))
  }

  /** Whether the target still holds the key. The hint remembers that until the epoch changes. */
  #isTargetReplica(hint: Hint): boolean {
    const { epoch } = this.#options.replicaMap()
    if (hint.epoch === epoch) return true
    const { target, key } = hint
    const isReplica =
      siteOfTarget(target) === undefined
        ? this.#replicasOf(hint).includes(target)
        : this.#siteOf(target, partitionOfKey(key)) !== undefined
    if (isReplica) hint.epoch = epoch
    return isReplica
  }
}

function isEmptySet(set: Uint8Array): boolean {
  return set.length === emptyRecord.length
}
