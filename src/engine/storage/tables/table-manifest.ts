/**
 * Records which tables hold the data of a shard, and in which order they are read.
 *
 *     partition      0   1   2 3
 *     sequence 9    [---- C ----]
 *     sequence 8    [B] [D] [-B-]
 *     sequence 7    [A]     [-A-]
 *
 * Here flushes wrote the tables A, B and C, and a compaction then replaced A and B with D in
 * partition 1. A read in partition 1 tries C and D. A and B now have two rows each.
 *
 * A row assigns a table to the partitions [firstPartition, endPartition) of one shard. Its
 * `sequence` orders it in time: larger is newer. The stack of a partition is the list of rows that
 * cover it, newest first. A read goes down the stack and stops at the first hit. A table may have
 * several rows: in one shard, after a compaction has replaced its middle, or in several, after the
 * number of threads has changed. Its file exists as long as any row names it.
 *
 * `TableManifest` checks and keeps these invariants:
 *   - The rows of a stack have distinct sequences, so their order is always clear. All rows of a
 *     table in a shard have the same sequence and level.
 *   - An edit that removes nothing (a flush) adds the newest row of each of its partitions. Only a
 *     growing table may be added below others, because none of them has its keys.
 *   - An edit that removes rows (a compaction) replaces rows that are adjacent in age. No remaining
 *     row may lie between the old and the new ones. Otherwise an old value could hide a newer one.
 *
 * Rows are values. `TableManifest` is immutable: an edit creates a new one, so a reader can keep
 * the one that it started with.
 *
 * Catalog rows. Keys are printable ASCII, numbers are little-endian, and ids are 16 lower-case
 * hexadecimal characters:
 *
 *   row/SHARD/TABLEID/PARTITION      one row. SHARD is decimal. PARTITION is the first partition in
 *                                    five digits, so a scan returns the rows of a table in order.
 *      0 u8 formatVersion (1)    1 u8 level    2 u16 endPartition    4 u48 sequence
 *
 * This module reads and writes no files and no catalog. table-stats.ts describes each table, and
 * compaction/compaction-policy.ts decides what to compact.
 */
import { assert } from '../../../base/assert.ts'
import { ByteReader, ByteWriter } from '../../../base/bytes.ts'
import { SunwiseError } from '../../../base/errors.ts'
import type { CatalogEdit } from '../../../env.ts'
import { clip, contains, isRange, isWithin, type PartitionRange } from './partition-range.ts'
import { isCount, isTableId, statsProblem, type TableStats } from './table-stats.ts'

export const rowFormatVersion = 1
/** Maximum `level` of a row. */
export const levelMax = 255
/** Sequences are u48 on disk. A shard with a thousand flushes per second would need 8,900 years. */
const sequenceMax = 2 ** 48 - 1

/** Part of a table that an edit removes or a compaction reads. */
export type RowPart = PartitionRange & {
  /** 16 lower-case hexadecimal characters. */
  readonly tableId: string
}

/** A table in the stacks of a range of partitions of one shard. */
export type TableRow = RowPart & {
  /** Larger is newer. The output of a compaction takes the largest sequence of its inputs. */
  readonly sequence: number
  /**
   * Highest number of compactions that any part of the table has gone through: see
   * compaction-policy.ts. 0 after a flush.
   */
  readonly level: number
}

/** An atomic change of a shard's rows. */
export type TableEdit = {
  /** Rows or parts of rows to remove. Rows of the table must cover each part without a gap. */
  readonly remove: readonly RowPart[]
  readonly add: readonly { readonly row: TableRow; readonly stats: TableStats }[]
}

/**
 * The rows of one shard, which owns the partitions [firstPartition, endPartition). Immutable.
 * Creating one costs O(partitions x rows of a stack).
 */
export class TableManifest {
  readonly firstPartition: number
  readonly endPartition: number
  /** All rows, sorted by first partition, then newest first. */
  readonly rows: readonly TableRow[]
  /** Largest sequence of all rows. 0 without rows. The next flush takes a larger one. */
  readonly newestSequence: number
  /** Smallest sequence of all rows. `sequenceMax` without rows. */
  readonly oldestSequence: number
  /** Stacks by partition, from the shard's first. Adjacent partitions with the same rows share an array. */
  readonly #stacks: readonly (readonly TableRow[])[]
  /** Cache the results of `runs` and `tableIds`. */
  #runs: number | undefined
  #tableIds: ReadonlySet<string> | undefined

