/** Describes a backup in a line of text, and in the fields of `--output json`. */
import { hasRestoreMark } from '../../model/restore-mark.ts'
import { counted, formatBytes } from '../quantity.ts'
import type { ListedBackup } from './backup-directory.ts'
import { type Manifest, type ReadLevel, readLevels } from './backup-format.ts'

/** `full` is the number of the full backup of an increment, if it is known. */
export function summaryOf(number: number | undefined, manifest: Manifest, full?: number) {
  const { createdMs, buckets, users, bytes, base } = manifest
  const keys = buckets.reduce((total, { records }) => total + records, 0)
  const read = lowestLevelOf(manifest)
  const stale = staleBucketsOf(manifest)
  const created = new Date(createdMs).toISOString()
  const fields = { number, created, buckets: buckets.length, keys, users: users.length, bytes, read, stale }
  const textWith = (...keyParts: string[]): string =>
    [counted(buckets.length, 'bucket'), ...keyParts, counted(users.length, 'user'), formatBytes(bytes)].join(', ')
  if (base === undefined) return { fields, text: textWith(counted(keys, 'key')) }
  const deleted = buckets.reduce((total, { deletions = 0 }) => total + deletions, 0)
  const changes = textWith(counted(keys, 'changed key'), counted(deleted, 'deletion'))
  return {
    fields: { ...fields, increment: { full, deleted } },
    text: `increment${full === undefined ? '' : ` of backup ${full}`}, ${changes}`,
  }
}

export const lowestLevelOf = ({ buckets }: Manifest): ReadLevel =>
  readLevels.findLast((level) => buckets.some(({ read }) => read === level)) ?? 'all'

export const staleBucketsOf = ({ buckets }: Manifest): string[] =>
  buckets.flatMap(({ isStale, settings }) => (isStale ? settings.name : []))

/** Whether the store was only half restored. An earlier release backs up such a store like any other. */
export const isOfUnfinishedRestore = ({ buckets }: Manifest): boolean =>
  hasRestoreMark(buckets.map(({ settings }) => settings))

export const unfinishedRestoreText = 'was made during an unfinished restore, so it may lack keys'

const replicasText: Readonly<Record<ReadLevel, string>> = {
  all: 'all replicas',
  each: 'a majority',
  quorum: 'a majority of one site',
}

/** Returns what `backup list` shows of a backup. `isGood` is false if it is known not to restore a whole store. */
export function listingOf(backup: ListedBackup): { fields: Record<string, unknown>; line: string; isGood: boolean } {
  const { number } = backup
  if ('error' in backup) {
    const { message, code } = backup.error
    return { fields: { number, error: message, code }, line: `${number}  ${message}`, isGood: false }
  }
  const { damagedNumber } = backup
  const { fields, text } = summaryOf(number, backup.manifest, backup.full)
  const stale = fields.stale.length > 0 ? '; strong buckets may be old' : ''
  const line = `${number}  ${fields.created}  ${text}  read from ${replicasText[fields.read]}${stale}`
  const bad = (code: string, error: string) => ({
    fields: { ...fields, error, code },
    line: `${line}; ${error}`,
    isGood: false,
  })
  if (damagedNumber !== undefined) {
    const what = damagedNumber === number ? 'it' : 'its full backup'
    return bad('BACKUP_CORRUPT', `cannot be restored, because a check has found ${what} damaged`)
  }
  return isOfUnfinishedRestore(backup.manifest)
    ? bad('CONFLICT', unfinishedRestoreText)
    : { fields, line, isGood: true }
}
