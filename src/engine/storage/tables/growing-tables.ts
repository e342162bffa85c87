/**
 * Lets the ingests of a large partition (partitions/ingests.ts) write each record once. A partition
 * of 1 GB arrives in hundreds of ingests. If each added a run, compactions would rewrite the
 * records several times, although they are already in order. So these ingests append to one
 * **growing table** (table-journal.ts). Each commits the new length to the catalog, and its keys
 * are then durable and readable. When the ingests have stopped, a job **seals** the table
 * (seal.ts).
 *
 * - An ingest stores only keys that no table has, so its records hide nothing. They may therefore
 *   join a table at any depth of the stack, below the flushes that have happened since it began.
 * - Committed bytes never change, so readers and checkpoints can go on using an earlier length.
 * - Compactions leave the table alone while this class tracks it, or they would lose later pieces.
 * - After any failure or a restart, the table is **abandoned**: nothing writes to its files again,
 *   because a commit may be in doubt, or a job of the previous shard thread may still be running.
 *   It stays readable, and a compaction rewrites it soon (compaction-policy.ts).
 *
 * The table has no leaf index until it is sealed, so its partition takes no part in exchanges.
 */
import { SunwiseError } from '../../../base/errors.ts'
import type { Done, Jobs } from '../../../env.ts'
import { EntryReader } from '../page-entries.ts'
import type { BusyRange } from './compaction/compaction-policy.ts'
import { levelOfIngested, sequenceOfIngested } from './compaction/run-placement.ts'
import { formatOfMeta, MetaWord, tableFootBytes, tableHeadBytes, tableIdOf } from './format/sstable.ts'
import { blockOffset } from './format/sstable-meta.ts'
import type { WrittenTable } from './format/sstable-writer.ts'
import { isAfterTable, journalBytesOf } from './format/table-journal.ts'
import type { PieceStart, Received } from './ingest.ts'
import type { PartitionRange } from './partition-range.ts'
import type { ReadTables } from './reads/table-reads.ts'
import type { SealInput } from './seal.ts'
import type { ManifestEntry, TableEdit } from './table-manifest.ts'
import { bucketsCountedMax, type StatsById, type TableStats } from './table-stats.ts'

export type GrowingTablesOptions = Pick<ReadTables, 'manifest' | 'open' | 'health'> & {
  readonly stats: StatsById
  readonly jobs: Jobs
  readonly bitsPerKey: number
  readonly pathOf: (tableId: string) => string
  /** Whether the shard has partitions with other replicas, and so needs leaf indexes. */
  readonly isReplicated: () => boolean
  readonly isClosed: () => boolean
  readonly report: (error: SunwiseError) => void
  /** Runs a change of the entries when no other is in progress. */
  readonly exclusively: (change: (release: () => void) => void) => void
  /** Commits and publishes an edit. */
  readonly change: (edit: TableEdit, done: Done) => void
}

type Growing = {
  readonly tableId: string
  readonly partition: number
  /** Bucket of the latest chunk. */
  bucketId: number
  phase: 'idle' | 'appending' | 'sealing' | 'committing'
  /** The table takes no more pieces, and waits for its seal. */
  isComplete: boolean
  /** When an ingest of the partition was last in progress. */
  usedMs: number
}

/** A table is sealed after this time without an ingest, or sooner if repair needs its leaf index. */
const idleMs = { always: 30_000, ifNeeded: 2000 } as const
/** The file must keep space for the leaf index, and each append copies the journal's content in memory. */
const bytesMax = { file: 6 * 2 ** 30, journal: 64 * 2 ** 20 } as const
/** At this compaction debt all tables are sealed, because writers may be waiting for their compaction. */
const debtMax = 0.9
const firstPiece: PieceStart = { offset: 0, block: 0, journalBytes: 0, actors: [] }

