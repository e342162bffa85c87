/**
 * Records which tables hold the data of a shard, and in which order they are read.
 *
 *     partition      0   1   2 3
 *     sequence 9    [---- C ----]
 *     sequence 8    [B] [D] [-B-]
 *     sequence 7    [A]     [-A-]
 *
 * Here flushes wrote the tables A, B and C, and a compaction then replaced A and B with D in
 * partition 1. A read in partition 1 tries C and D. A and B now have two entries each.
 *
 * A **manifest entry** assigns a table to the partitions [firstPartition, endPartition) of one
 * shard. Its `sequence` orders it in time: larger is newer. The stack of a partition is the list of
 * entries that cover it, newest first. A read goes down the stack and stops at the first hit. A
 * table may have several entries: in one shard, after a compaction has replaced its middle, or in
 * several, after the number of threads has changed. Its file exists as long as any entry names it.
 *
 * `TableManifest` checks and keeps these invariants:
 *   - The entries of a stack have distinct sequences, so their order is always clear. All entries
 *     of a table in a shard have the same sequence and level.
 *   - An edit that removes nothing (a flush) adds the newest entry of each of its partitions. Only
 *     a growing table may be added below others, because none of them has its keys.
 *   - An edit that removes entries (a compaction) replaces entries that are adjacent in age. No
 *     remaining entry may lie between the old and the new ones. Otherwise an old value could hide a
 *     newer one.
 *
 * Entries are values. `TableManifest` is immutable: an edit creates a new one, so a reader can keep
 * the one that it started with.
 *
 * Catalog rows. Keys are printable ASCII, numbers are little-endian, and ids are 16 lower-case
 * hexadecimal characters:
 *
 *   row/SHARD/TABLEID/PARTITION      an entry. SHARD is decimal. PARTITION is the first partition
 *   in
 *                                    five digits, so a scan returns the entries of a table in
 *                                    order.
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
/** Maximum `level` of an entry. */
export const levelMax = 255
/** Sequences are u48 on disk. A shard with a thousand flushes per second would need 8,900 years. */
const sequenceMax = 2 ** 48 - 1

/** Part of a table that an edit removes or a compaction reads. */
export type EntryPart = PartitionRange & {
  /** 16 lower-case hexadecimal characters. */
  readonly tableId: string
}

/** A table in the stacks of a range of partitions of one shard. */
export type ManifestEntry = EntryPart & {
  /** Larger is newer. The output of a compaction takes the largest sequence of its inputs. */
  readonly sequence: number
  /**
   * Highest number of compactions that any part of the table has gone through: see
   * compaction-policy.ts. 0 after a flush.
   */
  readonly level: number
}

/** An atomic change of a shard's entries. */
export type TableEdit = {
  /** Entries or parts of entries to remove. Entries of the table must cover each part without a gap. */
  readonly remove: readonly EntryPart[]
  readonly add: readonly { readonly entry: ManifestEntry; readonly stats: TableStats }[]
}

/**
 * The entries of one shard, which owns the partitions [firstPartition, endPartition). Immutable.
 * Creating one costs O(partitions x entries of a stack).
 */
export class TableManifest {
  readonly firstPartition: number
  readonly endPartition: number
  /** All entries, sorted by first partition, then newest first. */
  readonly entries: readonly ManifestEntry[]
  /** Largest sequence of all entries. 0 without entries. The next flush takes a larger one. */
  readonly newestSequence: number
  /** Smallest sequence of all entries. `sequenceMax` without entries. */
  readonly oldestSequence: number
  /** Stacks by partition, from the shard's first. Adjacent partitions with the same entries share an array. */
  readonly #stacks: readonly (readonly ManifestEntry[])[]
  /** Cache the results of `runs` and `tableIds`. */
  #runs: number | undefined
  #tableIds: ReadonlySet<string> | undefined

  private constructor(
    range: PartitionRange,
    sorted: readonly ManifestEntry[],
    stacks: readonly (readonly ManifestEntry[])[],
  ) {
    this.firstPartition = range.firstPartition
    this.endPartition = range.endPartition
    this.entries = sorted
    this.#stacks = stacks
    this.newestSequence = sorted.reduce((newest, entry) => Math.max(newest, entry.sequence), 0)
    this.oldestSequence = sorted.reduce((oldest, entry) => Math.min(oldest, entry.sequence), sequenceMax)
  }

