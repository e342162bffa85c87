/**
 * The store of one shard. It combines the memtable (arena and index), the commit log, the recycler
 * and the tables.
 *
 * To write, the shard thread calls `lookup` for the key, calls `allocate`, encodes the new record
 * there and calls `stage`. `commit` writes the open group to the log, syncs if a staged record
 * requires it, and publishes the records in order.
 *
 *   ordinals of staged records:   published <= written <= staged
 *
 * Each staged record gets the next ordinal. Say the three counts are 5, 7 and 8. Readers then see
 * the records 0 to 4, records 5 and 6 are in the log and wait for a sync, and 7 is in the open
 * group.
 *
 * Readers see a record only once it is published. In `sync` mode they therefore never see a write
 * that a crash could undo.
 *
 * After the start, the sections of the class follow the steps of a write. log-replay.ts fills the
 * memtable at the start, and store-maintenance.ts does the work in the background.
 */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { HashSeed } from '../../base/hashing/key-hash.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'
import { hintBucketId, StorageLimits } from '../../config.ts'
import type { Crc32, Disk, Done } from '../../env.ts'
import type { DotSet } from '../../model/versions/dot-set.ts'
import { type ActorId, emptyVersionSet, type VersionSet } from '../../model/versions/version-set.ts'
import { TopicTable } from '../notifications/topic-table.ts'
import { FilePin } from './file-pin.ts'
import { FoundRecord } from './found-record.ts'
import { CommitLog } from './log/commit-log.ts'
import { LogActors } from './log/log-actors.ts'
import { encodeActors, encodeTimes, sizeOfLargestRecord } from './log/log-control.ts'
import { isBefore, type LogPosition, type LogSeal, type LogSecret } from './log/log-group.ts'
import type { Recovered, RecoveredLog } from './log/log-recovery.ts'
import { LoggedTimes } from './log/logged-times.ts'
import { SharedSyncedEnd } from './log/synced-ends.ts'
import { segmentHead } from './log-metadata.ts'
import { replayLog } from './log-replay.ts'
import { ManualCompaction } from './manual-compaction.ts'
import { Arena, slabWordMask, wordsPerSlabBits } from './memory/arena.ts'
import { HashIndex } from './memory/hash-index.ts'
import { LiveRecords } from './memory/live-records.ts'
import { StagedRecords } from './memory/staged-records.ts'
import { Ingests } from './partitions/ingests.ts'
import { PartitionPasses } from './partitions/partition-passes.ts'
import { ShardPartitions } from './partitions/shard-partitions.ts'
import { bucketIdAt, type DecodedValues, decodeRecord, keyBytesAt, recordHeaderBytes, slotAt } from './record.ts'
import { ControlWord } from './shard-memory.ts'
import { Flusher } from './space/flusher.ts'
import { type AllocationKind, MemoryBudget, type MemoryBudgetOptions, segmentNotReady } from './space/memory-budget.ts'
import { Purger } from './space/purger.ts'
import { Recycler } from './space/recycler.ts'
import { StoreMaintenance } from './store-maintenance.ts'
import type { LoadedBlock } from './tables/reads/loaded-blocks.ts'
import { Seek } from './tables/reads/table-finder.ts'
import { Tables, type TablesOptions } from './tables/tables.ts'

export type ShardStoreOptions = MemoryBudgetOptions & {
  readonly disk: Disk
  readonly directory: string
  readonly crc32: Crc32
  readonly logSecret: LogSecret
  readonly hashSeed: HashSeed
  readonly shard: number
  /** The actor under which this process run writes. */
  readonly actor: ActorId
  readonly preallocate: boolean
  readonly syncIntervalMs: number
  /** Up to where the catalog says that the log was synced. */
  readonly syncedEnd?: LogPosition | undefined
  readonly partitionOfSlot: (slot: number) => number
  /** Whether a bucket was deleted. Its records are dropped when the store comes across them. */
  readonly isRetiredBucket: (bucketId: number) => boolean
  /** Partitions that may lack data that other nodes have: see shard-partitions.ts. */
  readonly resyncList?: readonly number[]
  /** Tables hold the data that does not fit into memory. */
  readonly tables: TablesOptions
}

