/**
 * The backups of a store in a directory.
 *
 *   <directory>/
 *     backup-000001/
 *       backup.sunwise        the stream of backup-format.ts
 *     <16 hex digits>.part/   a backup that is being written or removed
 *
 * A backup gets its number by one rename, when its file is on stable storage. It loses its number
 * by one rename before it is removed. So a backup with a number is complete, even if several
 * commands run at once or one is killed. Each file has a directory of its own, because the rename
 * of a file would replace a backup that has just taken the same number. So no lock and no hard link
 * is needed, which network file systems may lack.
 */
import { randomBytes } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { mkdir, rename, rm } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { existsReadable } from '../../node/data-directory/directory-access.ts'
import { existingParent, makeDirectories, syncDirectory } from '../../os/disk/make-directory.ts'
import type { Manifest } from './backup-format.ts'
import { damaged } from './backup-frame-reader.ts'
import { readManifest } from './backup-reader.ts'

const backupPattern = /^backup-(\d{6,9})$/
const partPattern = /^[0-9a-f]{16}\.part$/
/** An unfinished backup that has not grown for this long was left by a process that was killed. */
const abandonedMs = 10 * 60_000
const directoryMode = 0o700

/** A backup in a directory, or the reason why its manifest is unusable. */
type ListedBackup = { readonly number: number } & ({ readonly manifest: Manifest } | { readonly error: SunwiseError })

const pathOf = (directory: string, number: number): string =>
  join(directory, `backup-${String(number).padStart(6, '0')}`)
const newPartIn = (directory: string): string => join(directory, `${randomBytes(8).toString('hex')}.part`)

/** Returns the file in the directory of one backup. */
export const fileIn = (path: string): string => join(path, 'backup.sunwise')

/** Returns the numbers of the backups in a directory, oldest first. */
export function backupNumbers(directory: string): number[] {
  const names = existsReadable(directory) ? readdirSync(directory) : []
  return names.flatMap((name) => Number(backupPattern.exec(name)?.[1]) || []).sort((a, b) => a - b)
}

/** @throws BACKUP_CORRUPT if the file is missing, DIRECTORY_UNUSABLE if it is unreadable */
export function backupFileOf(directory: string, number: number): string {
  const file = fileIn(pathOf(directory, number))
  if (!existsReadable(file)) throw damaged(`"${file}"`, 'it is missing')
  return file
}

/** Returns each backup of a directory, oldest first. */
export async function readBackups(directory: string): Promise<ListedBackup[]> {
  const backups: ListedBackup[] = []
  for (const number of backupNumbers(directory)) {
    try {
      backups.push({ number, manifest: await readManifest(backupFileOf(directory, number)) })
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      backups.push({ number, error })
    }
  }
  return backups
}

/** Returns the directory for the file of a new backup. Removes what killed processes have left. */
export async function beginBackup(directory: string): Promise<string> {
  const existing = existingParent(directory)
  makeDirectories(directory, directoryMode)
  for (let made = resolve(directory); made !== existing; made = dirname(made)) await syncDirectory(dirname(made))
  for (const name of readdirSync(directory)) {
    const path = join(directory, name)
    if (partPattern.test(name) && changedMs(path) < Date.now() - abandonedMs) await remove(path)
  }
  const part = newPartIn(directory)
  await mkdir(part, { mode: directoryMode })
  return part
}

/** Makes the file in `part` a backup, and returns its number. The file must be on stable storage. */
export async function completeBackup(part: string): Promise<number> {
  const directory = dirname(part)
  const number = (backupNumbers(directory).at(-1) ?? 0) + 1
  // Fails if another process has just taken the number, because its directory is not empty.
  await rename(part, pathOf(directory, number))
  await syncDirectory(directory)
  return number
}

/** Removes the oldest backups beyond `keep`. One with an unusable manifest stays, and does not count. */
export async function pruneBackups(directory: string, keep: number): Promise<void> {
  const usable = (await readBackups(directory)).filter((backup) => 'manifest' in backup)
  for (const { number } of usable.slice(0, -keep)) await remove(pathOf(directory, number))
}

async function remove(path: string): Promise<void> {
  const part = newPartIn(dirname(path))
  await rename(path, part)
  await syncDirectory(dirname(path))
  await rm(part, { recursive: true })
}

/** Returns when a file in the directory last changed. Files vanish only while a process is at work. */
function changedMs(directory: string): number {
  const timeOf = (name: string): number =>
    statSync(join(directory, name), { throwIfNoEntry: false })?.mtimeMs ?? Date.now()
  return Math.max(...['.', ...readdirSync(directory)].map(timeOf))
}