  private constructor(range: PartitionRange, sorted: readonly TableRow[], stacks: readonly (readonly TableRow[])[]) {
    this.firstPartition = range.firstPartition
    this.endPartition = range.endPartition
    this.rows = sorted
    this.#stacks = stacks
    this.newestSequence = sorted.reduce((newest, row) => Math.max(newest, row.sequence), 0)
    this.oldestSequence = sorted.reduce((oldest, row) => Math.min(oldest, row.sequence), sequenceMax)
  }

  /** Returns the rows of a shard without tables. */
  static empty(range: PartitionRange): TableManifest {
    return TableManifest.from(range, [])
  }

  /**
   * Creates the rows from those in the catalog, in any order. Cuts off partitions that now belong
   * to other shards. @throws CATALOG_CORRUPT if the rows contradict each other
   */
  static from(range: PartitionRange, rows: readonly TableRow[]): TableManifest {
    assert(isRange(range), 'A shard must own partitions')
    for (const row of rows) {
      const problem = rowProblem(row)
      if (problem !== undefined) throw catalogCorrupt(`the row of table "${row.tableId}": ${problem}`)
    }
    const made = TableManifest.#make(range, clip(rows, range))
    if (typeof made === 'string') throw catalogCorrupt(made)
    return made
  }

  /** Returns the stack of a partition of this shard, newest first. */
  rowsOf(partition: number): readonly TableRow[] {
    assert(partition >= this.firstPartition && partition < this.endPartition, 'The partition must belong to the shard')
    return this.#stacks[partition - this.firstPartition]!
  }

  /** Returns the partitions around `partition` that have the same stack, as far as `belongs` holds. */
  spanOf(partition: number, belongs = (_partition: number): boolean => true): PartitionRange {
    const stack = this.rowsOf(partition)
    const isAlike = (at: number): boolean => contains(this, at) && this.rowsOf(at) === stack && belongs(at)
    let [firstPartition, endPartition] = [partition, partition + 1]
    while (isAlike(firstPartition - 1)) firstPartition--
    while (isAlike(endPartition)) endPartition++
    return { firstPartition, endPartition }
  }

  /** Number of rows in the longest stack. */
  get runs(): number {
    this.#runs ??= this.#stacks.reduce((most, stack) => Math.max(most, stack.length), 0)
    return this.#runs
  }

  /** Returns the ids of all tables with a row here. */
  tableIds(): ReadonlySet<string> {
    this.#tableIds ??= new Set(this.rows.map((row) => row.tableId))
    return this.#tableIds
  }

  /** Returns why `edit` would break an invariant, or undefined if it can be applied. */
  problemOf(edit: TableEdit): string | undefined {
    const made = this.#edited(edit)
    return typeof made === 'string' ? made : undefined
  }

  /** Returns the rows after `edit`, or `this` if only stats change. `problemOf(edit)` must be undefined. */
  apply(edit: TableEdit): TableManifest {
    const made = this.#edited(edit)
    assert(typeof made !== 'string', 'An edit must fit the current rows; call problemOf() first')
    return made
  }

