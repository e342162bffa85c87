/** Takes the place of the importer for `import --dry-run`: counts the records, and shows the first ones. */
import { formatDurationMs } from '../../base/duration.ts'
import { Limits } from '../../config.ts'
import { formatBytes } from '../quantity.ts'
import { lineText } from '../terminal.ts'
import type { ImportDeletion, ImportRecord } from './import-record.ts'
import { type ImportCounts, type ImporterOptions, sizeOfRecord } from './importer.ts'

const recordsShown = 5
const valueLengthShown = 200

export class DryRun {
  readonly counts: ImportCounts = { stored: 0, failed: 0, unknown: 0, bytes: 0 }
  readonly isDegraded = false
  readonly resumeAfter = 0
  /** The first records, as lines of text. */
  readonly shown: string[] = []
  readonly #options: Pick<ImporterOptions, 'ttlMs' | 'onResult'>
  #largestBytes = 0

  constructor(options: Pick<ImporterOptions, 'ttlMs' | 'onResult'>) {
    this.#options = options
  }

  async add(ordinal: number, record: ImportRecord | ImportDeletion): Promise<void> {
    if (this.shown.length < recordsShown) this.shown.push(`${lineText(record.key)}\t${this.#describe(record)}`)
    if ('value' in record) {
      this.counts.stored++
      this.#largestBytes = Math.max(this.#largestBytes, record.value.length)
    }
    this.counts.bytes += sizeOfRecord(record)
    this.#options.onResult?.(ordinal, record, undefined)
  }

  skip(): void {}

  async finish(): Promise<void> {}

  /** A dry run asks no server, so it does not know the limits of the store. */
  warnings(): string[] {
    if (this.#largestBytes <= Limits.valueBytesDefault) return []
    const limit = formatBytes(Limits.valueBytesDefault)
    return [`the largest value has ${formatBytes(this.#largestBytes)}, and by default a store takes at most ${limit}`]
  }

  #describe(record: ImportRecord | ImportDeletion): string {
    if ('reason' in record) return `(${record.reason})`
    const { value, expiresAtMs, ttlMs = this.#options.ttlMs } = record
    const text = lineText(value)
    const start = text.length > valueLengthShown ? `${text.slice(0, valueLengthShown).toWellFormed()}...` : text
    if (expiresAtMs !== undefined) return `${start}\texpires at ${new Date(expiresAtMs).toISOString()}`
    if (ttlMs === undefined) return start
    return `${start}\t${ttlMs === Infinity ? 'never expires' : `expires after ${formatDurationMs(ttlMs)}`}`
  }
}
