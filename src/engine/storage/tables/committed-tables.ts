/**
 * The tables that the catalog names for one shard, as the view that readers see.
 *
 * A crash is safe at any point. Every table in the catalog is complete and durable, and the next
 * start removes files that the catalog does not name. Commits run one at a time, each on the entries
 * that the previous one left.
 *
 * A table is removed in steps. First no entry of the shard names it. Then no reader can still use
 * it (table-view.ts). Then its file is removed, unless another shard has an entry of it.
 */
import { assert } from '../../../base/assert.ts'
import { SunwiseError } from '../../../base/errors.ts'
import type { CatalogEdit, Crc32, Disk, Done } from '../../../env.ts'
import type { LogActors } from '../log/log-actors.ts'
import type { ShardMemory } from '../shard-memory.ts'
import { debt } from './compaction/compaction-debt.ts'
import { tableIdOf, tableIdText } from './format/sstable.ts'
import { filesOf, journalBytesOf, journalPathOf } from './format/table-journal.ts'
import { type OpenTable, TableView } from './reads/table-view.ts'
import type { CatalogTables } from './table-catalog.ts'
import { TableFiles, type TableFilesOptions } from './table-files.ts'
import { TableHealth } from './table-health.ts'
import { type ManifestEntry, rowEdits, type TableEdit, type TableManifest } from './table-manifest.ts'
import { liveIndex } from './table-memory.ts'
import { type DeadShares, encodeStats, statsKey, type TableStats } from './table-stats.ts'

export type CommittedTablesOptions = CatalogTables &
  TableFilesOptions & {
    /** Rate at which idle shards check tables for damage. 0 disables these checks. */
    readonly scrubBytesPerSecond: number
    /**
     * Commits entries of this shard. `unnamed` lists the tables that it no longer names. `done`
     * receives those that no shard names any more; the commit has deleted their stats.
     */
    readonly commit: (
      edits: readonly CatalogEdit[],
      unnamed: readonly string[],
      done: (error: SunwiseError | undefined, orphans: readonly string[]) => void,
    ) => void
  }

export type TableOwner = {
  readonly options: { readonly disk: Disk; readonly memory: ShardMemory; readonly crc32: Crc32; readonly shard: number }
  readonly actors: LogActors
}

export abstract class CommittedTables {
  readonly #options: CommittedTablesOptions
  protected readonly shard: number
  readonly view: TableView
  readonly files: TableFiles
  readonly health: TableHealth

  // The content of the catalog, as of the last commit. Maps are keyed by table id.
  protected manifest: TableManifest
  protected readonly opened = new Map<string, OpenTable>()
  protected readonly stats = new Map<string, TableStats>()
  /** Tables hold the content of log segments up to this sequence. Recovery does not need those segments. */
  flushedThrough: number

  /** Manifest changes that wait for the current one. */
  readonly #commits: (() => void)[] = []
  /**
   * Whether a manifest change is in progress. The store must not close until it has ended, or it
   * would not know what the catalog holds.
   */
  isCommitting = false
  #debt = 0
  /** Tables whose files are removed once no reader uses them. */
  readonly #orphans = new Set<string>()

  /**
   * Estimated memory for filters and indexes after compactions have dropped all dead records, in
   * total and per record.
   */
  indexBytes = 0
  indexBytesOfRecord = 0

  /** Changes whenever the tables change. Sources from `reads` are valid until then. */
  version = 0

  constructor(options: CommittedTablesOptions, { options: { disk, memory, crc32, shard }, actors }: TableOwner) {
    this.#options = options
    this.shard = shard
    this.manifest = options.manifest
    this.flushedThrough = options.flushedThrough
    for (const [tableId, stats] of options.stats) this.stats.set(tableId, stats)
    this.files = new TableFiles(options, disk)
    this.health = new TableHealth(options.damaged, options.scrubBytesPerSecond, options.random)
    this.view = new TableView({
      disk,
      memory: memory.tables,
      crc32,
      actorIndex: (low, high) => actors.indexOf(low, high),
    })
  }

  /** Called in a commit that has changed the entries, before it is published. */
  protected abstract onChanged(): void
  /** Called for each table that the shard no longer names. */
  protected abstract onRemoved(tableId: string): void

  get tableCount(): number {
    return this.opened.size
  }

