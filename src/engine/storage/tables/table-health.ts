/**
 * Tracks the damage of a shard's tables, and decides which table to check next. Suspect tables come
 * first: a compaction or a read has found damage or an error in them. All others are checked once a
 * day, in random order and at a limited rate. The order is random because a restart forgets how far
 * the last pass got. So a node that restarts often still checks all of its tables eventually.
 *
 * Damage is recorded per table and partition, and survives restarts in the catalog. In a partition
 * with a damaged table, compactions only use newer tables. This limits the number of runs, and
 * older values never appear in place of lost ones.
 *
 *   row `damaged/SHARD/TABLEID` of the catalog, JSON:
 *      { "format": 2, "damage": [{ "firstPartition", "endPartition", "detail" } ...] }
 *
 * Each shard that uses a table records its damage separately, because damage and repairs in its
 * partitions say nothing about those of other shards.
 */
import { badRow, type SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import type { CatalogEdit, Random } from '../../../env.ts'
import type { TableCheck } from './checks/table-check.ts'
import type { BusyRange } from './compaction/compaction-policy.ts'
import { clip, type PartitionRange } from './partition-range.ts'
import type { TableManifest } from './table-manifest.ts'

/** Damage of a table in a range of partitions. None of the table's data there is reliable. */
export type Damage = PartitionRange & { readonly detail: string }

/** Damage of tables by table id. */
export type DamageById = ReadonlyMap<string, readonly Damage[]>

const formatVersion = 2
/** A table that cannot be read is tried again after this time. If it fails again, it counts as damaged. */
const secondTryMs = 10_000
/** Minimum time between the starts of two passes over all tables. */
const passMsMin = 24 * 3_600_000

export class TableHealth {
  readonly #random: Random
  /** Rate of the checks, in bytes per millisecond. 0: check only suspect tables. */
  readonly #rate: number
  readonly #damage = new Map<string, readonly Damage[]>()
  readonly #suspects = new Set<string>()
  /** When to try an unreadable table again. */
  readonly #failed = new Map<string, number>()
  /** The last pass that checked each table. */
  readonly #rounds = new Map<string, number>()
  #round = 1
  #nextScrubMs: number | undefined
  #passBeganMs = 0

  constructor(damaged: DamageById, scrubBytesPerSecond: number, random: Random) {
    for (const [tableId, damage] of damaged) {
      this.#damage.set(tableId, damage)
      // Check the table again, because its file may have been restored meanwhile.
      this.#suspects.add(tableId)
    }
    this.#rate = scrubBytesPerSecond / 1000
    this.#random = random
  }

  /** Number of tables with damage. */
  get damagedTables(): number {
    return this.#damage.size
  }

  /** Whether some tables are suspect. Compactions wait until it is known which of them are damaged. */
  get hasSuspects(): boolean {
    return this.#suspects.size > 0
  }

  isSuspect(tableId: string): boolean {
    return this.#suspects.has(tableId)
  }

  /** Number of completed passes over all tables. */
  get passes(): number {
    return this.#round - 1
  }

  damageOf(tableId: string): readonly Damage[] {
    return this.#damage.get(tableId) ?? []
  }

  /**
   * Call when a read found damage or an error in a table. The table will be checked soon, unless
   * its damage is known.
   */
  suspect(tableId: string): void {
    if (!this.#damage.has(tableId) && !this.#failed.has(tableId)) this.#suspects.add(tableId)
  }

  /**
   * Call when a compaction found damage or an error in a table. Compactions avoid known damage, so
   * this damage is new.
   */
  recordNewDamage(tableId: string): void {
    if (!this.#failed.has(tableId)) this.#suspects.add(tableId)
  }

  /** Marks a table as completely damaged. */
  unreadable(tableId: string, detail: string): void {
    this.#damage.set(tableId, [{ firstPartition: 0, endPartition: Limits.partitions, detail }])
  }

  /** Returns the open table to check now, or undefined. */
  next(open: Iterable<string>, nowMs: number): string | undefined {
    const [suspect] = this.#suspects
    if (suspect !== undefined) return suspect
    for (const [tableId, dueMs] of this.#failed) if (nowMs >= dueMs) return tableId
    if (this.#rate === 0) return undefined
    if (this.#nextScrubMs === undefined) {
      this.#nextScrubMs = nowMs + (this.#random.u32() % 60_000)
      this.#passBeganMs = this.#nextScrubMs
    }
    if (nowMs < this.#nextScrubMs) return undefined
    const left = [...open].filter(
      (tableId) =>
        !this.#damage.has(tableId) && !this.#failed.has(tableId) && this.#rounds.get(tableId) !== this.#round,
    )
    if (left.length > 0) return left[this.#random.u32() % left.length]
    // The pass has ended. The next one starts when it is due.
    this.#round++
    this.#nextScrubMs = Math.max(nowMs, this.#passBeganMs + passMsMin)
    this.#passBeganMs = this.#nextScrubMs
    return undefined
  }

  /**
   * Processes the result of a check. Returns the damage to record if it has changed. Empty: a
   * damaged table is intact again.
   */
  checked(tableId: string, fileBytes: number, check: TableCheck, nowMs: number): readonly Damage[] | undefined {
    this.#done(tableId, fileBytes, nowMs)
    this.#failed.delete(tableId)
    if (check.findings.length === 0) return this.#damage.delete(tableId) ? [] : undefined
    const damage = check.findings.map(({ detail, firstPartition, endPartition }) => ({
      detail,
      firstPartition,
      endPartition: Math.min(endPartition, Limits.partitions),
    }))
    const isKnown = JSON.stringify(this.#damage.get(tableId)) === JSON.stringify(damage)
    this.#damage.set(tableId, damage)
    return isKnown ? undefined : damage
  }

  /** Call when a table could not be read. After the second time, returns the damage to record. */
  failed(tableId: string, fileBytes: number, error: SunwiseError, nowMs: number): readonly Damage[] | undefined {
    this.#done(tableId, fileBytes, nowMs)
    if (!this.#failed.has(tableId)) {
      this.#failed.set(tableId, nowMs + secondTryMs)
      return undefined
    }
    this.#failed.delete(tableId)
    this.unreadable(tableId, error.message)
    return this.damageOf(tableId)
  }

  /** Postpones a check that could not start. */
  postpone(tableId: string, nowMs: number): void {
    this.#suspects.delete(tableId)
    if (this.#failed.has(tableId)) this.#failed.set(tableId, nowMs + secondTryMs)
    if (this.#nextScrubMs !== undefined) this.#nextScrubMs = Math.max(this.#nextScrubMs, nowMs + 1000)
  }

  /**
   * Ends the check of a table that was opened as unreadable. The table remains unreadable until the
   * next start, even if its file is restored.
   */
  stays(tableId: string): void {
    this.#suspects.delete(tableId)
    this.#failed.delete(tableId)
  }

  /** Replaces the known damage of a table by what is left after a repair. */
  narrow(tableId: string, damage: readonly Damage[]): void {
    if (damage.length === 0) this.#damage.delete(tableId)
    else this.#damage.set(tableId, damage)
  }

  /** Whether all data of a table is unreliable. */
  isWholly(tableId: string): boolean {
    return this.damageOf(tableId).some(
      ({ firstPartition, endPartition }) => firstPartition === 0 && endPartition === Limits.partitions,
    )
  }

  /** Forgets a removed table. */
  forget(tableId: string): void {
    this.#damage.delete(tableId)
    this.#suspects.delete(tableId)
    this.#failed.delete(tableId)
    this.#rounds.delete(tableId)
  }

  /** Returns the ranges in which compactions may only use tables newer than the damaged one. */
  damagedRanges(manifest: TableManifest): BusyRange[] {
    if (this.#damage.size === 0) return []
    return manifest.entries.flatMap((entry) =>
      clip(this.damageOf(entry.tableId), entry).map(({ detail: _, ...range }) => ({
        ...range,
        newestSequence: entry.sequence,
      })),
    )
  }

  #done(tableId: string, fileBytes: number, nowMs: number): void {
    this.#suspects.delete(tableId)
    this.#rounds.set(tableId, this.#round)
    if (this.#rate > 0 && this.#nextScrubMs !== undefined) {
      this.#nextScrubMs = Math.max(this.#nextScrubMs, nowMs + fileBytes / this.#rate)
    }
  }
}

/** Prefix of the catalog rows that record damage. */
export const damagePrefix = 'damaged/'

export function damageKey(shard: number, tableId: string): string {
  return `${damagePrefix}${shard}/${tableId}`
}

/** Returns the edit that records the damage. Without damage it deletes the row. */
export function damageEdit(shard: number, tableId: string, damage: readonly Damage[]): CatalogEdit {
  const key = damageKey(shard, tableId)
  if (damage.length === 0) return { op: 'delete', key }
  const text = JSON.stringify({ format: formatVersion, damage })
  return { op: 'put', key, value: new TextEncoder().encode(text) }
}

/** Decodes the damage in a row. @throws CATALOG_CORRUPT */
export function damageOf(key: string, value: Uint8Array): readonly Damage[] {
  try {
    const row = JSON.parse(new TextDecoder().decode(value)) as { readonly format: number; readonly damage: Damage[] }
    if (row.format === formatVersion) return row.damage
  } catch (cause) {
    throw badRow(key, cause)
  }
  throw badRow(key)
}
