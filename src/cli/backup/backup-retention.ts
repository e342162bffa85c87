/** Chooses and removes the backups that `--keep` does not keep. backup-directory.ts explains the order of the steps. */
import { rm } from 'node:fs/promises'
import {
  dependentsByBackup,
  inventoryOf,
  isRemovable,
  type ListedBackup,
  type Note,
  readBackups,
  removeBackup,
} from './backup-directory.ts'
import { listingOf } from './backup-summary.ts'

export type Retention = {
  readonly keep: number
  /** The new backup. */
  readonly number: number
  readonly storeId: string
}

/**
 * Removes each backup that `keep` usable ones follow, except the full backups that increments need,
 * and the latest full backup, on which the next increment builds. Returns their numbers.
 */
export async function pruneBackups(directory: string, retention: Retention, note: Note): Promise<number[]> {
  const surplus = surplusOf(directory, await readBackups(directory), retention)
  for (const { number } of surplus) await rm(inventoryOf(directory, number), { force: true })
  const dependents = dependentsByBackup(directory)
  const gone = new Set<number | undefined>()
  const removed: number[] = []
  for (const backup of surplus.toReversed()) {
    const { number } = backup
    if (dependents.get(number)?.some((dependent) => !gone.has(dependent))) continue
    const what =
      'manifest' in backup ? ` of ${new Date(backup.manifest.createdMs).toISOString()}` : ', which was unusable'
    await removeBackup(directory, number, () => {
      removed.push(number)
      note(`removed backup ${number}${what} (--keep ${retention.keep})`)
    })
    gone.add(number)
  }
  return removed.reverse()
}

/**
 * Numbers restart on a new disk, so in a copy of both disks, backup 2 may be newer than backup 6.
 * But a clock can be wrong too. So a backup is old only if both its number and its time say so.
 */
function surplusOf(directory: string, backups: readonly ListedBackup[], retention: Retention): ListedBackup[] {
  const { keep, storeId } = retention
  const usable = backups
    .filter((backup) => 'manifest' in backup)
    .filter((backup) => backup.storeId === storeId && listingOf(backup).isGood)
  if (usable.length < keep) return []
  const byNumber = usable.slice(-keep)
  const byTime = usable.toSorted((a, b) => a.manifest.createdMs - b.manifest.createdMs).slice(-keep)
  const [oldestNumber, oldestMs] = [Math.min(byNumber[0]!.number, retention.number), byTime[0]!.manifest.createdMs]
  const latestFull = usable.findLast(({ number, full }) => number === full)?.number
  const kept = new Set([latestFull, ...[...byNumber, ...byTime].flatMap(({ number, full }) => [number, full])])
  return backups
    .filter(({ number, createdMs = 0 }) => number < oldestNumber && createdMs <= oldestMs && !kept.has(number))
    .filter((backup) => isRemovable(directory, backup, storeId))
}