  /** Records in all table files, also tombstones and those that wait for a compaction to drop them. */
  get storedRecords(): number {
    return this.snapshot.stats.reduce((sum, { records }) => sum + records, 0)
  }

  get fileBytes(): number {
    let bytes = 0
    for (const tableId of this.opened.keys()) bytes += this.stats.get(tableId)!.fileBytes
    return bytes
  }

  /** Maximum number of tables that a lookup of one key may visit. */
  get runs(): number {
    return this.manifest.runs
  }

  /** How far compaction is behind. 0: it keeps up. 1: writers must wait. */
  get debt(): number {
    return this.#debt
  }

  /** Whether a table that no shard names any more still has its file. */
  get hasReplacedFiles(): boolean {
    return this.#orphans.size > 0 || this.files.isRemoving
  }

  /** Returns the stack of a partition, newest first. */
  stackOf(partition: number): readonly ManifestEntry[] {
    return this.manifest.stackOf(partition)
  }

  /** This shard's entries and stats in the catalog, as of the last finished commit. */
  get snapshot(): { entries: readonly ManifestEntry[]; stats: readonly TableStats[]; flushedThrough: number } {
    const stats = [...this.manifest.tableIds()].map((tableId) => this.stats.get(tableId)!)
    return { entries: this.manifest.entries, stats, flushedThrough: this.flushedThrough }
  }

  /** Whether a table of this partition could not be opened, or has lasting read errors. */
  hasUnreadable(partition: number): boolean {
    return this.manifest.stackOf(partition).some(({ tableId }) => this.health.isWholly(tableId))
  }

  // Open and close.

  /**
   * Opens all tables that the catalog names. Marks a table that cannot be read as damaged.
   *
   * @throws STORE_FULL, OVERLOADED; no table is open then
   */
  open(): void {
    try {
      for (const tableId of this.manifest.tableIds()) this.#openOrMarkUnreadable(tableId)
    } catch (error) {
      this.view.closeAll(this.opened.values())
      this.opened.clear()
      throw error
    }
    this.#debt = debt(this.manifest, this.stats)
    this.#publish()
  }

  /** Opens a table at the start, or marks it as unreadable. Retries once after a disk error, which may be transient. */
  #openOrMarkUnreadable(idText: string, { mayRetry = true } = {}): void {
    try {
      this.opened.set(idText, this.#openTable(this.stats.get(idText)!))
    } catch (error) {
      if (!(error instanceof SunwiseError) || (error.code !== 'TABLE_CORRUPT' && error.code !== 'DISK_FAILED'))
        throw error
      if (error.code === 'DISK_FAILED' && mayRetry) return this.#openOrMarkUnreadable(idText, { mayRetry: false })
      const tableId = tableIdOf(idText)!
      this.opened.set(idText, this.view.openUnreadable(tableId, this.files.pathOf(idText)))
      this.health.unreadable(idText, error.message)
      this.#options.report(error)
    }
  }

