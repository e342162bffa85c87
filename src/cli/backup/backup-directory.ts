/**
 * The backups of a store in a directory.
 *
 *   <directory>/
 *     backup-000001/
 *       backup.sunwise        the stream of backup-format.ts
 *       inventory             of a full backup that increments may build on
 *       damaged               the time of the backup, from a check that finds damage until one that finds none
 *     backup-000002/
 *       backup.sunwise        an increment
 *       needs-backup-000001   an empty file, which keeps that full backup from being removed
 *     <16 hex digits>.part/   a backup that is being written or removed
 *
 * A backup gets its number by one rename, when its file is on stable storage and has been read
 * back. It loses its number by one rename before it is removed. So a backup with a number is
 * complete, even if several commands run at once or one is killed. Each file has a directory of its
 * own, because the rename of a file would replace a backup that has just taken the same number. So
 * no lock and no hard link is needed, which network file systems may lack.
 *
 * Suppose that command A begins an increment of backup 1 while command B prunes that backup. A first
 * creates its file `needs-`, and then opens the inventory. B first removes the inventory, and then
 * looks for such files. So either A finds no inventory and makes a full backup, or B finds the file
 * and keeps backup 1. Increments are removed before their full backup, so a kill leaves none alone.
 */
import { randomBytes } from 'node:crypto'
import { existsSync, lstatSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { mkdir, rename, rm, utimes, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { reasonOf, SunwiseError } from '../../base/errors.ts'
import { existsReadable } from '../../node/data-directory/directory-access.ts'
import { inheritOwner } from '../../os/disk/file-owner.ts'
import { existingParent, makeDirectories, syncDirectory } from '../../os/disk/make-directory.ts'
import type { BackupHeader, Manifest } from './backup-format.ts'
import { damaged, isDamage } from './backup-frame-reader.ts'
import { readHeaderOf, readManifest } from './backup-reader.ts'

const backupPattern = /^backup-(\d{6,9})$/
const needsPattern = /^needs-backup-(\d{6,9})$/
const partPattern = /^[0-9a-f]{16}\.part$/
/** An unfinished backup that has not changed for this long was left by a process that was killed. */
const abandonedMs = 10 * 60_000
const directoryMode = 0o700
const inventoryName = 'inventory'

/** `storeId` and `createdMs` are undefined if the backup cannot be opened. */
type Listed = { readonly number: number; readonly storeId: string | undefined; readonly createdMs: number | undefined }

export type UsableBackup = Listed & {
  /** The number of the full backup that an increment builds on. A full backup has its own. */
  readonly full: number
  readonly manifest: Manifest
  /** This backup or its full backup, if a check has found damage between the two ends of that file. */
  readonly damagedNumber: number | undefined
}

/** A backup in a directory, or the reason why it is unusable. */
export type ListedBackup = UsableBackup | (Listed & { readonly error: SunwiseError })

/** Receives a line for the operator. */
export type Note = (line: string) => void

const pathOf = (directory: string, number: number): string =>
  join(directory, `backup-${String(number).padStart(6, '0')}`)
const newPartIn = (directory: string): string => join(directory, `${randomBytes(8).toString('hex')}.part`)

/** Returns the file in the directory of one backup. */
export const fileIn = (path: string): string => join(path, 'backup.sunwise')
export const fileOf = (directory: string, number: number): string => fileIn(pathOf(directory, number))
export const inventoryIn = (path: string): string => join(path, inventoryName)
export const inventoryOf = (directory: string, number: number): string => inventoryIn(pathOf(directory, number))
const damageMarkOf = (file: string): string => join(dirname(file), 'damaged')
const needsFileIn = (path: string, full: number): string => join(path, `needs-${basename(pathOf('', full))}`)

/** Returns the numbers of the backups in a directory, oldest first. */
export function backupNumbers(directory: string): number[] {
  const names = existsReadable(directory) ? readdirSync(directory) : []
  return names.flatMap((name) => Number(backupPattern.exec(name)?.[1]) || []).sort((a, b) => a - b)
}

function lacksFullBackup(file: string): SunwiseError {
  const what = 'it is an increment, and its full backup is missing or damaged'
  const advice = 'Copy that again, or use another backup'
  return new SunwiseError('BACKUP_CORRUPT', `Cannot use the backup "${file}": ${what}. ${advice}`)
}

/** A copy may have put another backup beside the mark. One that is empty or unreadable counts for any. */
function isMarkedDamaged(file: string, { createdMs }: BackupHeader): boolean {
  try {
    return ['', String(createdMs)].includes(readFileSync(damageMarkOf(file), 'utf8'))
  } catch {
    return existsSync(damageMarkOf(file))
  }
}

/** Returns each backup of a directory, oldest first. It reads only the two ends of each file. */
export async function readBackups(directory: string): Promise<ListedBackup[]> {
  const backups: ListedBackup[] = []
  const numbersByChecksum = new Map<string, number>()
  const marked = new Set<number>()
  for (const number of backupNumbers(directory)) {
    const file = fileOf(directory, number)
    let header: BackupHeader | undefined
    try {
      if (!existsReadable(file)) throw damaged(`"${file}"`, 'it is missing')
      header = await readHeaderOf(file)
      const manifest = await readManifest(file)
      const full = header.base === undefined ? number : numbersByChecksum.get(header.base)
      if (full === undefined) throw lacksFullBackup(file)
      numbersByChecksum.set(manifest.checksum, number)
      if (isMarkedDamaged(file, header)) marked.add(number)
      const damagedNumber = [number, full].find((each) => marked.has(each))
      backups.push({ number, storeId: header.storeId, createdMs: header.createdMs, full, manifest, damagedNumber })
    } catch (error) {
      if (wasRemoved(directory, number)) continue
      if (!(error instanceof SunwiseError)) throw error
      backups.push({ number, storeId: header?.storeId, createdMs: header?.createdMs, error })
    }
  }
  return backups
}

/** Whether another command has removed a backup since it was listed. */
export const wasRemoved = (directory: string, number: number): boolean =>
  lstatSync(pathOf(directory, number), { throwIfNoEntry: false }) === undefined

/** Returns the directory for the file of a new backup. Removes what killed commands have left. */
export async function beginBackup(directory: string, note: Note): Promise<string> {
  const existing = existingParent(directory)
  makeDirectories(directory, directoryMode)
  for (let made = resolve(directory); made !== existing; made = dirname(made)) await syncDirectory(dirname(made))
  for (const name of readdirSync(directory).filter((name) => partPattern.test(name))) {
    const path = join(directory, name)
    try {
      if (changedMs(path) < Date.now() - abandonedMs)
        await remove(path, () => note(`removed "${path}", which a killed command has left`))
    } catch (error) {
      // The part of another user must not stop the backups.
      note(`warning: cannot remove the unfinished backup "${path}": ${reasonOf(error)}. Delete it yourself`)
    }
  }
  const part = newPartIn(directory)
  await mkdir(part, { mode: directoryMode })
  inheritOwner(part)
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

/** Keeps the backup `full` for the increment in `part`, if `open` succeeds. It must open the inventory of that backup. */
export async function buildOn<Opened>(part: string, full: number, open: () => Promise<Opened>): Promise<Opened> {
  await writeFile(needsFileIn(part, full), '')
  try {
    return await open()
  } catch (error) {
    await rm(needsFileIn(part, full))
    throw error
  }
}

/** Makes the file in `part` a backup, and returns its number. The file must be on stable storage. */
export async function completeBackup(part: string): Promise<number> {
  const directory = dirname(part)
  // The nightly job must be able to read a backup that root has made by hand.
  for (const file of [fileIn(part), inventoryIn(part)]) inheritOwner(file)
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
 * Waits for a check of a whole file in a directory of backups, and records its result. `list` and
 * `--keep` read only the ends of each file, and would otherwise take a damaged one for good.
 */
export async function recordCheck<Result>(file: string, check: Promise<Result>, note: Note): Promise<Result> {
  const mark = damageMarkOf(file)
  const record = async (isDamaged: boolean): Promise<void> => {
    if (!isDamaged && !existsSync(mark)) return
    const time = isDamaged ? String((await readHeaderOf(file).catch(() => undefined))?.createdMs ?? '') : ''
    // The disk may be full or read-only, and the command matters more than the mark.
    await (isDamaged ? writeFile(mark, time) : rm(mark, { force: true })).catch((cause: unknown) =>
      note(`warning: "backup list" and --keep will not know the result of this check: ${reasonOf(cause)}`),
    )
  }
  try {
    const result = await check
    await record(false)
    return result
  } catch (error) {
    if (isDamage(error)) await record(true)
    throw error
  }
}

/**
 * Whether `--keep` may remove a backup in its turn. One that cannot be opened may be the only copy
 * of another store, or of a later release, so it stays unless nothing of it is left.
 */
export function isRemovable(directory: string, backup: ListedBackup, storeId: string): boolean {
  if (backup.storeId !== undefined) return backup.storeId === storeId
  const path = pathOf(directory, backup.number)
  try {
    return readdirSync(path).every((name) => name === inventoryName || lstatSync(join(path, name)).size === 0)
  } catch {
    return false
  }
}

/** Returns the numbers in the files `needs-` of a backup or a part. */
function neededBy(path: string): number[] {
  try {
    return readdirSync(path).flatMap((name) => Number(needsPattern.exec(name)?.[1]) || [])
  } catch {
    // It has just been renamed or removed, or belongs to another user.
    return []
  }
}

/** Returns the number of the full backup that an increment was built on, even if that is damaged. */
export const recordedFullOf = (directory: string, number: number): number | undefined =>
  neededBy(pathOf(directory, number))[0]

/** Returns the numbers of the increments of each full backup. An increment that is being written has none yet. */
export function dependentsByBackup(directory: string): Map<number, (number | undefined)[]> {
  const dependents = new Map<number, (number | undefined)[]>()
  const add = (path: string, number: number | undefined): void => {
    for (const full of neededBy(path)) {
      if (!dependents.has(full)) dependents.set(full, [])
      dependents.get(full)!.push(number)
    }
  }
  // Look at the parts first, because a part may get its number meanwhile.
  for (const name of readdirSync(directory)) if (partPattern.test(name)) add(join(directory, name), undefined)
  for (const number of backupNumbers(directory)) add(pathOf(directory, number), number)
  return dependents
}

/** See `remove`. */
export const removeBackup = (directory: string, number: number, onRemoved: () => void): Promise<void> =>
  remove(pathOf(directory, number), onRemoved)

/** Calls `onRemoved` as soon as the path is gone. Does nothing if another command has just removed it. */
async function remove(path: string, onRemoved: () => void): Promise<void> {
  const part = newPartIn(dirname(path))
  try {
    await rename(path, part)
  } catch (error) {
    if (existsSync(path)) throw error
    return
  }
  onRemoved()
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