  /** Returns the manifest of a shard without tables. */
  static empty(range: PartitionRange): TableManifest {
    return TableManifest.from(range, [])
  }

  /**
   * Creates the manifest from the entries in the catalog, in any order. Cuts off partitions that
   * now belong to other shards. @throws CATALOG_CORRUPT if the entries contradict each other
   */
  static from(range: PartitionRange, entries: readonly ManifestEntry[]): TableManifest {
    assert(isRange(range), 'A shard must own partitions')
    for (const entry of entries) {
      const problem = entryProblem(entry)
      if (problem !== undefined) throw catalogCorrupt(`the row of table "${entry.tableId}": ${problem}`)
    }
    const made = TableManifest.#make(range, clip(entries, range))
    if (typeof made === 'string') throw catalogCorrupt(made)
    return made
  }

  /** Returns the stack of a partition of this shard, newest first. */
  stackOf(partition: number): readonly ManifestEntry[] {
    assert(partition >= this.firstPartition && partition < this.endPartition, 'The partition must belong to the shard')
    return this.#stacks[partition - this.firstPartition]!
  }

  /** Returns the partitions around `partition` that have the same stack, as far as `belongs` holds. */
  partitionRangeOf(partition: number, belongs = (_partition: number): boolean => true): PartitionRange {
    const stack = this.stackOf(partition)
    const isAlike = (at: number): boolean => contains(this, at) && this.stackOf(at) === stack && belongs(at)
    let [firstPartition, endPartition] = [partition, partition + 1]
    while (isAlike(firstPartition - 1)) firstPartition--
    while (isAlike(endPartition)) endPartition++
    return { firstPartition, endPartition }
  }

  /** Number of entries in the longest stack. */
  get runs(): number {
    this.#runs ??= this.#stacks.reduce((most, stack) => Math.max(most, stack.length), 0)
    return this.#runs
  }

  /** Returns the ids of all tables with an entry here. */
  tableIds(): ReadonlySet<string> {
    this.#tableIds ??= new Set(this.entries.map((entry) => entry.tableId))
    return this.#tableIds
  }

  /** Returns why `edit` would break an invariant, or undefined if it can be applied. */
  problemOf(edit: TableEdit): string | undefined {
    const made = this.#edited(edit)
    return typeof made === 'string' ? made : undefined
  }

  /** Returns the manifest after `edit`, or `this` if only stats change. `problemOf(edit)` must be undefined. */
  apply(edit: TableEdit): TableManifest {
    const made = this.#edited(edit)
    assert(typeof made !== 'string', 'An edit must fit the current rows; call problemOf() first')
    return made
  }