/** Callbacks to the shard of a store. */
export type StoreEvents = {
  /** All records with ordinals below `throughOrdinal` are visible, and as durable as requested. */
  readonly published: (throughOrdinal: number) => void
  /** The records with ordinals from `from` on failed. They will not become visible in this process run. */
  readonly failed: (from: number, error: SunwiseError) => void
}

export class ShardStore {
  readonly options: ShardStoreOptions
  readonly #events: StoreEvents
  readonly #control: Int32Array
  /** The control block, for its words that hold floats. */
  readonly #positions: Float64Array
  readonly #syncedEnd: SharedSyncedEnd

  // The data in memory.
  readonly arena: Arena
  readonly index: HashIndex
  /** Counts of the records that the index points to. */
  readonly live: LiveRecords
  /** Records that wait for publication. */
  readonly staged: StagedRecords

  // The log.
  readonly seal: LogSeal
  #log: CommitLog | undefined
  /** Actors that the log names. */
  readonly actors: LogActors
  /** Index of this process run's actor in `actors`. */
  actor = 0
  readonly times = new LoggedTimes()
  /** Staged records with ordinals below this one are in the log. */
  #written = 0
  /** Records with ordinals below this one must be synced before they are published. */
  #syncThrough = 0
  /** Records with ordinals below this one are on stable storage. */
  #synced = 0

  readonly tables: Tables
  /** The flusher exists only once the store has recovered. */
  flusher!: Flusher

  /** Scans of whole partitions. */
  readonly passes: PartitionPasses
  /** Partitions that have replicas on other nodes, or have moved there. */
  readonly partitions: ShardPartitions
  /** Stores the data of incoming transfers as tables. */
  readonly ingests: Ingests

  readonly recycler: Recycler
  readonly budget: MemoryBudget
  readonly purger: Purger
  readonly maintenance: StoreMaintenance
  readonly manualCompaction: ManualCompaction
  readonly pin: FilePin
  /** The keys and prefixes that are watched. */
  readonly topics = new TopicTable()
  /** Called for each new record that readers can see. Set only while lists remember dead ranges. */
  onPublished: ((partition: number, address: number) => void) | undefined = undefined

  /** The result of the last `lookup` or `find`. It is always the same object. */
  readonly found = new FoundRecord()
  /** Callbacks for the next `tick`. */
  readonly #onTick: (() => void)[] = []
  /** Why the last `allocate` returned 0. */
  refusal: SunwiseError | undefined
  /** Bytes of records that were read or written. The shard resets it for each command (engine/shard/backlog.ts). */
  workBytes = 0

  constructor(options: ShardStoreOptions, events: StoreEvents) {
    const { memory, crc32, logSecret } = options
    this.options = options
    this.#events = events
    this.#control = new Int32Array(memory.control)
    this.#positions = new Float64Array(memory.control)
    this.#syncedEnd = new SharedSyncedEnd(memory.control)
    this.arena = new Arena(memory.arena)
    this.index = new HashIndex(memory.index, this.arena)
    this.live = new LiveRecords(this.arena)
    this.staged = new StagedRecords(this.arena)
    this.seal = { crc32, ...logSecret }
    this.actors = new LogActors(memory.actors)
    // These parts use the store itself. The type of their parameter lists what they use.
    this.passes = new PartitionPasses(this)
    this.partitions = new ShardPartitions(this)
    this.ingests = new Ingests(this)
    this.recycler = new Recycler(this)
    this.budget = new MemoryBudget(this)
    this.purger = new Purger(this)
    this.maintenance = new StoreMaintenance(this)
    this.manualCompaction = new ManualCompaction(this)
    this.pin = new FilePin(this)
    this.tables = new Tables(options.tables, this)
  }