  /** Returns the manifest after an edit, or the problem with that edit as text. */
  #edited(edit: TableEdit): TableManifest | string {
    const rest = subtract(this.rows, edit.remove)
    if (typeof rest === 'string') return rest
    for (const { row, stats } of edit.add) {
      const problem = rowProblem(row) ?? statsProblem(stats)
      if (problem !== undefined) return `table "${row.tableId}": ${problem}`
      if (row.tableId !== stats.tableId || !isWithin(row, stats))
        return `the row of table "${row.tableId}" does not match its stats`
      if (!isWithin(row, this)) return `table "${row.tableId}" covers partitions of another shard`
    }
    const added = edit.add.map(({ row }) => row)
    if (added.length === 1 && edit.remove.length === 1 && added[0] === edit.remove[0]) return this
    return this.#orderProblem(edit, rest, added) ?? TableManifest.#make(this, [...rest, ...added])
  }

  /** Returns a problem if a remaining row's sequence lies between those of removed and added rows in any partition. */
  #orderProblem(edit: TableEdit, rest: readonly TableRow[], added: readonly TableRow[]): string | undefined {
    const isFlush = edit.remove.length === 0
    if (isFlush && edit.add.every(({ stats }) => stats.isGrowing)) return undefined
    const stray = isFlush ? undefined : rowBeyond(edit.remove, added)
    if (stray !== undefined) return `table "${stray.tableId}" covers partitions from which no table was removed`
    const overlapsAdded = (row: TableRow): boolean =>
      added.some((other) => row.firstPartition < other.endPartition && other.firstPartition < row.endPartition)
    const staying = TableManifest.#make(this, rest.filter(overlapsAdded))
    if (typeof staying === 'string') return staying
    for (const row of added) {
      const problem = this.#sequenceProblem(row, edit.remove, staying)
      if (problem !== undefined) return problem
    }
    return undefined
  }

  /**
   * Checks the place of an added row in each of its stacks. Say a compaction replaces the rows with
   * the sequences 7 and 9 by one with 9. A row with 8 must not stay, because the old values of 7
   * would then hide its newer ones. After a flush, no row at all may be as new as the added one.
   */
  #sequenceProblem(added: TableRow, remove: readonly RowPart[], staying: TableManifest): string | undefined {
    const { sequence, firstPartition, endPartition, tableId } = added
    const isFlush = remove.length === 0
    const newest = isFlush ? Number.POSITIVE_INFINITY : sequence
    for (let partition = firstPartition; partition < endPartition; partition++) {
      const oldest = isFlush ? sequence : this.#oldestRemoved(remove, partition, sequence)
      if (oldest === undefined) return `table "${tableId}" is older than the tables it replaces`
      const between = staying.rowsOf(partition).find((row) => row.sequence >= oldest && row.sequence <= newest)
      if (between !== undefined)
        return `table "${tableId}" would be out of sequence with table "${between.tableId}" in partition ${partition}`
    }
    return undefined
  }

  /**
   * Returns the sequence of the oldest removed row of a partition, or `sequence` if none is
   * removed. Undefined if a removed row is newer than `sequence`.
   */
  #oldestRemoved(remove: readonly RowPart[], partition: number, sequence: number): number | undefined {
    let oldest = sequence
    for (const row of this.rowsOf(partition)) {
      const isRemoved = remove.some((part) => part.tableId === row.tableId && contains(part, partition))
      if (isRemoved && row.sequence > sequence) return undefined
      if (isRemoved) oldest = Math.min(oldest, row.sequence)
    }
    return oldest
  }

  /** Builds the stacks. Returns the problem as text if the rows contradict each other. */
  static #make(range: PartitionRange, rows: readonly TableRow[]): TableManifest | string {
    const sorted = rows.toSorted(compareRows)
    const problem = tablesProblem(sorted)
    if (problem !== undefined) return problem
    const partitions = range.endPartition - range.firstPartition
    const stacks = Array.from({ length: partitions }, (): TableRow[] => [])
    for (const row of rows.toSorted((a, b) => b.sequence - a.sequence)) {
      for (let partition = row.firstPartition; partition < row.endPartition; partition++) {
        const stack = stacks[partition - range.firstPartition]!
        if (stack.at(-1)?.sequence === row.sequence) {
          return `tables "${stack.at(-1)?.tableId}" and "${row.tableId}" have the same sequence number in partition ${partition}`
        }
        stack.push(row)
      }
    }
    for (let index = 1; index < partitions; index++) {
      if (isSameStack(stacks[index]!, stacks[index - 1]!)) stacks[index] = stacks[index - 1]!
    }
    return new TableManifest(range, sorted, stacks)
  }
}

/** Returns an added row that begins before the first removed part, or ends after the last one. */
export function rowBeyond(remove: readonly RowPart[], added: readonly TableRow[]): TableRow | undefined {
  const firstPartition = Math.min(...remove.map((part) => part.firstPartition))
  const endPartition = Math.max(...remove.map((part) => part.endPartition))
  return added.find((row) => !isWithin(row, { firstPartition, endPartition }))
}

/** Returns what is wrong with a single row, or undefined. */
function rowProblem(row: TableRow): string | undefined {
  if (!isTableId(row.tableId)) return 'its id is invalid'
  if (!isRange(row)) return 'it covers no partitions'
  if (!isCount(row.sequence, sequenceMax)) return 'its sequence is invalid'
  return isCount(row.level, levelMax) ? undefined : 'its level is invalid'
}

/** Sorts by first partition, then newest first. */
function compareRows(a: TableRow, b: TableRow): number {
  return a.firstPartition - b.firstPartition || b.sequence - a.sequence
}

