/**
 * Reads what a restore needs, from front to back: a full backup, and then perhaps an increment. They
 * come from two files of a directory, or follow each other in one stream.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { Manifest } from './backup-format.ts'
import type { BackupReader } from './backup-reader.ts'
import type { BackupSource } from './backup-source.ts'

const timeOf = ({ createdMs }: { createdMs: number }): string => new Date(createdMs).toISOString()

/** An increment follows a full backup that is not its own. */
export class WrongPairError extends SunwiseError {}

/** All methods throw BACKUP_CORRUPT, or CONFLICT if an increment does not follow its own full backup. */
export class BackupInput {
  /** The backup that is being read. */
  reader: BackupReader
  /** Those of the backups that have ended. */
  readonly manifests: Manifest[] = []
  readonly #unopened: BackupSource['streams'][number][]
  #earlierBytes = 0

  private constructor(reader: BackupReader, unopened: BackupSource['streams']) {
    this.reader = reader
    this.#unopened = [...unopened]
  }

  static async open({ streams: [first, ...others] }: BackupSource): Promise<BackupInput> {
    const reader = await first!()
    if (reader.header.base === undefined) return new BackupInput(reader, others)
    reader[Symbol.dispose]()
    const advice = 'Put its full backup before it, as in: cat FULL INCREMENT | sunwise backup verify -'
    throw new SunwiseError('CONFLICT', `Cannot use the backup ${reader.where}: it is only an increment. ${advice}`)
  }

  /** How much has been read. */
  get bytes(): number {
    return this.#earlierBytes + this.reader.bytes
  }

  /** Reads and checks the rest of the current backup. Returns whether `reader` is now its increment. */
  async next(): Promise<boolean> {
    const full = await this.reader.end()
    this.manifests.push(full)
    const increment = this.reader.increment ?? (await this.#unopened.shift()?.())
    if (increment === undefined) return false
    // Readers of one stream share their input.
    if (this.reader.increment === undefined) this.reader[Symbol.dispose]()
    this.#earlierBytes += full.bytes
    this.reader = increment
    if (increment.header.base === full.checksum) return true
    const what = `the increment of ${timeOf(increment.header)} does not build on the full backup of ${timeOf(full)}`
    const advice = 'It needs the full backup that wrote its inventory'
    throw new WrongPairError('CONFLICT', `Cannot use the backup ${increment.where}: ${what}. ${advice}`)
  }

  [Symbol.dispose](): void {
    this.reader[Symbol.dispose]()
  }
}
