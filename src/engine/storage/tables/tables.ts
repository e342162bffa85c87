/**
 * The tables of one shard, managed by its thread. This class runs the jobs that write tables, and
 * committed-tables.ts commits their results. It has no thread: jobs and commits call back.
 *
 *   flush:       job writes a table -> load its meta
 *                -> commit entries, stats and the log's flushed end -> publish
 *   ingest:      the same, but the job writes what a transfer has received, and may append it to a
 *                table (growing-tables.ts)
 *   compaction:  job writes tables -> load their metas -> commit entries and stats -> publish
 *                -> remove old tables
 */

import { assert } from '../../../base/assert.ts'
import { SunwiseError } from '../../../base/errors.ts'
import { countOf, newCounter } from '../../../base/memory/shared-counter.ts'
import { hintBucketId, Limits } from '../../../config.ts'
import type { Done, Jobs } from '../../../env.ts'
import type { KnownBuckets } from '../known-buckets.ts'
import type { ReplicatedPartitions } from '../log/partition-dot-sets.ts'
import { Scrubber } from './checks/scrubber.ts'
import { CommittedTables, type CommittedTablesOptions, type TableOwner } from './committed-tables.ts'
import type { CompactionInput, CompactionOutput } from './compaction/compaction.ts'
import type { Compaction } from './compaction/compaction-policy.ts'
import { CompactionScheduler, type CompactionSettings, type DiskState } from './compaction/compaction-scheduler.ts'
import { deadBytesAfter, deadBytesOfFlush } from './compaction/dead-bytes.ts'
import { DeadSpace, type MeasuredStore } from './compaction/dead-space.ts'
import { ManualPass } from './compaction/manual-pass.ts'
import type { ResponseErasure } from './compaction/response-eraser.ts'
import { sequenceOfFlush } from './compaction/run-placement.ts'
import { type RewrittenPartitions, TableRewrites } from './compaction/table-rewrites.ts'
import type { FlushInput, FlushOutput } from './flush.ts'
import { type BlockCodec, tableFormatIn, tableIdOf, tableIdText } from './format/sstable.ts'
import type { WrittenTable } from './format/sstable-writer.ts'
import { journalBytesOf } from './format/table-journal.ts'
import { GrowingTables } from './growing-tables.ts'
import type { IngestInput, IngestOutput, Received } from './ingest.ts'
import { partitionsOf } from './partition-range.ts'
import { ChunkReads } from './reads/chunk-reads.ts'
import type { ReadPolicy } from './reads/inline-read-policy.ts'
import { LeafReads } from './reads/leaf-reads.ts'
import { TableFinder } from './reads/table-finder.ts'
import { indicesOf, TableReads } from './reads/table-reads.ts'
import { flushReader } from './reads/table-view.ts'
import { flushedEdit } from './table-catalog.ts'
import { type Damage, damageEdit } from './table-health.ts'
import type { ManifestEntry } from './table-manifest.ts'
import type { TableStats } from './table-stats.ts'

export type TablesOptions = CommittedTablesOptions &
  CompactionSettings & {
    readonly jobs: Jobs
    readonly buckets: () => KnownBuckets
    readonly codec: BlockCodec | undefined
    /** Whether compacted tables are compressed. */
    readonly compresses: boolean
    /** Number of the shard thread in the table of readers. */
    readonly reader: number
    /** Decides when the shard thread may block on table reads. */
    readonly readPolicy: ReadPolicy | undefined
  }

/** The part of the store that its tables use. */
export type TabledStore = MeasuredStore &
  TableOwner & {
    readonly budget: { readonly isShortOfIndexMemory: boolean }
    readonly partitions: RewrittenPartitions & {
      replicated(firstPartition?: number, endPartition?: number): ReplicatedPartitions
    }
    readonly clusterVersion: number
    readonly arena: { readonly segments: number }
    readonly manualCompaction: { readonly readsMemory: boolean | undefined }
    whenSynced(done: Done): void
  }

/** The output of a flush job that is not in the catalog yet. */
export type PreparedFlush = {
  readonly tableId: string
  readonly table: WrittenTable | undefined
  /** Estimated share of the table's bytes that replaces records of older tables. */
  readonly deadShare: number
}

