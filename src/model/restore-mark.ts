/**
 * The mark of an unfinished restore is an empty bucket, which a restore creates before its first
 * write, and deletes at its end. So the mark is replicated and durable without a format of its own:
 * a node of an earlier release keeps it like any other bucket.
 */
import { SunwiseError } from '../base/errors.ts'

export const restoreMarkBucket = 'sunwise-unfinished-restore'

/** The settings of the mark if an earlier restore has finished, so that the store has had its users. */
export const markOfRepeat = { conflict: 'lww' } as const

export const clearRestoreMarkCommand = `sunwise bucket delete ${restoreMarkBucket} --yes`

export const hasRestoreMark = (buckets: readonly { readonly name?: unknown }[]): boolean =>
  buckets.some(({ name }) => name === restoreMarkBucket)

/** Returns the error for a backup or an export of a marked store, whose copy would pass for a whole one. */
export function unfinishedRestore(): SunwiseError {
  const what = 'a restore is running or was interrupted, so keys may be missing'
  const advice = `Let it finish, or repeat it. To accept the store as it is, run "${clearRestoreMarkCommand}"`
  return new SunwiseError('CONFLICT', `Cannot back up or export this store: ${what}. ${advice}`)
}