  /** The commit log. It exists once the store has recovered. */
  get log(): CommitLog {
    assert(this.#log !== undefined, 'The store must have recovered')
    return this.#log
  }

  get hasRecovered(): boolean {
    return this.#log !== undefined
  }

  /** The error that has stopped the log. The store then refuses all writes. */
  get failure(): SunwiseError | undefined {
    return this.#log?.failure
  }

  /** The cluster version whose formats records, logs and tables must have. It can rise between two calls. */
  get clusterVersion(): number {
    return Atomics.load(this.#control, ControlWord.clusterVersion)
  }

  /** See model/versions/strong/etag-base.ts. It can change between two calls. */
  get etagBase(): number {
    return this.#positions[ControlWord.etagBase / 2]!
  }

  /** Maximum size of a record, in bytes. */
  get recordBytesMax(): number {
    return sizeOfLargestRecord(this.arena.segmentBytes)
  }

  // The state of writes.

  /** Ordinal of the next staged record. */
  get nextOrdinal(): number {
    return this.staged.end
  }

  /** Number of records in the open group, which `commit` would write. */
  get openRecords(): number {
    return this.staged.end - this.#written
  }

  /** Whether a staged record must be synced before it is published. */
  get mustSync(): boolean {
    return this.#syncThrough > this.staged.published
  }

  /** Whether all staged records are visible. */
  get isPublished(): boolean {
    return this.staged.published === this.staged.end
  }

  /**
   * Whether all records will be on stable storage once the staged ones are published. That holds if
   * the last staged record waits for a sync, or if nothing is staged and the whole log is synced.
   */
  get isDurableOncePublished(): boolean {
    if (this.staged.published < this.staged.end && this.#syncThrough >= this.staged.end) return true
    return this.isPublished && !this.log.hasUnsynced
  }

  /** Whether nothing is staged or in flight. */
  get isIdle(): boolean {
    const isBusyWithTables = this.passes.isReading || this.tables.isCommitting
    return this.isPublished && !this.log.syncing && !this.log.retiring && !this.log.isRemoving && !isBusyWithTables
  }

  /** Whether the shard thread may accept more commands now. If not, it must commit first. */
  get canAccept(): boolean {
    const log = this.log
    if (log.failure !== undefined) return true
    return !this.staged.isNearlyFull && log.openBytes < StorageLimits.openGroupBytesMax && this.budget.mayContinue
  }

  // The state of flushes, which other parts must not interfere with.

  /** Whether a flush or an ingest is running, whose table may have records that were dropped since. */
  get isFlushing(): boolean {
    return this.hasRecovered && (this.flusher.isFlushing || this.ingests.isWriting)
  }

  /** Whether the index still has records that the last flush has moved into a table. */
  get hasFlushedRecords(): boolean {
    return this.flusher.isSweeping
  }

  /** Whether a flush is in progress or about to begin. */
  get wantsFlush(): boolean {
    return this.flusher.isFlushing || (this.flusher.isIdle && this.flusher.isDue)
  }

  // Start: read the log.

  /** Reads the log and builds the index. Calls `done` when the store is ready. */
  recover(progress: (records: number) => void, done: Recovered): void {
    replayLog(this, progress, (error, log) => {
      if (error !== undefined) return done(error, undefined)
      try {
        this.tables.open()
      } catch (cause) {
        return done(cause as SunwiseError, undefined)
      }
      this.#startWriting(log!)
      progress(log!.records)
      this.log.prepare()
      done(undefined, log)
    })
  }

  /** Continues the recovered log, and starts the parts that need it. */
  #startWriting(recovered: RecoveredLog): void {
    const { disk, directory } = this.options
    this.#adoptActor()
    this.#log = new CommitLog({
      ...recovered,
      disk,
      directory,
      arena: this.arena,
      seal: this.seal,
      // A restored log may lack the markers of flushed segments. Their sequences must not be
      // reused.
      sequenceMax: Math.max(recovered.sequenceMax, this.tables.flushedThrough),
      preallocate: this.options.preallocate,
      mayTakeSegment: () => this.log.segmentsUsed < this.budget.segmentsAllowed(),
      segmentHead: (previousSequence, previousBytes, oldestSequence) =>
        segmentHead(this, previousSequence, previousBytes, oldestSequence),
    })
    this.#positions[ControlWord.recoveredPosition / 2] = this.#log.syncedPosition
    this.#positions[ControlWord.syncedPosition / 2] = this.#log.syncedPosition
    this.#syncedEnd.store(this.#log.syncedEnd)
    this.flusher = new Flusher(this, this.tables)
    this.budget.begin({ log: this.#log, tables: this.tables, flusher: this.flusher })
    this.partitions.recordDamage()
    for (const partition of this.options.resyncList ?? []) this.partitions.ensureResync(partition)
  }

  /** Finds or adds this process run's actor, and restores its counters. */
  #adoptActor(): void {
    this.actor = this.actors.adopt(this.options.actor)
    // This process run opens a new segment before it writes a record, and the head of that segment
    // defines all actors. So a new actor needs no control record of its own.
    this.actors.definePermanently()
    this.partitions.dotSets.adopt(this.actor)
  }

  /** Switches to a new actor after recovery. The previous actor may have made writes that are missing from this log. */
  changeActor(actor: ActorId): void {
    this.actor = this.actors.adopt(actor)
    this.partitions.dotSets.changeActor(this.actor)
    this.partitions.wantsActor = false
    Atomics.store(this.#control, ControlWord.needsNewActor, 0)
  }

  // Find the record of a key.

  /**
   * Looks for a key's newest record in memory only, staged or published. Sets `found`, and returns
   * its address, or 0 if there is none.
   */
  find(partition: number, hash: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): number {
    const staged = this.staged.find(hash, bucketId, key, keyStart, keyBytes)
    const address = staged !== 0 ? staged : this.index.find(partition, hash, bucketId, key, keyStart, keyBytes)
    this.found.inArena(this.arena, address, staged === 0 && address !== 0)
    return address
  }

  /** Whether a table may have the key, according to the filters alone. There are no false negatives. */
  mayBeInTables(partition: number, bucketId: number, key: Uint8Array, keyStart: number, keyBytes: number): boolean {
    const { finder } = this.tables
    return !finder.isEmpty && finder.mayHold(partition, bucketId, key, keyStart, keyBytes)
  }

  /**
   * Looks for a key's newest record among the staged records, in memory and in the tables. It sets
   * `found`, allocates nothing and writes nothing. Returns:
   *
   *   Seek.found    `found` points to the record in place
   *   Seek.absent   `found.bytes` is 0
   *   Seek.waits    a block must be read: call `tables.finder.load`, and retry with all `blocks`
   *
   * `found` survives `allocate`, `stage` and `mayBeInTables`. It is valid until the next `lookup`,
   * `find`, `tables.finder.seek`, `commit` or `tick`. For several keys, call `KeptRecords.keep`
   * after each lookup, and pass the results to `stage`.
   *
   * A record in a table is published and durable, and has no address. So a command that changes
   * nothing must encode its response at once, and need not wait for publication.
   *
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  lookup(
    partition: number,
    hash: number,
    bucketId: number,
    key: Uint8Array,
    keyStart: number,
    keyBytes: number,
    blocks: readonly LoadedBlock[],
  ): number {
    if (this.find(partition, hash, bucketId, key, keyStart, keyBytes) !== 0) return Seek.found
    const { finder } = this.tables
    if (finder.isEmpty) return Seek.absent
    const result = finder.seek(partition, bucketId, key, keyStart, keyBytes, blocks)
    if (result !== Seek.found) return result
    this.found.inBuffer(finder.u8, finder.i32, finder.at)
    this.workBytes += this.found.bytes
    return result
  }

  /**
   * Decodes the version set that a lookup found, or returns the empty set. By default, the values
   * are copied into short-lived memory (`pooledBytes`).
   */
  setOf({ u8, i32, at, bytes }: FoundRecord, values: DecodedValues = pooledBytes): VersionSet {
    this.workBytes += bytes
    return bytes === 0 ? emptyVersionSet : decodeRecord(u8, i32, at, values)
  }

  isHint(address: number): boolean {
    return this.arena.keyAt(address).bucketId === hintBucketId
  }

  // Assign the dot of the new version.

  /** Returns the counter for the next write of this process run's actor in a partition. */
  nextCounter(partition: number): number {
    return this.partitions.dotSets.nextCounter(partition)
  }

  /** Records that a write has taken the counter from `nextCounter`. */
  useCounter(partition: number, counter: number): void {
    this.partitions.dotSets.useCounter(partition, counter)
  }

  /** The dot set of a partition that has replicas on other nodes. Undefined before `track`. */
  dotSetOf(partition: number): DotSet | undefined {
    return this.partitions.dotSets.dotSetOf(partition)
  }

  // Allocate space for the new record.

  /**
   * Allocates space for a record of `bytes` in the open group and returns its address. Returns 0
   * and sets `refusal` if there is no space. `growthBytes` is the increase in live data. A full
   * disk refuses a record with the purpose `grow` if `growthBytes` is above 0.
   *
   * The purpose `delete` may use a reserve of memory, so that a full store still accepts deletes.
   * It is for tombstones, and for records that replace one in memory without adding data. A value
   * that replaces a record in a table always has the purpose `grow`.
   */
  allocate(bytes: number, growthBytes: number, purpose: AllocationKind): number {
    const log = this.log
    this.refusal = log.failure ?? this.budget.refusal(bytes, growthBytes, purpose)
    if (this.refusal !== undefined) return 0
    this.workBytes += bytes
    const groupsBefore = log.groups
    let address = 0
    try {
      if (this.#defineActors() && this.#logTimes()) address = log.append(bytes)
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      this.refusal = error
      this.#dropUnwritten(error)
      return 0
    }
    if (log.groups !== groupsBefore) this.#onWritten()
    if (address === 0) {
      this.refusal = log.failure ?? log.spaceError ?? segmentNotReady()
      log.prepare()
    }
    return address
  }

  /**
   * Writes new actors into the open group, ahead of the first record that may name them. False if
   * there is no space.
   */
  #defineActors(): boolean {
    const { defined, count } = this.actors
    if (defined === count) return true
    if (!this.#appendControl(encodeActors(defined, this.actors.ids(defined)))) return false
    this.actors.define()
    return true
  }

  /** Writes the times into the open group, if they have changed. False if there is no space. */
  #logTimes(): boolean {
    if (this.times.areLogged) return true
    if (!this.#appendControl(encodeTimes(this.times.current))) return false
    this.times.onLogged()
    return true
  }

  /**
   * Writes a control record about partitions into the open group, after the actors that it names.
   * False if there is no space.
   */
  logControl(encode: () => Uint8Array): boolean {
    const log = this.log
    if (log.failure !== undefined) return false
    const groupsBefore = log.groups
    try {
      if (!this.#defineActors() || !this.#appendControl(encode())) return false
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      this.#dropUnwritten(error)
      return false
    }
    if (log.groups !== groupsBefore) this.#onWritten()
    return true
  }

  /** Ends the active segment, if the next one is ready. */
  beginSegment(): void {
    this.commit()
    if (this.log.failure !== undefined || this.log.openBytes > 0) return
    try {
      this.log.openSegment()
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      this.#dropUnwritten(error)
    }
  }

  /** Writes a control record into the open group. False if there is no space. */
  #appendControl(record: Uint8Array): boolean {
    const address = this.log.append(record.length)
    if (address === 0) return false
    this.arena.u8[address >>> wordsPerSlabBits]!.set(record, (address & slabWordMask) << 2)
    return true
  }

  // Stage the new record.

  /**
   * Stages the record encoded at `address`, and returns its ordinal. With `sync` it is synced
   * before it is published. `old` is the record that it replaces. If the partition has other
   * replicas, `old` must come from `lookup` and not from `find`, because the hash tree must
   * subtract the old record even if that is in a table.
   */
  stage(address: number, hash: number, sync: boolean, old: FoundRecord = this.found): number {
    const ordinal = this.staged.add(address, hash, old, this.index)
    if (sync) this.#syncThrough = this.staged.end
    return ordinal
  }

  /** Stages an exact copy of the record that `find` has just found. */
  stageCopy(address: number, hash: number): void {
    this.staged.addCopy(address, hash, this.found, this.index)
  }

  // Commit the open group to the log, and sync it if needed.

  /**
   * Writes the open group and publishes what is durable enough: see the file header. Call it at the
   * end of an iteration.
   */
  commit(): void {
    const log = this.log
    this.flusher.sweep()
    log.prepare()
    if (this.staged.published === this.staged.end && log.openBytes === 0) return
    if (this.#written !== this.staged.end || log.openBytes > 0) {
      try {
        log.write()
        this.#onWritten()
        this.actors.onWritten()
        this.times.onWritten()
      } catch (error) {
        if (!(error instanceof SunwiseError)) throw error
        this.#dropUnwritten(error)
      }
    }
    this.#publishOrSync()
  }

  /** Marks all staged records and all partition metadata as written to the log. */
  #onWritten(): void {
    this.#written = this.staged.end
    this.partitions.onWritten()
  }

  /** Publishes records as far as durability allows, and starts a sync if one is needed. */
  #publishOrSync(): void {
    const log = this.log
    while (this.staged.published < this.#written) {
      if (log.failure !== undefined) {
        this.failAll(log.failure)
        return
      }
      if (this.#syncThrough > this.staged.published) {
        // The running sync may have begun before the latest write. The next one covers it.
        if (log.syncing) return
        this.sync()
        if (log.syncing) return
      } else {
        // These records need no sync. Publish them even while an interval sync is running.
        this.#publish(this.#written)
      }
    }
    if (log.failure !== undefined && this.staged.published < this.staged.end) this.failAll(log.failure)
  }

  /** Requires a sync before any record staged so far is published. */
  requireSync(): void {
    this.#syncThrough = this.staged.end
  }

  /** Syncs everything written, and publishes it then. No sync may be running. */
  sync(): void {
    const through = this.#written
    let isAsync = false
    this.log.sync((error) => {
      // The log may have failed for another reason meanwhile. The records that waited for this sync
      // fail with it.
      const failure = error ?? this.log.failure
      if (failure !== undefined) this.failAll(failure)
      else {
        this.#syncedEnd.store(this.log.syncedEnd)
        // Other nodes store this position. Syncs of control records alone leave it unchanged, so
        // that an idle cluster stores nothing.
        if (through > this.#synced) this.announcePosition()
        this.#synced = through
        this.#publish(through)
        this.recycler.retireIfDurable(through)
      }
      // A sync on the thread pool ends in a later iteration, so continue from here.
      if (isAsync && failure === undefined) this.commit()
      if (isAsync) this.ingests.advance()
    })
    isAsync = true
  }

  /** Publishes how far the log is synced. Other nodes then notice if the files fall behind that. */
  announcePosition(): void {
    this.#positions[ControlWord.syncedPosition / 2] = this.log.syncedPosition
  }

  /** Calls `done` when all records staged so far are published or have failed. */
  whenPublished(done: () => void, through = this.staged.end): void {
    if (this.isPublished || this.staged.published >= through) done()
    else this.#onTick.push(() => this.whenPublished(done, through))
  }

  /** Calls `done` when everything written so far is on stable storage, or when the log has failed. */
  whenSynced(done: Done): void {
    const log = this.log
    const end = log.writtenEnd
    const poll = (): void => {
      if (log.failure !== undefined) return done(log.failure)
      if (!isBefore(log.syncedEnd, end) || !log.hasUnsynced) return done(undefined)
      if (!log.syncing) this.sync()
      this.#onTick.push(poll)
    }
    poll()
  }

  /**
   * Whether a segment newer than the oldest has its head on stable storage, so that the oldest can
   * be retired. If not, starts the sync that puts it there.
   */
  hasSuccessor(): boolean {
    const log = this.log
    if (log.hasSuccessor) return true
    log.begin()
    if (log.hasUnsynced && !log.syncing) this.sync()
    // The sync may have finished already, and its callback may have done the work that the caller
    // was about to do. So return false in any case, and let the caller ask again.
    return false
  }

  // Publish the records.

  #publish(through: number): void {
    if (through <= this.staged.published) return
    Atomics.or(this.#control, ControlWord.publishVersion, 1)
    for (let ordinal = this.staged.published; ordinal < through; ordinal++) this.#publishOne(ordinal)
    Atomics.add(this.#control, ControlWord.publishVersion, 1)
    this.staged.published = through
    this.#events.published(through)
  }

  /** Points the index at a staged record, and then tells dot sets, hash trees, watchers and lists. */
  #publishOne(ordinal: number): void {
    const staged = this.staged
    const address = staged.addressOf(ordinal)
    const hash = staged.hashOf(ordinal)
    const slab = address >>> wordsPerSlabBits
    const byte = (address & slabWordMask) << 2
    const u8 = this.arena.u8[slab]!
    const i32 = this.arena.i32[slab]!
    const partition = this.options.partitionOfSlot(slotAt(u8, byte))
    const old = staged.oldOf(ordinal)
    let replaced = old
    // If the key's slot in the index still has the old record, this saves a second search.
    if (old !== 0 && this.index.replaceAt(staged.slabOf(ordinal), staged.wordOf(ordinal), old, address)) {
      this.live.remove(old)
      this.live.add(address)
    } else replaced = this.indexRecord(partition, hash, address, u8, i32, byte)
    const isCopy = staged.isCopy(ordinal)
    if (this.partitions.dotSets.isAnyTracked && !(isCopy && replaced !== 0)) {
      if (!isCopy) this.partitions.dotSets.onPublished(partition, u8, i32, byte)
      this.partitions.sharedDots.onRecord(partition)
      // The old record was in a table, or has been flushed to one since this one was staged.
      const hidden = replaced === 0 ? staged.replacedBy(ordinal) : undefined
      this.passes.published(partition, hash, address, replaced, hidden?.bytes === 0 ? undefined : hidden)
    }
    if (!this.topics.isEmpty && !isCopy)
      this.topics.changed(bucketIdAt(i32, byte), u8, byte + recordHeaderBytes, keyBytesAt(u8, byte))
    if (!isCopy) this.onPublished?.(partition, address)
    staged.leave(ordinal)
  }

  /** Points the index at a record and updates the live-data counts. Returns the key's previous address, or 0. */
  indexRecord(partition: number, hash: number, address: number, u8: Uint8Array, i32: Int32Array, byte: number): number {
    const keyStart = byte + recordHeaderBytes
    const old = this.index.find(partition, hash, bucketIdAt(i32, byte), u8, keyStart, keyBytesAt(u8, byte))
    if (old !== 0) {
      this.live.remove(old)
      this.index.replaceFound(address)
    } else {
      const inserted = this.index.insert(partition, hash, address)
      assert(inserted, 'The index must have space for every accepted write')
    }
    this.live.add(address)
    return old
  }

  /** Removes a record from the index, unless a newer one of its key is staged. */
  remove(address: number, hash: number): void {
    const { bucketId, u8, start, end } = this.arena.keyAt(address)
    const partition = this.options.partitionOfSlot(slotAt(u8, start - recordHeaderBytes))
    if (this.find(partition, hash, bucketId, u8, start, end - start) !== address) return
    if (!this.found.isIndexed) return
    this.live.remove(address)
    this.index.removeFound(partition, hash)
  }

  // Fail records that cannot be written.

  /** Fails the records of the open group, which could not be written. Records in earlier groups are not affected. */
  #dropUnwritten(error: SunwiseError): void {
    const from = this.#written
    this.actors.dropUnwritten()
    this.times.dropUnwritten()
    this.partitions.dropUnwritten()
    this.#unstage(from)
    this.#events.failed(from, error)
    if (this.log.failure !== undefined) this.failAll(this.log.failure)
  }

  /** Fails all records that are not published. */
  failAll(error: SunwiseError): void {
    const from = this.staged.published
    if (from === this.staged.end) return
    Atomics.or(this.#control, ControlWord.publishVersion, 1)
    this.#unstage(from)
    this.#written = this.staged.end
    this.#events.failed(
      from,
      new SunwiseError(error.code, error.message, { outcome: 'unknown', cause: error.cause ?? error }),
    )
  }

  /** Removes staged records with ordinals from `from` on. */
  #unstage(from: number): void {
    this.staged.forget(from)
    if (this.#syncThrough > from) this.#syncThrough = from
    // Some may be copies made by the recycler, which must make them again.
    this.recycler.forget(from)
  }

  // Work in the background, and stop.

  /**
   * Does a small slice of background work. Call `commit` afterwards. Versions that expired before
   * `removalMs` are removed permanently.
   */
  tick(monotonicMs: number, epochMs: number, removalMs: number = epochMs): void {
    const log = this.log
    for (const waiting of this.#onTick.splice(0)) waiting()
    if (log.failure === undefined) this.maintenance.tick(monotonicMs, epochMs, removalMs)
  }

  /** Removes the records of deleted buckets from the index, a few chunks per tick. */
  reclaimRetired(): void {
    this.passes.restartRetired()
    this.purger.scanForRetired()
  }

  /**
   * Syncs everything written, closes the files, and passes the end of the log to `done`. All staged
   * records must be published.
   */
  close(done: (error: SunwiseError | undefined, end: LogPosition) => void): void {
    const log = this.#log
    if (log === undefined) return done(undefined, { sequence: 0, bytes: 0 })
    assert(this.isPublished && !log.syncing, 'Everything must be published before the store closes')
    // A job that ends during the sync must not change the catalog any more.
    this.tables.freeze()
    this.ingests.close()
    log.sync((error) => {
      log.close()
      this.tables.close()
      done(error, log.syncedEnd)
    })
  }
}