/** Caches grow only if they evicted more entries than this since the last check. */
const displacedMin = 1000
/** Bits per key of a Bloom filter. The oldest run has most of the keys, so it gets fewer to save memory. */
const bitsPerKeyYoung = 16
const bitsPerKeyLast = 12
/** A compaction starts a new table at about this size. */
const tableBytesWanted = 32 * 1024 * 1024
/** Above this compaction debt, a manual compaction gives way to the others. */
const manualDebtMax = 0.25

export class Tables extends CommittedTables {
  readonly #options: TablesOptions
  readonly #store: TabledStore

  // The parts that read tables.
  readonly finder: TableFinder
  readonly reads: TableReads
  readonly leafReads: LeafReads
  readonly chunks: ChunkReads

  // The parts that maintain them.
  readonly deadSpace: DeadSpace
  readonly scrubber: Scrubber
  readonly growing: GrowingTables
  readonly schedule: CompactionScheduler
  readonly rewrites: TableRewrites
  #manualPass: ManualPass | undefined

  /** While true, no compaction starts, because it might take the entries that are being removed. */
  #isRemovingEntries = false
  #isClosed = false
  /** The monotonic time of the last tick. The backoff after a failed job counts from it. */
  #tickedMs = 0
  #displacedBefore = 0
  flushes = 0
  compactions = 0
  bytesFlushed = 0
  readonly #bytesCompacted = newCounter()
  /** How often the known damage has changed. */
  damageVersion = 0
  /** Partitions whose damaged blocks the running compaction leaves out. */
  salvaging: readonly number[] = []

