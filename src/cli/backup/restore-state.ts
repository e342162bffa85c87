/** Tracks what a restore has written, so that it can say so if it fails or is interrupted. */
import { clearRestoreMarkCommand } from '../../model/restore-mark.ts'
import { counted } from '../quantity.ts'
import { LateIncrementError } from './backup-content.ts'
import { isDamage } from './backup-frame-reader.ts'
import { WrongPairError } from './verify-backup.ts'

export type KeyCounts = Record<'stored' | 'deleted' | 'expired' | 'failed', number>
export type RestoreCounts = Readonly<KeyCounts & RestoreState['logins']>

/** `undo` is the command that resets the bucket's settings, if any. */
type BegunBucket = { readonly counts: KeyCounts; readonly undo: string | undefined; isComplete: boolean }

export class RestoreState {
  readonly logins = { users: 0, tokens: 0 }
  /** The buckets that the backup is known to have. */
  expected: readonly string[] = []
  /** Of a backup in a directory. By the time of a second attempt, the directory may have a later one. */
  number: number | undefined
  /** Whether the store may have the mark of an unfinished restore. */
  isMarked = false
  readonly #withUsers: boolean
  readonly #buckets = new Map<string, BegunBucket>()
  #hasWritten = false

  constructor(withUsers: boolean) {
    this.#withUsers = withUsers
  }

  get hasWritten(): boolean {
    return this.#hasWritten
  }

  get counts(): RestoreCounts {
    const sum = (name: keyof KeyCounts) => this.#buckets.values().reduce((total, { counts }) => total + counts[name], 0)
    const keys = { stored: sum('stored'), deleted: sum('deleted'), expired: sum('expired'), failed: sum('failed') }
    return { ...keys, ...this.logins }
  }

  /** Returns undefined unless the bucket has begun. */
  countsOf(name: string): KeyCounts | undefined {
    return this.#buckets.get(name)?.counts
  }

  /** Call this before the first change of a bucket. The caller adds its keys to the result. */
  beginBucket(name: string, undo: string | undefined): KeyCounts {
    const counts = { stored: 0, deleted: 0, expired: 0, failed: 0 }
    this.#hasWritten = true
    this.#buckets.set(name, { counts, undo, isComplete: false })
    return counts
  }

  completeBucket(name: string): void {
    this.#buckets.get(name)!.isComplete = true
  }

  /** Forgets a bucket and its keys. */
  discardBucket(name: string): void {
    this.#buckets.delete(name)
    this.expected = this.expected.filter((other) => other !== name)
  }

  /** Returns lines that say what the store has got, what it lacks, and what to do after `error`. */
  describe(error?: unknown): string {
    if (!this.#hasWritten && !this.isMarked) {
      const advice =
        '. In a directory, "sunwise backup verify" finds an intact backup for --number. ' +
        'If there is none, --salvage restores what is left'
      return `nothing was restored, and the store is unchanged${isDamage(error) ? advice : ''}`
    }
    const { failed, users, tokens } = this.counts
    const buckets = [...this.#buckets]
    const complete = buckets.flatMap(([name, { isComplete }]) => (isComplete ? name : []))
    const partial = buckets.filter(([, { isComplete }]) => !isComplete)
    const missing = this.expected.filter((name) => !this.#buckets.has(name))
    const logins = users + tokens === 0 ? 'none restored' : 'only those above were added'
    return [
      `the restore is incomplete; ${adviceAfter(error, this.number)}`,
      `  buckets restored: ${complete.join(', ') || 'none'}`,
      ...partial.flatMap(([name, { counts, undo }]) => [
        `  bucket restored in part: ${name}, with ${counted(counts.stored, 'key')}`,
        undo && `  its settings were changed; to undo that, run "${undo}"`,
      ]),
      missing.length > 0 && `  buckets not restored: ${missing.join(', ')}`,
      failed > 0 && `  failed: ${counted(failed, 'key')}`,
      this.#withUsers && `  users and tokens: ${logins}`,
      this.isMarked &&
        `  backups and exports are refused until a restore ends, or you run "${clearRestoreMarkCommand}"`,
    ]
      .filter(Boolean)
      .join('\n')
  }
}

function adviceAfter(error: unknown, number: number | undefined): string {
  const cleanUp = 'Before you restore another backup, delete what was restored'
  if (error instanceof WrongPairError) return `its increment belongs to another full backup. ${cleanUp}`
  if (error instanceof LateIncrementError) {
    const advice = 'the store has the full backup without its increment. Run it again with --overwrite and --increment'
    const { goneBuckets } = error
    if (goneBuckets.length === 0) return advice
    return `${advice}, but first delete the buckets that were deleted before the increment: ${goneBuckets.join(', ')}`
  }
  const again = `run it again with --overwrite${number === undefined ? '' : ` --number ${number}`}`
  return isDamage(error) ? `${again} and an intact copy. ${cleanUp}` : again
}