/** Returns a problem if the rows of a table differ in sequence or level. */
function tablesProblem(rows: readonly TableRow[]): string | undefined {
  const firsts = new Map<string, TableRow>()
  for (const row of rows) {
    const first = firsts.get(row.tableId)
    if (first === undefined) firsts.set(row.tableId, row)
    else if (first.sequence !== row.sequence || first.level !== row.level)
      return `table "${row.tableId}" has two sequence numbers`
  }
  return undefined
}

function isSameStack(a: readonly TableRow[], b: readonly TableRow[]): boolean {
  return a.length === b.length && a.every((row, index) => row === b[index])
}

/** Returns `rows` without `parts`, or an error text if a part is not covered. */
function subtract(rows: readonly TableRow[], parts: readonly RowPart[]): TableRow[] | string {
  let rest = [...rows]
  for (const part of parts) {
    if (!isRange(part)) return `a part of table "${part.tableId}" covers no partitions`
    const kept: TableRow[] = []
    let missing = part.endPartition - part.firstPartition
    for (const row of rest) {
      const first = Math.max(row.firstPartition, part.firstPartition)
      const end = Math.min(row.endPartition, part.endPartition)
      if (row.tableId !== part.tableId || first >= end) {
        kept.push(row)
        continue
      }
      missing -= end - first
      if (row.firstPartition < first) kept.push({ ...row, endPartition: first })
      if (end < row.endPartition) kept.push({ ...row, firstPartition: end })
    }
    if (missing !== 0) {
      return `table "${part.tableId}" has no rows for all of partitions ${part.firstPartition} to ${part.endPartition - 1}`
    }
    rest = kept
  }
  return rest
}

// Rows in the catalog.

/** Returns the catalog key of a shard's row. */
export function rowKey(shard: number, row: RowPart): string {
  return `${rowKeyPrefix(shard)}${row.tableId}/${String(row.firstPartition).padStart(5, '0')}`
}

/** Returns the prefix of the keys of all rows of a shard. */
export function rowKeyPrefix(shard: number): string {
  return `row/${shard}/`
}

/**
 * Returns the edits that change a shard's catalog rows from `before` to `after`. Commit them
 * together with the stats of new tables.
 */
export function rowEdits(shard: number, before: TableManifest, after: TableManifest): CatalogEdit[] {
  // An edit keeps the objects of all other rows, so only a few need their keys.
  const missingFrom = (manifest: TableManifest) => (row: TableRow) =>
    !contains(manifest, row.firstPartition) || !manifest.rowsOf(row.firstPartition).includes(row)
  const old = new Map(before.rows.filter(missingFrom(after)).map((row) => [rowKey(shard, row), row]))
  const edits: CatalogEdit[] = []
  for (const row of after.rows.filter(missingFrom(before))) {
    const key = rowKey(shard, row)
    const was = old.get(key)
    old.delete(key)
    const isKept = was?.endPartition === row.endPartition && was.sequence === row.sequence && was.level === row.level
    if (!isKept) edits.push({ op: 'put', key, value: encodeRow(row) })
  }
  for (const key of old.keys()) edits.push({ op: 'delete', key })
  return edits
}

/** Encodes a row for the catalog. Its table id and first partition are in the key. */
export function encodeRow(row: TableRow): Uint8Array {
  assert(rowProblem(row) === undefined, 'A row must be valid before it is written')
  const writer = new ByteWriter(10)
  writer.u8(rowFormatVersion)
  writer.u8(row.level)
  writer.u16(row.endPartition)
  writer.u48(row.sequence)
  return writer.toBytes()
}

/** Decodes a catalog row and its key. Undefined if either is invalid. */
export function decodeRow(key: string, bytes: Uint8Array): { shard: number; row: TableRow } | undefined {
  const parts = /^row\/(0|[1-9][0-9]{0,2})\/([0-9a-f]{16})\/([0-9]{5})$/.exec(key)
  if (parts === null) return undefined
  const reader = new ByteReader(bytes)
  if (reader.u8() !== rowFormatVersion) return undefined
  const level = reader.u8()
  const endPartition = reader.u16()
  const sequence = reader.u48()
  const row = { tableId: parts[2]!, sequence, level, firstPartition: Number(parts[3]), endPartition }
  if (reader.failed || reader.remaining > 0 || rowProblem(row) !== undefined) return undefined
  return { shard: Number(parts[1]), row }
}

function catalogCorrupt(what: string): SunwiseError {
  const message = `Cannot use the tables that the catalog names: ${what}; restore the directory from a backup`
  return new SunwiseError('CATALOG_CORRUPT', message)
}