  /** Returns the manifest after an edit, or the problem with that edit as text. */
  #edited(edit: TableEdit): TableManifest | string {
    const rest = subtract(this.entries, edit.remove)
    if (typeof rest === 'string') return rest
    for (const { entry, stats } of edit.add) {
      const problem = entryProblem(entry) ?? statsProblem(stats)
      if (problem !== undefined) return `table "${entry.tableId}": ${problem}`
      if (entry.tableId !== stats.tableId || !isWithin(entry, stats))
        return `the row of table "${entry.tableId}" does not match its stats`
      if (!isWithin(entry, this)) return `table "${entry.tableId}" covers partitions of another shard`
    }
    const added = edit.add.map(({ entry }) => entry)
    if (added.length === 1 && edit.remove.length === 1 && added[0] === edit.remove[0]) return this
    return this.#orderProblem(edit, rest, added) ?? TableManifest.#make(this, [...rest, ...added])
  }

  /**
   * Returns a problem if a remaining entry's sequence lies between those of removed and added
   * entries in any partition.
   */
  #orderProblem(edit: TableEdit, rest: readonly ManifestEntry[], added: readonly ManifestEntry[]): string | undefined {
    const isFlush = edit.remove.length === 0
    if (isFlush && edit.add.every(({ stats }) => stats.isGrowing)) return undefined
    const stray = isFlush ? undefined : entryBeyond(edit.remove, added)
    if (stray !== undefined) return `table "${stray.tableId}" covers partitions from which no table was removed`
    const overlapsAdded = (entry: ManifestEntry): boolean =>
      added.some((other) => entry.firstPartition < other.endPartition && other.firstPartition < entry.endPartition)
    const staying = TableManifest.#make(this, rest.filter(overlapsAdded))
    if (typeof staying === 'string') return staying
    for (const entry of added) {
      const problem = this.#sequenceProblem(entry, edit.remove, staying)
      if (problem !== undefined) return problem
    }
    return undefined
  }

  /**
   * Checks the place of an added entry in each of its stacks. Say a compaction replaces the entries
   * with the sequences 7 and 9 by one with 9. An entry with 8 must not stay, because the old values
   * of 7 would then hide its newer ones. After a flush, no entry at all may be as new as the added
   * one.
   */
  #sequenceProblem(added: ManifestEntry, remove: readonly EntryPart[], staying: TableManifest): string | undefined {
    const { sequence, firstPartition, endPartition, tableId } = added
    const isFlush = remove.length === 0
    const newest = isFlush ? Number.POSITIVE_INFINITY : sequence
    for (let partition = firstPartition; partition < endPartition; partition++) {
      const oldest = isFlush ? sequence : this.#oldestRemoved(remove, partition, sequence)
      if (oldest === undefined) return `table "${tableId}" is older than the tables it replaces`
      const between = staying.stackOf(partition).find((entry) => entry.sequence >= oldest && entry.sequence <= newest)
      if (between !== undefined)
        return `table "${tableId}" would be out of sequence with table "${between.tableId}" in partition ${partition}`
    }
    return undefined
  }

  /**
   * Returns the sequence of the oldest removed entry of a partition, or `sequence` if none is
   * removed. Undefined if a removed entry is newer than `sequence`.
   */
  #oldestRemoved(remove: readonly EntryPart[], partition: number, sequence: number): number | undefined {
    let oldest = sequence
    for (const entry of this.stackOf(partition)) {
      const isRemoved = remove.some((part) => part.tableId === entry.tableId && contains(part, partition))
      if (isRemoved && entry.sequence > sequence) return undefined
      if (isRemoved) oldest = Math.min(oldest, entry.sequence)
    }
    return oldest
  }

  /** Builds the stacks. Returns the problem as text if the entries contradict each other. */
  static #make(range: PartitionRange, entries: readonly ManifestEntry[]): TableManifest | string {
    const sorted = entries.toSorted(compareEntries)
    const problem = tablesProblem(sorted)
    if (problem !== undefined) return problem
    const partitions = range.endPartition - range.firstPartition
    const stacks = Array.from({ length: partitions }, (): ManifestEntry[] => [])
    for (const entry of entries.toSorted((a, b) => b.sequence - a.sequence)) {
      for (let partition = entry.firstPartition; partition < entry.endPartition; partition++) {
        const stack = stacks[partition - range.firstPartition]!
        if (stack.at(-1)?.sequence === entry.sequence) {
          return `tables "${stack.at(-1)?.tableId}" and "${entry.tableId}" have the same sequence number in partition ${partition}`
        }
        stack.push(entry)
      }
    }
    for (let index = 1; index < partitions; index++) {
      if (isSameStack(stacks[index]!, stacks[index - 1]!)) stacks[index] = stacks[index - 1]!
    }
    return new TableManifest(range, sorted, stacks)
  }
}

/** Returns an added entry that begins before the first removed part, or ends after the last one. */
export function entryBeyond(remove: readonly EntryPart[], added: readonly ManifestEntry[]): ManifestEntry | undefined {
  const firstPartition = Math.min(...remove.map((part) => part.firstPartition))
  const endPartition = Math.max(...remove.map((part) => part.endPartition))
  return added.find((entry) => !isWithin(entry, { firstPartition, endPartition }))
}

/** Returns what is wrong with a single entry, or undefined. */
function entryProblem(entry: ManifestEntry): string | undefined {
  if (!isTableId(entry.tableId)) return 'its id is invalid'
  if (!isRange(entry)) return 'it covers no partitions'
  if (!isCount(entry.sequence, sequenceMax)) return 'its sequence is invalid'
  return isCount(entry.level, levelMax) ? undefined : 'its level is invalid'
}

/** Sorts by first partition, then newest first. */
function compareEntries(a: ManifestEntry, b: ManifestEntry): number {
  return a.firstPartition - b.firstPartition || b.sequence - a.sequence
}

/** Returns a problem if the entries of a table differ in sequence or level. */
function tablesProblem(entries: readonly ManifestEntry[]): string | undefined {
  const firsts = new Map<string, ManifestEntry>()
  for (const entry of entries) {
    const first = firsts.get(entry.tableId)
    if (first === undefined) firsts.set(entry.tableId, entry)
    else if (first.sequence !== entry.sequence || first.level !== entry.level)
      return `table "${entry.tableId}" has two sequence numbers`
  }
  return undefined
}

