/**
 * The backups of a store in a directory.
 *
 *   <directory>/
 *     backup-000001/
 *       backup.sunwise        the stream of backup-format.ts
 *       inventory             of a full backup that increments may build on
 *     backup-000002/
 *       backup.sunwise        an increment
 *       needs-backup-000001   an empty file, which keeps that full backup from being removed
 *     <16 hex digits>.part/   a backup that is being written or removed
 *
 * A backup gets its number by one rename, when its file is on stable storage. It loses its number
 * by one rename before it is removed. So a backup with a number is complete, even if several
 * commands run at once or one is killed. Each file has a directory of its own, because the rename
 * of a file would replace a backup that has just taken the same number. So no lock and no hard link
 * is needed, which network file systems may lack.
 *
 * Suppose that command A begins an increment of backup 1 while command B prunes that backup. A first
 * creates its file `needs-`, and then opens the inventory. B first removes the inventory, and then
 * looks for such files. So either A finds no inventory and makes a full backup, or B finds the file
 * and keeps backup 1. Increments are removed before their full backup, so a kill leaves none alone.
 */
import { randomBytes } from 'node:crypto'
import { existsSync, readdirSync, statSync } from 'node:fs'
import { mkdir, rename, rm, utimes, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { existsReadable } from '../../node/data-directory/directory-access.ts'
import { existingParent, makeDirectories, syncDirectory } from '../../os/disk/make-directory.ts'
import type { Manifest } from './backup-format.ts'
import { damaged } from './backup-frame-reader.ts'
import { BackupReader, readManifest } from './backup-reader.ts'

const backupPattern = /^backup-(\d{6,9})$/
const partPattern = /^[0-9a-f]{16}\.part$/
/** An unfinished backup that has not changed for this long was left by a process that was killed. */
const abandonedMs = 10 * 60_000
const directoryMode = 0o700

/** `full` is the number of the full backup that an increment builds on. A full backup has its own. */
export type UsableBackup = { readonly number: number; readonly full: number; readonly manifest: Manifest }

/** A backup in a directory, or the reason why it is unusable. */
export type ListedBackup = UsableBackup | { readonly number: number; readonly error: SunwiseError }

const pathOf = (directory: string, number: number): string =>
  join(directory, `backup-${String(number).padStart(6, '0')}`)
const newPartIn = (directory: string): string => join(directory, `${randomBytes(8).toString('hex')}.part`)

/** Returns the file in the directory of one backup. */
export const fileIn = (path: string): string => join(path, 'backup.sunwise')
export const inventoryIn = (path: string): string => join(path, 'inventory')
export const inventoryOf = (directory: string, number: number): string => inventoryIn(pathOf(directory, number))
const needsFileIn = (path: string, full: number): string => join(path, `needs-${basename(pathOf('', full))}`)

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

function lacksFullBackup(file: string): SunwiseError {
  const what = 'it is an increment, and its full backup is missing or damaged'
  return new SunwiseError(
    'BACKUP_CORRUPT',
    `Cannot use the backup "${file}": ${what}. Copy that again, or use another backup`,
  )
}

/** Returns each backup of a directory, oldest first. It reads only their manifests. */
export async function readBackups(directory: string): Promise<ListedBackup[]> {
  const backups: ListedBackup[] = []
  const numbersByChecksum = new Map<string, number>()
  for (const number of backupNumbers(directory)) {
    try {
      const file = backupFileOf(directory, number)
      const manifest = await readManifest(file)
      const full = manifest.base === undefined ? number : numbersByChecksum.get(manifest.base)
      if (full === undefined) throw lacksFullBackup(file)
      numbersByChecksum.set(manifest.checksum, number)
      backups.push({ number, full, manifest })
    } catch (error) {
      // Another command has just removed it.
      if (!existsSync(pathOf(directory, number))) continue
      if (!(error instanceof SunwiseError)) throw error
      backups.push({ number, error })
    }
  }
  return backups
}

/** Returns the number of the full backup that an increment builds on, or else `number`. @throws BACKUP_CORRUPT */
export async function fullBackupOf(directory: string, number: number): Promise<number> {
  const file = backupFileOf(directory, number)
  using reader = await BackupReader.openFile(file)
  const { base } = reader.header
  if (base === undefined) return number
  const full = (await readBackups(directory)).find((each) => 'manifest' in each && each.manifest.checksum === base)
  if (full === undefined) throw lacksFullBackup(file)
  return full.number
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

/**
 * Shows other commands that `part` is not abandoned, until the result is disposed. An increment
 * writes nothing for as long as it finds no changes.
 */
export function keepAlive(part: string): Disposable {
  // If the part is gone, completing the backup reports that.
  return setInterval(() => utimes(part, new Date(), new Date()).catch(() => undefined), abandonedMs / 10)
}

/**
 * Keeps the backup `full` for the increment in `part`, if `openInventory` succeeds. It must open the
 * inventory of that backup.
 */
export async function buildOn<Opened>(part: string, full: number, openInventory: () => Opened): Promise<Opened> {
  await writeFile(needsFileIn(part, full), '')
  try {
    return openInventory()
  } catch (error) {
    await rm(needsFileIn(part, full))
    throw error
  }
}

/** Makes the file in `part` a backup, and returns its number. The file must be on stable storage. */
export async function completeBackup(part: string): Promise<number> {
  const directory = dirname(part)
  const number = (backupNumbers(directory).at(-1) ?? 0) + 1
  try {
    await rename(part, pathOf(directory, number))
  } catch (error) {
    // Another process has just taken the number. The rename fails, because its directory is not empty.
    if (backupNumbers(directory).includes(number)) return await completeBackup(part)
    throw error
  }
  await syncDirectory(directory)
  return number
}

/**
 * Removes the oldest backups beyond `keep`, except the full backups that increments need, and the
 * latest full backup, on which the next increment builds. An unusable one stays, and does not count.
 */
export async function pruneBackups(directory: string, keep: number): Promise<void> {
  const usable = (await readBackups(directory)).filter((backup) => 'manifest' in backup)
  const kept = new Set(usable.slice(-keep).flatMap(({ number, full }) => [number, full]))
  const latestFull = usable.findLast(({ number, full }) => number === full)?.number
  for (const { number, full } of usable.toReversed()) {
    if (kept.has(number) || number === latestFull) continue
    if (number === full) await rm(inventoryOf(directory, number), { force: true })
    if (number !== full || !isNeeded(directory, number)) await remove(pathOf(directory, number))
  }
}

/** Looks at the parts first, because a part may get its number meanwhile. */
function isNeeded(directory: string, full: number): boolean {
  return [partPattern, backupPattern].some((pattern) =>
    readdirSync(directory).some((name) => pattern.test(name) && existsSync(needsFileIn(join(directory, name), full))),
  )
}

/** Does nothing if another command has just removed the path. */
async function remove(path: string): Promise<void> {
  const part = newPartIn(dirname(path))
  try {
    await rename(path, part)
  } catch (error) {
    if (existsSync(path)) throw error
    return
  }
  await syncDirectory(dirname(path))
  await rm(part, { recursive: true, force: true })
}

/** Returns when a file in the directory last changed. Files vanish only while a process is at work. */
function changedMs(directory: string): number {
  const timeOf = (name: string): number =>
    statSync(join(directory, name), { throwIfNoEntry: false })?.mtimeMs ?? Date.now()
  try {
    return Math.max(...['.', ...readdirSync(directory)].map(timeOf))
  } catch (error) {
    if (existsSync(directory)) throw error
    return Date.now()
  }
}
