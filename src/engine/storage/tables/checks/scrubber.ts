/** Runs the jobs that check a shard's tables for damage, in the order of table-health.ts. */

import { newCounter } from '../../../../base/memory/shared-counter.ts'
import type { Jobs } from '../../../../env.ts'
import { journalBytesOf } from '../format/table-journal.ts'
import type { ReadTables } from '../reads/table-reads.ts'
import type { Damage } from '../table-health.ts'
import type { ManifestEntry } from '../table-manifest.ts'
import type { StatsById } from '../table-stats.ts'
import { checkWithin, type TableCheck } from './table-check.ts'

export type ScrubbedTables = Pick<ReadTables, 'manifest' | 'open' | 'view' | 'health'> & {
  readonly stats: StatsById
  readonly jobs: Jobs
  readonly pathOf: (tableId: string) => string
  readonly isClosed: () => boolean
  /** Called when the known damage of a table has changed. Empty: it is intact again. */
  readonly changed: (tableId: string, damage: readonly Damage[]) => void
}

export class Scrubber {
  readonly #tables: ScrubbedTables
  /** The table that a job is checking for damage. */
  #checking: string | undefined
  #damagedReadsSeen = 0
  /** Bytes of tables checked for damage, including those of a check that is running. */
  readonly bytesChecked = newCounter()

  constructor(tables: ScrubbedTables) {
    this.#tables = tables
  }

  /** Checks one table at a time for damage: suspected tables first, then all in turn. */
  tick(nowMs: number): void {
    const { open, view, health, stats, jobs, pathOf, isClosed, changed } = this.#tables
    const { damagedReads } = view
    if (damagedReads !== this.#damagedReadsSeen) {
      this.#damagedReadsSeen = damagedReads
      const { damagedTable: low } = view
      for (const [text, { tableId }] of open) if ((tableId.low | 0) === (low | 0)) health.suspect(text)
    }
    if (this.#checking !== undefined) return
    const text = health.next(open.keys(), nowMs)
    if (text === undefined) return
    const table = open.get(text)
    if (table === undefined) return health.forget(text)
    this.#checking = text
    const { fileBytes, isGrowing } = stats.get(text)!
    const input = { path: pathOf(text), tableId: table.tableId, journalBytes: journalBytesOf(stats.get(text)!) }
    jobs.run(
      'check',
      { ...input, bytesRead: this.bytesChecked, isSuspect: health.isSuspect(text) },
      (error, output) => {
        this.#checking = undefined
        // Ignore the result if the table was removed or sealed meanwhile: a missing file is not damage.
        if (isClosed() || !open.has(text) || stats.get(text)!.isGrowing !== isGrowing) return
        if (table.file === undefined) return health.stays(text)
        if (error !== undefined && error.code !== 'DISK_FAILED') return health.postpone(text, nowMs)
        const damage =
          error === undefined
            ? health.checked(text, fileBytes, checkWithin(output as TableCheck, this.#entriesOfTable(text)), nowMs)
            : health.failed(text, fileBytes, error, nowMs)
        if (damage !== undefined) changed(text, damage)
      },
    )
  }

  #entriesOfTable(text: string): readonly ManifestEntry[] {
    return this.#tables.manifest().entries.filter(({ tableId }) => tableId === text)
  }
}
