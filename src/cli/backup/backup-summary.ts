/** Describes a backup in a line of text, and in the fields of `--output json`. */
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

const replicasText: Readonly<Record<ReadLevel, string>> = {
  all: 'all replicas',
  each: 'a majority',
  quorum: 'a majority of one site',
}

/** Returns what `backup list` shows of a backup. `isGood` is false if it is known that it cannot be restored. */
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
  if (damagedNumber === undefined) return { fields, line, isGood: true }
  const error = `cannot be restored, because a check has found ${damagedNumber === number ? 'it' : 'its full backup'} damaged`
  return { fields: { ...fields, error, code: 'BACKUP_CORRUPT' }, line: `${line}; ${error}`, isGood: false }
}
