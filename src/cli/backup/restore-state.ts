/** Tracks what a restore has written, so that it can say so if it fails or is interrupted. */
import { SunwiseError } from '../../base/errors.ts'
import { counted } from '../quantity.ts'
import { WrongPairError } from './backup-input.ts'

/** A key that both a full backup and its increment have counts twice. */
export type RestoreCounts = Record<'stored' | 'deleted' | 'expired' | 'failed' | 'users' | 'tokens', number>

export class RestoreState {
  readonly counts: RestoreCounts = { stored: 0, deleted: 0, expired: 0, failed: 0, users: 0, tokens: 0 }
  /** The buckets that the backup is known to have. */
  expected: readonly string[] = []
  /** The keys that were stored before the increment began. Undefined until then. */
  storedOfFull: number | undefined
  /** The keys of the increment whose older value may come back (unsure-keys.ts). */
  unsure = 0
  readonly #withUsers: boolean
  readonly #complete: string[] = []
  #current: { readonly name: string; readonly before: RestoreCounts; readonly undo: string | undefined } | undefined
  #hasWritten = false

  constructor(withUsers: boolean) {
    this.#withUsers = withUsers
  }

  /** From now on, a bucket counts as restored only when it has got its changes too. */
  beginIncrement(buckets: readonly string[]): void {
    this.expected = buckets
    this.storedOfFull = this.counts.stored
    this.#complete.length = 0
  }

  /** Call this before the first change of a bucket. `undo` is the command that resets its settings, if any. */
  beginBucket(name: string, undo: string | undefined): void {
    this.#hasWritten = true
    this.#current = { name, before: { ...this.counts }, undo }
  }

  completeBucket(): void {
    this.#complete.push(this.#current!.name)
    this.#current = undefined
  }

  /** Forgets the current bucket and its keys. */
  discardBucket(): void {
    const { name, before } = this.#current!
    Object.assign(this.counts, before)
    this.expected = this.expected.filter((other) => other !== name)
    this.#current = undefined
  }

  /** Returns lines that say what the store has got, what it lacks, and what to do after `error`. */
  describe(error?: unknown): string {
    if (!this.#hasWritten) return 'nothing was restored, and the store is unchanged'
    const { stored, failed, users, tokens } = this.counts
    const current = this.#current
    const missing = this.expected.filter((name) => name !== current?.name && !this.#complete.includes(name))
    const logins = users + tokens === 0 ? 'none restored' : 'only those above were added'
    return [
      `the restore is incomplete; ${adviceAfter(error)}`,
      this.storedOfFull !== undefined && '  the full backup is restored; the next lines are about its increment',
      `  buckets restored: ${this.#complete.join(', ') || 'none'}`,
      current && `  bucket restored in part: ${current.name}, with ${counted(stored - current.before.stored, 'key')}`,
      current?.undo && `  its settings were changed; to undo that, run "${current.undo}"`,
      missing.length > 0 && `  buckets not restored: ${missing.join(', ')}`,
      failed > 0 && `  failed: ${counted(failed, 'key')}`,
      this.#withUsers && `  users and tokens: ${logins}`,
    ]
      .filter(Boolean)
      .join('\n')
  }
}

function adviceAfter(error: unknown): string {
  const cleanUp = 'Before you restore another backup, delete what was restored'
  if (error instanceof WrongPairError) return `its increment belongs to another full backup. ${cleanUp}`
  const isDamaged = error instanceof SunwiseError && error.code === 'BACKUP_CORRUPT'
  return isDamaged ? `run it again with --overwrite and an intact copy. ${cleanUp}` : 'run it again with --overwrite'
}