function isSameStack(a: readonly ManifestEntry[], b: readonly ManifestEntry[]): boolean {
  return a.length === b.length && a.every((entry, index) => entry === b[index])
}

/** Returns `entries` without `parts`, or an error text if a part is not covered. */
function subtract(entries: readonly ManifestEntry[], parts: readonly EntryPart[]): ManifestEntry[] | string {
  let rest = [...entries]
  for (const part of parts) {
    if (!isRange(part)) return `a part of table "${part.tableId}" covers no partitions`
    const kept: ManifestEntry[] = []
    let missing = part.endPartition - part.firstPartition
    for (const entry of rest) {
      const first = Math.max(entry.firstPartition, part.firstPartition)
      const end = Math.min(entry.endPartition, part.endPartition)
      if (entry.tableId !== part.tableId || first >= end) {
        kept.push(entry)
        continue
      }
      missing -= end - first
      if (entry.firstPartition < first) kept.push({ ...entry, endPartition: first })
      if (end < entry.endPartition) kept.push({ ...entry, firstPartition: end })
    }
    if (missing !== 0) {
      return `table "${part.tableId}" has no rows for all of partitions ${part.firstPartition} to ${part.endPartition - 1}`
    }
    rest = kept
  }
  return rest
}

// Entries as catalog rows.

/** Returns the catalog key of a shard's entry. */
export function rowKey(shard: number, entry: EntryPart): string {
  return `${rowKeyPrefix(shard)}${entry.tableId}/${String(entry.firstPartition).padStart(5, '0')}`
}

/** Returns the prefix of the keys of all entries of a shard. */
export function rowKeyPrefix(shard: number): string {
  return `row/${shard}/`
}

/**
 * Returns the edits that change a shard's catalog rows from `before` to `after`. Commit them
 * together with the stats of new tables.
 */
export function rowEdits(shard: number, before: TableManifest, after: TableManifest): CatalogEdit[] {
  // An edit keeps the objects of all other entries, so only a few need their keys.
  const missingFrom = (manifest: TableManifest) => (entry: ManifestEntry) =>
    !contains(manifest, entry.firstPartition) || !manifest.stackOf(entry.firstPartition).includes(entry)
  const old = new Map(before.entries.filter(missingFrom(after)).map((entry) => [rowKey(shard, entry), entry]))
  const edits: CatalogEdit[] = []
  for (const entry of after.entries.filter(missingFrom(before))) {
    const key = rowKey(shard, entry)
    const was = old.get(key)
    old.delete(key)
    const isKept =
      was?.endPartition === entry.endPartition && was.sequence === entry.sequence && was.level === entry.level
    if (!isKept) edits.push({ op: 'put', key, value: encodeRow(entry) })
  }
  for (const key of old.keys()) edits.push({ op: 'delete', key })
  return edits
}

/** Encodes an entry for the catalog. Its table id and first partition are in the key. */
export function encodeRow(entry: ManifestEntry): Uint8Array {
  assert(entryProblem(entry) === undefined, 'A row must be valid before it is written')
  const writer = new ByteWriter(10)
  writer.u8(rowFormatVersion)
  writer.u8(entry.level)
  writer.u16(entry.endPartition)
  writer.u48(entry.sequence)
  return writer.toBytes()
}

/** Decodes a catalog row and its key. Undefined if either is invalid. */
export function decodeRow(key: string, bytes: Uint8Array): { shard: number; entry: ManifestEntry } | undefined {
  const parts = /^row\/(0|[1-9][0-9]{0,2})\/([0-9a-f]{16})\/([0-9]{5})$/.exec(key)
  if (parts === null) return undefined
  const reader = new ByteReader(bytes)
  if (reader.u8() !== rowFormatVersion) return undefined
  const level = reader.u8()
  const endPartition = reader.u16()
  const sequence = reader.u48()
  const entry = { tableId: parts[2]!, sequence, level, firstPartition: Number(parts[3]), endPartition }
  if (reader.failed || reader.remaining > 0 || entryProblem(entry) !== undefined) return undefined
  return { shard: Number(parts[1]), entry }
}

function catalogCorrupt(what: string): SunwiseError {
  const message = `Cannot use the tables that the catalog names: ${what}; restore the directory from a backup`
  return new SunwiseError('CATALOG_CORRUPT', message)
}
