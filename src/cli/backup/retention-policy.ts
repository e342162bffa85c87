/** Decides which backups stay, and why. It touches no file. */

export type Retention = {
  readonly keep: number
  /** The new backup. */
  readonly number: number
  readonly storeId: string
}

export type Candidate = {
  readonly number: number
  /** The full backup that it builds on, or its own number. */
  readonly full?: number | undefined
  readonly createdMs?: number | undefined
  /** It is a backup of this store, or nothing is left of it. */
  readonly isOwn: boolean
  readonly isUsable: boolean
}

/** A backup without `staysAs` goes. */
export type BackupVerdict = Candidate & { readonly staysAs: 'foreign' | 'recent' | 'base' | undefined }

/**
 * Lets a backup go when `keep` usable ones follow it, unless one of those builds on it, or the next
 * increment will. `backups` are sorted by number.
 *
 * Numbers restart on a new disk, so in a copy of both disks, backup 2 may be newer than backup 6.
 * But a clock can be wrong too. So a backup is old only if both its number and its time say so.
 */
export function verdictsOf(backups: readonly Candidate[], retention: Retention): BackupVerdict[] {
  const usable = backups.filter(({ isUsable }) => isUsable)
  const byNumber = usable.slice(-retention.keep)
  const byTime = usable.toSorted((a, b) => a.createdMs! - b.createdMs!).slice(-retention.keep)
  const isOld = ({ number, createdMs = 0 }: Candidate): boolean =>
    usable.length >= retention.keep &&
    number < Math.min(byNumber[0]!.number, retention.number) &&
    createdMs <= byTime[0]!.createdMs! &&
    !byTime.some((recent) => recent.number === number)
  const latestFull = usable.findLast(({ number, full }) => number === full)?.number
  const bases = new Set([latestFull, ...[...byNumber, ...byTime].map(({ full }) => full)])
  const reasonOf = (backup: Candidate): BackupVerdict['staysAs'] => {
    if (!backup.isOwn) return 'foreign'
    if (!isOld(backup)) return 'recent'
    return bases.has(backup.number) ? 'base' : undefined
  }
  return backups.map((backup) => ({ ...backup, staysAs: reasonOf(backup) }))
}

/** Drops each backup that an increment outside `surplus` needs. Returns the others in the order of their removal. */
export function withoutNeeded(
  surplus: readonly Candidate[],
  dependents: ReadonlyMap<number, readonly (number | undefined)[]>,
): Candidate[] {
  const going: Candidate[] = []
  for (const backup of surplus.toReversed()) {
    const goes = (dependent: number | undefined): boolean => going.some(({ number }) => number === dependent)
    if (dependents.get(backup.number)?.every(goes) ?? true) going.push(backup)
  }
  return going
}