  constructor(options: TablesOptions, store: TabledStore) {
    super(options, store)
    this.#options = options
    this.#store = store
    const { codec, reader, readPolicy } = options
    const { disk, memory, crc32 } = store.options
    const { actors, partitions } = store
    const control = new Int32Array(memory.control)
    const stableMsOf = (partition: number): number | undefined => partitions.stableMsOf(partition)
    const isShortOfMemory = (): boolean => store.budget.isShortOfIndexMemory
    this.schedule = new CompactionScheduler({ ...options, control, stableMsOf, isShortOfMemory })
    this.finder = new TableFinder({ disk, memory: memory.tables, crc32, codec, reader, readPolicy })
    const tables = {
      manifest: () => this.manifest,
      open: this.opened,
      stats: this.stats,
      view: this.view,
      health: this.health,
    }
    this.reads = new TableReads({ ...tables, finder: this.finder, actors, crc32, codec, readPolicy })
    this.leafReads = new LeafReads({
      ...tables,
      actors,
      crc32,
      needsLeafIndex: (id) => this.growing.needsLeafIndex(id),
    })
    this.chunks = new ChunkReads({ ...tables, actors, crc32, jobs: options.jobs, isClosed: () => this.#isClosed })
    this.rewrites = new TableRewrites({
      ...tables,
      partitions,
      hasAnyOf: (each, probe) => this.reads.mayHaveKeys(each, probe),
    })
    this.growing = new GrowingTables({
      ...tables,
      jobs: options.jobs,
      report: options.report,
      isReplicated: () => partitions.dotSets.isAnyTracked,
      bitsPerKey: bitsPerKeyLast,
      pathOf: (tableId) => this.files.pathOf(tableId),
      isClosed: () => this.#isClosed,
      exclusively: (change) => this.exclusively(change),
      change: (edit, done) => this.commitEdit(edit, [], done),
    })
    this.deadSpace = new DeadSpace(
      {
        ...tables,
        reads: this.reads,
        jobs: options.jobs,
        buckets: options.buckets,
        pathOf: (tableId) => this.files.pathOf(tableId),
        isClosed: () => this.#isClosed,
        measured: (shares) => {
          if (this.setDeadShares(shares)) this.schedule.deadSpaceChanged()
        },
      },
      store,
    )
    this.scrubber = new Scrubber({
      ...tables,
      jobs: options.jobs,
      pathOf: (tableId) => this.files.pathOf(tableId),
      isClosed: () => this.#isClosed,
      changed: (tableId, damage) => this.#quarantine(tableId, damage),
    })
  }

  /** Shared memory that tables use, including their caches, in bytes. */
  get bytesUsed(): number {
    return this.view.bytesUsed + this.view.cacheBytes
  }

  /** Bytes that compactions have written, including those that are running. */
  get bytesCompacted(): number {
    return countOf(this.#bytesCompacted)
  }

  /**
   * Grows the table caches by one step if they evict many entries and the step fits into
   * `spareBytes`. Call it about twice a second. Caches shrink only for table metas, because the
   * process would keep the memory anyway.
   */
  growCaches(spareBytes: number): void {
    const displaced = this.view.cacheDisplaced
    const isWanted = this.view.cacheBytes === 0 || displaced - this.#displacedBefore > displacedMin
    this.#displacedBefore = displaced
    const growth = this.view.cacheGrowthBytes
    if (this.opened.size > 0 && isWanted && growth > 0 && growth <= spareBytes) this.view.growCaches()
  }

  /** Stops all changes. The results of running jobs are ignored. No manifest change may be in progress. */
  freeze(): void {
    assert(!this.isCommitting, 'No commit may be running when the tables are frozen')
    this.#isClosed = true
  }

  override close(): void {
    assert(this.#isClosed, 'The tables must be frozen before they are closed')
    super.close()
  }

  protected onChanged(): void {
    this.schedule.changed()
    this.deadSpace.changed()
  }

  protected onRemoved(tableId: string): void {
    this.deadSpace.forget(tableId)
    this.growing.abandon(tableId)
  }

  // Flush and ingest.

  /** Starts a job that writes segments as a table. Calls `done` when the table is durable. Call `commitFlush` next. */
  flush(
    segments: readonly number[] | 'all',
    done: (error: SunwiseError | undefined, prepared: PreparedFlush | undefined) => void,
  ): void {
    const { directory, jobs, buckets } = this.#options
    const { actors, partitions, options } = this.#store
    const { tableId, path } = this.files.newTable()
    const input: FlushInput = {
      memory: options.memory,
      segments: segments === 'all' ? [...new Array(this.#store.arena.segments).keys()] : segments,
      isSnapshot: segments === 'all',
      path,
      directory,
      tableId,
      firstPartition: this.manifest.firstPartition,
      endPartition: this.manifest.endPartition,
      format: tableFormatIn(this.#store.clusterVersion),
      bitsPerKey: bitsPerKeyYoung,
      actors: actors.ids(),
      buckets: buckets(),
      dropsTombstones: this.manifest.entries.length === 0,
      replicated: partitions.replicated(),
    }
    jobs.run('flush', input, (error, output) => {
      if (this.#isClosed) return
      // A failed job may have left its pin.
      this.view.unpin(flushReader)
      if (error !== undefined) return done(error, undefined)
      const { table, deadShare } = output as FlushOutput
      done(undefined, { tableId: tableIdText(tableId), table, deadShare })
    })
  }

  /** Like `flush`, for the chunks of a transfer. It must not overlap a flush, up to the commit. */
  ingest(
    received: Received,
    done: (error: SunwiseError | undefined, written: (IngestOutput & { readonly tableId: string }) | undefined) => void,
  ): void {
    const { directory, jobs } = this.#options
    const { memory, hashSeed } = this.#store.options
    const newId = tableIdText(this.files.newTable().tableId)
    const { tableId = newId, piece } = this.growing.beginPiece(received, newId) ?? {}
    const actors = this.#store.actors.ids()
    const input: IngestInput = {
      ...received,
      tableId: tableIdOf(tableId)!,
      path: this.files.pathOf(tableId),
      piece,
      // No compaction will compress a growing table later.
      compresses: piece !== undefined && this.#options.compresses,
      memory,
      hashSeed,
      actors,
      directory,
      format: tableFormatIn(this.#store.clusterVersion),
      bitsPerKey: bitsPerKeyLast,
    }
    jobs.run('ingest', input, (error, output) => {
      if (this.#isClosed) return
      this.view.unpin(flushReader)
      if (error !== undefined) {
        this.growing.abandon(tableId)
        return done(error, undefined)
      }
      const written = output as IngestOutput
      if (written.table === undefined) this.growing.skip(tableId)
      done(undefined, { ...written, tableId })
    })
  }

  /**
   * Adds the table of a flush to the catalog. After `done` without an error, readers find the
   * table, and log segments up to `through` are no longer needed. After an error nothing has
   * changed here. Whether the catalog has the table is then unknown until the next start.
   */
  commitFlush(prepared: PreparedFlush, through: number, nowMs: number, done: Done): void {
    this.schedule.flushBegan(nowMs)
    this.exclusively((release) => {
      const { tableId, table, deadShare } = prepared
      const finish = (error: SunwiseError | undefined): void => {
        if (error === undefined) {
          // An ingest leaves the log alone, and replaces no records.
          if (table !== undefined && through > this.flushedThrough)
            this.deadSpace.flushed(table.fileBytes / this.fileBytes)
          this.flushedThrough = through
          this.flushes++
          this.bytesFlushed += table?.fileBytes ?? 0
        }
        release()
        done(error)
      }
      if (table?.isGrowing) return this.growing.commit(tableId, table, finish)
      const add = table === undefined ? [] : [this.#entryOfFlush(tableId, table, deadShare)]
      this.commitEdit({ remove: [], add }, [flushedEdit(this.shard, through)], finish)
    })
  }

  #entryOfFlush(tableId: string, table: WrittenTable, deadShare: number): { entry: ManifestEntry; stats: TableStats } {
    const { firstPartition, endPartition } = table
    const entry = { tableId, sequence: sequenceOfFlush(this.manifest), level: 0, firstPartition, endPartition }
    const deadBytes = deadBytesOfFlush(table, deadShare, this.stats)
    return { entry, stats: { ...table, tableId, retainedTombstones: 0, deadBytes } }
  }

  // Compact.

  /** Removes old tables, checks for damage and starts compactions, in small slices. Call it every 20 to 100 ms. */
  tick(monotonicMs: number, epochMs: number, removalMs: number, diskState: DiskState): void {
    this.#tickedMs = monotonicMs
    this.reclaim()
    this.chunks.tick(monotonicMs)
    this.scrubber.tick(monotonicMs)
    this.growing.tick(monotonicMs, this.debt)
    this.deadSpace.tick(monotonicMs, removalMs, diskState.isFull)
    const mayCompact = this.schedule.update(monotonicMs, diskState, this.#store.manualCompaction.readsMemory)
    if (this.health.hasSuspects || !mayCompact || this.#isRemovingEntries) return
    // Wait until the flushed records have left the index. Otherwise a compaction would find a
    // flushed record in memory and drop its copy from the table. The sweep would then remove the
    // record from memory too, and the write would be lost.
    if (this.schedule.readsMemory && this.#store.hasFlushedRecords) return
    const rewrite = this.rewrites.next(monotonicMs, diskState.isLowOnSpace ? diskState.freeBytes : undefined, this.debt)
    if (rewrite !== undefined) {
      if (!this.growing.release(rewrite)) return
      // This compaction covers all tables of its partitions, so compactions in progress must end
      // first.
      if (!this.schedule.isIdle) return
      const removable = rewrite.reason === 'drop' ? this.rewrites.removablePartitions() : []
      if (removable.length === 0) this.#compact(rewrite, epochMs, removalMs)
      else if (!this.isCommitting) this.#removeEntries(removable, rewrite)
      return
    }
    const pass = this.#manualPass
    const reservedRanges = [
      ...this.health.damagedRanges(this.manifest),
      ...this.growing.busyRanges,
      ...(pass?.reservedRanges ?? []),
    ]
    const candidates = { manifest: this.manifest, stats: this.stats, reservedRanges, debt: this.debt }
    const mayPick = pass === undefined || this.debt > manualDebtMax
    const picked = mayPick ? this.schedule.pick(candidates, monotonicMs, removalMs, diskState) : undefined
    if (picked !== undefined) return this.#compact(picked, epochMs, removalMs)
    const slice = this.schedule.isIdle ? pass?.next(monotonicMs, diskState) : undefined
    if (slice === undefined || !this.growing.release(slice)) return
    pass!.began(slice)
    this.#compact(slice, epochMs, removalMs)
  }

  /** Starts to rewrite the tables that may have a bucket, or all. Call `endManualPass` afterwards. */
  beginManualPass(bucketId: number | undefined, erasure: ResponseErasure | undefined): ManualPass {
    const { buckets, sliceBytesMax } = this.#options
    const tables = { manifest: () => this.manifest, stats: this.stats, health: this.health }
    const wantSpace = (): void => void this.schedule.spaceShortages++
    this.#manualPass = new ManualPass({ ...tables, buckets, sliceBytesMax, wantSpace }, bucketId, erasure)
    return this.#manualPass
  }

  endManualPass(): void {
    this.#manualPass = undefined
  }

  /** Removes the entries of dropped partitions in one commit. A failure counts as one of `drop`. */
  #removeEntries(partitions: readonly number[], drop: Compaction): void {
    const remove = partitions.flatMap((each) =>
      this.manifest.stackOf(each).map(({ tableId }) => ({ tableId, firstPartition: each, endPartition: each + 1 })),
    )
    this.#isRemovingEntries = true
    this.exclusively((release) =>
      this.commitEdit({ remove, add: [] }, [], (failure) => {
        this.#isRemovingEntries = false
        release()
        if (failure !== undefined) return this.#compactionFailed(drop, failure)
        this.damageVersion++
        this.schedule.dropped()
        for (const partition of partitions) this.#store.partitions.dropped.cut(partition)
      }),
    )
  }

  /** Runs the job of a compaction, and then commits its tables. */
  #compact(compaction: Compaction, epochMs: number, removalMs: number): void {
    this.schedule.begin(compaction, epochMs, removalMs)
    const input = this.#compactionInput(compaction, removalMs)
    if (compaction.reason === 'salvage') this.salvaging = input.skipsDamageIn ?? []
    this.#options.jobs.run('compact', input, (error, output) => {
      if (this.#isClosed) return
      if (error !== undefined) return this.#compactionFailed(compaction, error)
      this.schedule.wrote()
      const compacted = output as CompactionOutput
      if (compacted.counts.hidden === 0) return this.#commitCompaction(compaction, input, compacted)
      // The compaction dropped records because memory has newer ones. Those must be durable
      // before the compaction is committed.
      this.#store.whenSynced((failure) => {
        if (this.#isClosed) return
        if (failure === undefined) return this.#commitCompaction(compaction, input, compacted)
        for (const { path } of input.outputs.slice(0, compacted.tables.length)) this.files.remove(path)
        this.#compactionFailed(compaction, failure)
      })
    })
  }

  #compactionInput(compaction: Compaction, removalMs: number): CompactionInput {
    const { directory, buckets } = this.#options
    const { actors, partitions, options } = this.#store
    const tableBytes = Math.min(tableBytesWanted, compaction.tableBytes ?? tableBytesWanted)
    const outputsMax = Math.ceil(compaction.inputBytes / tableBytes) + 2
    const outputs = Array.from({ length: outputsMax }, () => this.files.newTable())
    const isDrop = compaction.reason === 'drop'
    const isSalvage = compaction.reason === 'salvage'
    const readsMemory = this.schedule.readsMemory && !isDrop && !isSalvage
    const skipsDamageIn =
      isDrop || isSalvage ? partitionsOf(compaction).filter((each) => isDrop || partitions.salvageable.has(each)) : []
    return {
      runs: compaction.inputs.flatMap(({ tableId: idText, firstPartition, endPartition }) => {
        const table = this.opened.get(idText)!
        const { tableId, actors: own, file } = table
        if (isDrop && this.health.isWholly(idText)) return []
        if (file === undefined) {
          assert(isSalvage, 'Only a salvage may include an unreadable table')
          return []
        }
        return {
          path: this.files.pathOf(idText),
          tableId,
          firstPartition,
          endPartition,
          journalBytes: journalBytesOf(this.stats.get(idText)!),
          actorIndices: indicesOf(own, actors),
          opened: this.health.isWholly(idText)
            ? { handle: file.handle, meta: table.meta.slice(), probePath: this.files.newTable().path }
            : undefined,
        }
      }),
      actors: actors.ids(),
      outputs,
      directory,
      tableBytesWanted: tableBytes,
      format: tableFormatIn(this.#store.clusterVersion),
      bitsPerKey: compaction.isLast ? bitsPerKeyLast : bitsPerKeyYoung,
      nowMs: removalMs,
      graceMs: Limits.expiryGraceMs,
      dropsTombstones: compaction.isLast,
      skipsDamageIn,
      onlyBucket: isDrop ? hintBucketId : undefined,
      compresses: this.#options.compresses,
      buckets: buckets(),
      replicated: partitions.replicated(compaction.firstPartition, compaction.endPartition),
      memtable: readsMemory ? { memory: options.memory, hashSeed: options.hashSeed } : undefined,
      erasure: compaction.reason === 'manual' ? this.#manualPass!.erasure : undefined,
      bytesWritten: this.#bytesCompacted,
    }
  }

  /** Replaces the inputs of a compaction with the tables that its job has written. */
  #commitCompaction(compaction: Compaction, input: CompactionInput, output: CompactionOutput): void {
    const { tables } = output
    const removesDamage = compaction.reason === 'drop' || compaction.reason === 'salvage'
    this.exclusively((release) => {
      const { inputs, outputSequence: sequence, outputLevel: level, isLast } = compaction
      const sizes = tables.map(({ fileBytes }) => fileBytes)
      const deadBytes = deadBytesAfter(compaction, this.stats, sizes)
      const purgeTimes = this.schedule.purgeTimesAfter(compaction, tables)
      const add = tables.map((table, index) => {
        const tableId = tableIdText(input.outputs[index]!.tableId)
        const { firstPartition, endPartition, tombstones } = table
        const estimates = { purgeTimes: purgeTimes[index]!, deadBytes: deadBytes[index]! }
        const stats = { ...table, ...estimates, tableId, retainedTombstones: isLast ? tombstones : 0 }
        return { entry: { tableId, sequence, level, firstPartition, endPartition }, stats }
      })
      const narrowed = removesDamage ? this.rewrites.leftBehind(compaction) : []
      const edits = narrowed.map(({ tableId, left }) => damageEdit(this.shard, tableId, left))
      this.commitEdit({ remove: inputs, add }, edits, (failure) => {
        if (failure === undefined) for (const { tableId, left } of narrowed) this.health.narrow(tableId, left)
        release()
        if (failure !== undefined) return this.#compactionFailed(compaction, failure)
        if (removesDamage) this.damageVersion++
        this.#manualPass?.committed(compaction, output)
        this.#compactionCommitted(compaction, input)
      })
    })
  }

  /** Tells the parts that wait for a compaction that its tables have replaced its inputs. */
  #compactionCommitted(compaction: Compaction, input: CompactionInput): void {
    const { partitions } = this.#store
    if (compaction.reason === 'salvage') {
      this.salvaging = []
      partitions.onSalvaged(input.skipsDamageIn ?? [])
    }
    if (compaction.reason === 'drop')
      for (const partition of partitionsOf(compaction)) partitions.dropped.cut(partition)
    this.compactions++
    this.schedule.ended(compaction)
  }

  #compactionFailed(compaction: Compaction, error: SunwiseError): void {
    this.schedule.failed(compaction, error, this.#tickedMs)
    this.#manualPass?.failed(compaction, error)
    const { code } = error
    if (code === 'CLOSED') return
    // Check which input is damaged, and where, before the next compaction starts.
    if (code === 'TABLE_CORRUPT' || code === 'DISK_FAILED') {
      for (const { tableId } of compaction.inputs) this.health.recordNewDamage(tableId)
    }
    const { reason } = compaction
    if (reason === 'salvage' || reason === 'drop' || reason === 'index')
      this.rewrites.failed(compaction, error, this.#tickedMs)
    if (reason === 'salvage') this.salvaging = []
    this.#options.report(error)
  }

  // Record damage.

  /** Records the damage of a table in the catalog and reports it. Empty `damage` clears the record. */
  #quarantine(idText: string, damage: readonly Damage[]): void {
    this.schedule.changed()
    this.damageVersion++
    if (damage.length > 0) this.#reportDamage(idText, damage)
    if (this.health.isWholly(idText)) this.#store.partitions.recordUnreadable()
    this.exclusively((release) => {
      // The table may have been removed or salvaged while another manifest change was in progress.
      const edits = this.opened.has(idText) ? [damageEdit(this.shard, idText, this.health.damageOf(idText))] : []
      this.#options.commit(edits, [], (error) => {
        release()
        if (error !== undefined) this.#options.report(error)
      })
    })
  }

  #reportDamage(idText: string, damage: readonly Damage[]): void {
    const more = damage.length > 1 ? `, and in ${damage.length - 1} other places` : ''
    const message = `Table "${this.files.pathOf(idText)}" is damaged: ${damage[0]!.detail}${more}. Its keys fail with TABLE_CORRUPT. A cluster repairs them from other replicas. On a single node, restore a backup or discard them with "sunwise start --salvage"`
    this.#options.report(new SunwiseError('TABLE_CORRUPT', message))
  }
}
