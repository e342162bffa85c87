/** Removes the backups that `--keep` does not keep. backup-directory.ts explains the order of the steps. */
import { rm } from 'node:fs/promises'
import {
  dependentsByBackup,
  inventoryOf,
  isRemovable,
  type Note,
  readBackups,
  removeBackup,
} from './backup-directory.ts'
import { listingOf } from './backup-summary.ts'
import { type Candidate, type Retention, verdictsOf, withoutNeeded } from './retention-policy.ts'

/** Returns the numbers of the removed backups. */
export async function pruneBackups(directory: string, retention: Retention, note: Note): Promise<number[]> {
  const backups = (await readBackups(directory)).map((backup): Candidate => {
    const isOwn = isRemovable(directory, backup, retention.storeId)
    return { ...backup, isOwn, isUsable: isOwn && 'manifest' in backup && listingOf(backup).isGood }
  })
  const surplus = verdictsOf(backups, retention).filter(({ staysAs }) => staysAs === undefined)
  for (const { number } of surplus) await rm(inventoryOf(directory, number), { force: true })
  const removed: number[] = []
  for (const backup of withoutNeeded(surplus, dependentsByBackup(directory))) {
    const what = 'manifest' in backup ? ` of ${new Date(backup.createdMs!).toISOString()}` : ', which was unusable'
    await removeBackup(directory, backup.number, () => {
      removed.unshift(backup.number)
      note(`removed backup ${backup.number}${what} (--keep ${retention.keep})`)
    })
  }
  return removed
}