  #openTable(stats: TableStats): OpenTable {
    const idText = stats.tableId
    const tableId = tableIdOf(idText)
    assert(tableId !== undefined, 'A row must have a valid table id')
    const path = this.files.pathOf(idText)
    if (!stats.isGrowing) return this.view.open(tableId, path)
    const meta = this.opened.get(idText)?.meta
    const before = meta && { meta, journalBytes: journalBytesOf(this.stats.get(idText)!) }
    return this.view.openGrowing({ path, tableId, journalBytes: journalBytesOf(stats) }, before)
  }

  /** Closes all files. */
  close(): void {
    this.view.closeAll(this.opened.values())
    this.opened.clear()
  }

  // Commit a change of entries, and publish it.

  /** Runs manifest changes one at a time. */
  protected exclusively(change: (release: () => void) => void): void {
    const start = (): void => {
      this.isCommitting = true
      change(() => {
        this.isCommitting = false
        this.#commits.shift()?.()
      })
    }
    if (this.isCommitting) this.#commits.push(start)
    else start()
  }

  /** Adds the results of a measurement to the stats. Returns whether any share has changed. */
  protected setDeadShares(results: ReadonlyMap<string, DeadShares>): boolean {
    let hasChanged = false
    for (const [tableId, deadShares] of results) {
      const stats = this.stats.get(tableId)
      if (stats === undefined || JSON.stringify(stats.deadShares) === JSON.stringify(deadShares)) continue
      this.stats.set(tableId, { ...stats, deadShares })
      hasChanged = true
    }
    if (hasChanged) this.#debt = debt(this.manifest, this.stats)
    return hasChanged
  }

  /** Opens the added tables, commits the edit, and publishes it to readers. Undoes everything on an error. */
  protected commitEdit(edit: TableEdit, others: readonly CatalogEdit[], done: Done): void {
    const before = this.manifest
    const after = before.apply(edit)
    const added = edit.add.map(({ stats }) => stats)
    const opened: OpenTable[] = []
    const removeNewFiles = (): void => {
      for (const stats of added.filter(({ tableId }) => !this.opened.has(tableId))) {
        for (const { path } of filesOf(this.files.pathOf(stats.tableId), stats)) this.files.remove(path)
      }
    }
    try {
      for (const stats of added) opened.push(this.#openTable(stats))
    } catch (error) {
      for (const table of opened) this.view.leave(table)
      removeNewFiles()
      return done(error as SunwiseError)
    }
    const named = after.tableIds()
    const unnamed = [...before.tableIds()].filter((tableId) => !named.has(tableId))
    const edits: CatalogEdit[] = [
      ...rowEdits(this.shard, before, after),
      ...added.map((stats): CatalogEdit => ({ op: 'put', key: statsKey(stats.tableId), value: encodeStats(stats) })),
      ...others,
    ]
    this.#options.commit(edits, unnamed, (error, orphans) => {
      if (error !== undefined) {
        for (const table of opened) this.view.leave(table)
        // After any other error the catalog may or may not have the entries. Keep the files: the
        // next start decides.
        if (error.code === 'DISK_FULL' || error.code === 'OVERLOADED') removeNewFiles()
        return done(error)
      }
      // A growing table replaces its own earlier state.
      const replaced = added.flatMap(({ tableId }) => this.opened.get(tableId) ?? [])
      const ordinary = added.flatMap(({ tableId, isGrowing }) => (isGrowing ? [] : tableId))
      const withJournal = [...orphans, ...ordinary].filter((tableId) => this.stats.get(tableId)?.isGrowing)
      for (const [index, stats] of added.entries()) {
        this.stats.set(stats.tableId, stats)
        this.opened.set(stats.tableId, opened[index]!)
      }
      this.manifest = after
      // Both steps visit all tables, which would take longer than writing a piece of a growing table.
      if (after !== before || ordinary.length > 0) {
        this.onChanged()
        this.#debt = debt(after, this.stats)
      }
      for (const tableId of orphans) this.#orphans.add(tableId)
      this.#publish()
      for (const table of replaced) this.view.leave(table)
      // Several pieces may be committed between two ticks, and each has a copy of the whole meta.
      if (replaced.length > 0) this.reclaim()
      for (const tableId of withJournal) this.files.remove(journalPathOf(this.files.pathOf(tableId)))
      for (const tableId of unnamed) {
        this.onRemoved(tableId)
        this.health.forget(tableId)
        this.#forget(tableId)
      }
      done(undefined)
    })
  }

  #publish(): void {
    this.version++
    const { bytes, bytesOfRecord } = liveIndex(this.snapshot.stats)
    this.indexBytes = bytes
    this.indexBytesOfRecord = bytesOfRecord
    const open = (entry: ManifestEntry): OpenTable => this.opened.get(entry.tableId)!
    const { firstPartition, endPartition } = this.manifest
    this.view.publish(
      (partition) =>
        partition < firstPartition || partition >= endPartition ? [] : this.manifest.stackOf(partition).map(open),
      this.opened.size,
    )
  }

  /** Forgets a table. Its file is closed once no thread reads it. */
  #forget(tableId: string): void {
    const table = this.opened.get(tableId)
    this.opened.delete(tableId)
    this.stats.delete(tableId)
    if (table !== undefined) this.view.leave(table)
  }

  /** Removes the file of each table that the last reader has left, unless a shard still names it. */
  protected reclaim(): void {
    this.view.reclaim(({ tableId }) => {
      const idText = tableIdText(tableId)
      if (this.#orphans.delete(idText)) this.files.remove(this.files.pathOf(idText))
    })
  }
}