export class GrowingTables {
  readonly #options: GrowingTablesOptions
  /** The tables that are neither sealed nor abandoned, oldest first. */
  readonly #tables = new Map<string, Growing>()
  #isSealing = false
  #nowMs = 0

  constructor(options: GrowingTablesOptions) {
    this.#options = options
  }

  /** The ranges in which compactions may only use tables newer than a growing one. */
  get busyRanges(): BusyRange[] {
    const entries = [...this.#tables.values()].flatMap((table) => this.#entryOf(table) ?? [])
    return entries.map((entry) => ({ ...entry, newestSequence: entry.sequence }))
  }

  /**
   * Returns where an ingest appends its keys, or undefined if it writes an ordinary table. A table
   * that begins gets `newId`. Call `commit`, `skip` or `abandon` next.
   */
  beginPiece({ bytes, chunks, isLarge }: Received, newId: string): { tableId: string; piece: PieceStart } | undefined {
    const { open, stats } = this.#options
    const [first, last] = [chunks[0]!, chunks.at(-1)!]
    const { partition, bucketId } = first
    const entry = new EntryReader(bytes, first.start, first.end)
    if (last.partition !== partition || !entry.next()) return undefined
    const own = [...this.#tables.values()].filter((table) => table.partition === partition && !table.isComplete)
    const before = own.find(({ tableId }) => {
      const meta = open.get(tableId)?.meta
      if (meta === undefined) return false
      const u8 = new Uint8Array(meta.buffer, meta.byteOffset, meta.byteLength)
      return isAfterTable(u8, meta, 0, bucketId, bytes, entry.keyStart, entry.keyEnd - entry.keyStart)
    })
    const state = { bucketId: last.bucketId, phase: 'appending', usedMs: this.#nowMs } as const
    if (before !== undefined) {
      const { tableId } = Object.assign(before, state)
      const { meta, actors } = open.get(tableId)!
      const block = meta[MetaWord.blocks]!
      const journalBytes = journalBytesOf(stats.get(tableId)!)
      return {
        tableId,
        piece: { offset: blockOffset(meta, 0, block), block, format: formatOfMeta(meta), journalBytes, actors },
      }
    }
    // Chunks that were overtaken or repeated have no successors, but those of another bucket may have.
    if (!isLarge || own.some((table) => table.bucketId === bucketId)) return undefined
    for (const table of own.slice(0, -1)) table.isComplete = true
    this.#tables.set(newId, { ...state, tableId: newId, partition, isComplete: false })
    return { tableId: newId, piece: firstPiece }
  }

  /** Ends a piece that has no records. */
  skip(tableId: string): void {
    const table = this.#tables.get(tableId)
    if (table !== undefined) table.phase = 'idle'
  }

  /** Commits a piece or a seal. No other change of the entries may be in progress. */
  commit(tableId: string, written: WrittenTable, done: Done): void {
    const { manifest, stats: all, change } = this.#options
    const table = this.#tables.get(tableId)
    if (table === undefined) {
      return done(new SunwiseError('NOT_READY', `Cannot extend table ${tableId}: it is being replaced; try again`))
    }
    const before = this.#entryOf(table)
    const whole = before !== undefined && written.isGrowing ? withPiece(all.get(tableId)!, written) : written
    const stats = { ...whole, tableId, retainedTombstones: 0, deadBytes: 0 }
    const { firstPartition, endPartition, fileBytes } = stats
    const sequence = before?.sequence ?? sequenceOfIngested(manifest(), all, table.partition)
    const level = levelOfIngested(fileBytes)
    const entry = before?.level === level ? before : { tableId, firstPartition, endPartition, sequence, level }
    table.phase = 'committing'
    table.isComplete ||= fileBytes > bytesMax.file || journalBytesOf(stats) > bytesMax.journal
    change({ remove: before === undefined ? [] : [before], add: [{ entry, stats }] }, (error) => {
      table.phase = 'idle'
      if (error !== undefined || !stats.isGrowing) this.#tables.delete(tableId)
      done(error)
    })
  }

  /** Stops writing to a table. The result of a running job is not committed. */
  abandon(tableId: string): void {
    this.#tables.delete(tableId)
  }

  /** Abandons the tables that a compaction needs. False: it must wait, because one is being committed. */
  release({ firstPartition, endPartition }: PartitionRange): boolean {
    const needed = [...this.#tables.values()].filter(
      (table) => table.partition >= firstPartition && table.partition < endPartition && this.#entryOf(table),
    )
    if (needed.some(({ phase }) => phase === 'committing')) return false
    for (const { tableId } of needed) this.abandon(tableId)
    return true
  }

  /** Postpones the seals in a partition, because an ingest is in progress. */
  keepOpen(partition: number): void {
    for (const table of this.#tables.values()) if (table.partition === partition) table.usedMs = this.#nowMs
  }

  /** Call when repair has found a table without a leaf index. */
  needsLeafIndex(tableId: string): void {
    const table = this.#tables.get(tableId)
    if (table !== undefined && this.#nowMs - table.usedMs >= idleMs.ifNeeded) table.isComplete = true
  }

  /** Seals complete tables, one at a time. Call it every 20 to 100 ms. */
  tick(nowMs: number, debt: number): void {
    const { open, health } = this.#options
    this.#nowMs = nowMs
    for (const table of this.#tables.values()) {
      const { tableId, phase, usedMs } = table
      table.isComplete ||= nowMs - usedMs >= idleMs.always || debt >= debtMax
      if (phase !== 'idle') continue
      if (!open.has(tableId) || health.damageOf(tableId).length > 0) this.abandon(tableId)
      else if (table.isComplete && !this.#isSealing) this.#seal(table)
    }
  }

  #seal(table: Growing): void {
    const { jobs, stats, pathOf, bitsPerKey, isReplicated, isClosed, exclusively, report } = this.#options
    const { tableId } = table
    const journalBytes = journalBytesOf(stats.get(tableId)!)
    const input: SealInput = {
      path: pathOf(tableId),
      tableId: tableIdOf(tableId)!,
      journalBytes,
      bitsPerKey,
      hasLeafIndex: isReplicated(),
    }
    const end: Done = (error) => {
      this.#isSealing = false
      this.#tables.delete(tableId)
      if (error !== undefined && error.code !== 'CLOSED' && error.code !== 'NOT_READY') report(error)
    }
    table.phase = 'sealing'
    this.#isSealing = true
    jobs.run('seal', input, (error, output) => {
      if (isClosed() || !this.#tables.has(tableId)) return end(undefined)
      if (error !== undefined) return end(error)
      exclusively((release) =>
        this.commit(tableId, output as WrittenTable, (failure) => {
          release()
          end(failure)
        }),
      )
    })
  }

  /** Returns undefined until the first piece is committed. */
  #entryOf({ tableId, partition }: Growing): ManifestEntry | undefined {
    const stack = this.#options.manifest().stackOf(partition)
    return stack.find((entry) => entry.tableId === tableId)
  }
}

/** Adds a piece to the stats of its table. The purge times of the first piece stand for all until the seal. */
function withPiece(table: TableStats, piece: WrittenTable): WrittenTable {
  const buckets = new Map(table.buckets.map(({ bucketId, records }) => [bucketId, records]))
  for (const { bucketId, records } of piece.buckets) buckets.set(bucketId, (buckets.get(bucketId) ?? 0) + records)
  return {
    ...table,
    fileBytes: table.fileBytes + piece.fileBytes - tableHeadBytes - tableFootBytes,
    records: table.records + piece.records,
    tombstones: table.tombstones + piece.tombstones,
    bandBytes: [table.bandBytes[0]! + piece.bandBytes[0]!],
    buckets: [...buckets].slice(0, bucketsCountedMax).map(([bucketId, records]) => ({ bucketId, records })),
  }
}
