/**
 * Adds a backup to a directory (backup-directory.ts). Nobody watches a nightly job, so it trusts no
 * file: it reads the full backup before it builds on it, and the new backup before it removes any.
 */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { reasonOf, SunwiseError } from '../../base/errors.ts'
import type { CommandContext } from '../command-context.ts'
import { openFileSink } from '../data/exporter.ts'
import { InventoryReader, unusableInventory } from '../data/inventory-reader.ts'
import { InventoryWriter } from '../data/inventory-writer.ts'
import { explainFullDisk } from '../failure.ts'
import {
  beginBackup,
  buildOn,
  completeBackup,
  fileIn,
  fileOf,
  inventoryIn,
  inventoryOf,
  isRemovable,
  keepAlive,
  type ListedBackup,
  readBackups,
  recordCheck,
  type UsableBackup,
} from './backup-directory.ts'
import type { Manifest } from './backup-format.ts'
import { pruneBackups } from './backup-retention.ts'
import { StoreBackup } from './create-backup.ts'
import { verifyChecksums } from './verify-backup.ts'

/**
 * A full backup is due at this age, so that one damaged file cannot spoil a month of backups. It is
 * half a day less than a week, so that a nightly job keeps its weekday even if it starts late once.
 */
const fullAgeMsMax = 6.5 * 24 * 3_600_000

/** The flags `--keep`, `--incremental` and `--full`. */
export type WantedBackup = {
  readonly keep: number | undefined
  readonly isIncremental: boolean
  readonly isFull: boolean
}

export type AddedBackup = {
  readonly number: number
  /** The number of the backup that an increment builds on. */
  readonly full: number | undefined
  readonly manifest: Manifest
  /** The numbers of the backups that `--keep` has removed. */
  readonly removed: readonly number[]
}

/** The full backup that an increment builds on, or why a full backup is due. */
type Choice = {
  readonly base?: { readonly number: number; readonly since: InventoryReader }
  readonly whyFull?: string
}

/** Removes nothing unless the new backup is complete. @throws DISK_FULL, DIRECTORY_UNUSABLE, or an error of the store */
export async function addBackup(
  context: CommandContext<'backupCreate'>,
  directory: string,
  { keep, isIncremental, isFull }: WantedBackup,
  signal: AbortSignal,
): Promise<AddedBackup> {
  using backup = new StoreBackup(context, signal)
  const note = (line: string): void => backup.progress.note(line)
  const verify = (file: string, manifest: Manifest) => verifyChecksums(context.terminal, file, manifest, signal)
  const start = await backup.open()
  const backups = await readBackups(directory)
  // Older backups name a single server by the id of its node. Their directory keeps that name.
  const { id, nodeId } = start.store
  const storeId = nodeId !== undefined && backups.some((earlier) => earlier.storeId === nodeId) ? nodeId : id
  if (backups.some((earlier) => (earlier.storeId ?? storeId) !== storeId)) throw ofAnotherStore(directory)
  for (const earlier of backups) {
    if (!('error' in earlier)) continue
    note(`warning: ${earlier.error.message}`)
    if (!isRemovable(directory, earlier, storeId))
      note(
        `warning: --keep never removes backup ${earlier.number}, because it cannot be opened. Repair or delete it yourself`,
      )
  }

  const write = async (part: string, mayBeIncrement: boolean) => {
    using _ = keepAlive(part)
    const { base, whyFull } = mayBeIncrement ? await chooseBase(directory, backups, part, verify, note) : ({} as Choice)
    if (whyFull !== undefined) note(`making a full backup, because ${whyFull}`)
    using since = base?.since
    using inventory = (isIncremental || isFull) && !base ? new InventoryWriter(inventoryIn(part)) : undefined
    const manifest = await backup.write(
      await openFileSink(fileIn(part)),
      { ...start, header: { ...start.header, storeId } },
      { since, inventory },
    )
    await verify(fileIn(part), manifest).catch((error: unknown) => {
      throw signal.aborted ? error : notReadBack(directory, error)
    })
    return { number: await completeBackup(part), full: base?.number, manifest }
  }
  const failed = (error: unknown): never => {
    const advice = 'Earlier backups are intact, because --keep removes none before the new one is complete'
    throw explainFullDisk(
      error,
      `Cannot back up to "${directory}"`,
      `${advice}. Add space, or delete the oldest yourself`,
    )
  }
  const add = async (mayBeIncrement: boolean) => {
    const part = await beginBackup(directory, note).catch(failed)
    return await write(part, mayBeIncrement).catch(async (error: unknown) => {
      await rm(part, { recursive: true, force: true })
      return failed(error)
    })
  }
  const renew = (old: number) => {
    note(`making a full backup, because backup ${old} is a week old`)
    return add(false).catch((error: unknown) => {
      if (!(error instanceof SunwiseError) || error.code !== 'DISK_FULL') throw error
      const risk = `Damage to backup ${old} would spoil all later ones, so add space or lower --keep`
      note(`warning: the weekly full backup does not fit into "${directory}", so trying an increment. ${risk}`)
      return add(true)
    })
  }
  const mayBeIncrement = isIncremental && !isFull
  const old = mayBeIncrement ? dueOnlyByAge(backups, start.header.createdMs) : undefined
  const added = await (old === undefined ? add(mayBeIncrement) : renew(old))
  if (keep === undefined) return { ...added, removed: [] }
  const retention = { keep, number: added.number, storeId }
  const removed = await pruneBackups(directory, retention, note).catch((error: unknown) => {
    const what = `Backup ${added.number} is complete, but an older one cannot be removed: ${reasonOf(error)}`
    throw new SunwiseError('DIRECTORY_UNUSABLE', `${what}. Delete it yourself`, { cause: error })
  })
  return { ...added, removed }
}

async function chooseBase(
  directory: string,
  backups: readonly ListedBackup[],
  part: string,
  verify: (file: string, manifest: Manifest) => Promise<void>,
  note: (line: string) => void,
): Promise<Choice> {
  const full = latestFullOf(backups)
  if (full === undefined) return { whyFull: 'the directory has none' }
  const { number } = full
  if ('error' in full) return { whyFull: `backup ${number} is unusable` }
  if (isFullDue(full, backups.at(-1) as UsableBackup))
    return { whyFull: `the increments of backup ${number} have reached its size` }
  const [file, fullFile] = [inventoryOf(directory, number), fileOf(directory, number)]
  let isInventoryUsable = false
  const open = async (): Promise<InventoryReader> => {
    using held = new DisposableStack()
    const since = held.use(new InventoryReader(file))
    if (since.trailer.backup !== full.manifest.checksum)
      throw unusableInventory(file, 'it is of another backup', 'Make a full backup')
    isInventoryUsable = true
    await recordCheck(fullFile, verify(fullFile, full.manifest), note)
    held.move()
    return since
  }
  try {
    return { base: { number, since: await buildOn(part, number, open) } }
  } catch (error) {
    const isOfFile = error instanceof SunwiseError ? error.code !== 'ABORTED' : Object(error).code === 'EIO'
    if (!isOfFile) throw error
    if (!isInventoryUsable)
      return {
        whyFull: existsSync(file)
          ? `the inventory of backup ${number} is unusable`
          : `backup ${number} has no inventory`,
      }
    note(`warning: backup ${number} and its increments cannot be restored. ${reasonOf(error)}`)
    return { whyFull: `backup ${number} is damaged` }
  }
}

/** An unusable backup may be the latest full one. */
const latestFullOf = (backups: readonly ListedBackup[]): ListedBackup | undefined =>
  backups.findLast((backup) => 'error' in backup || backup.number === backup.full)

/** Returns the number of the latest full backup if it is too old, but an increment would otherwise pay. */
function dueOnlyByAge(backups: readonly ListedBackup[], nowMs: number): number | undefined {
  const full = latestFullOf(backups)
  if (full === undefined || 'error' in full || isFullDue(full, backups.at(-1) as UsableBackup)) return undefined
  // A backup from a clock that was far ahead would otherwise never become old.
  return Math.abs(nowMs - full.manifest.createdMs) >= fullAgeMsMax ? full.number : undefined
}

/**
 * Whether the increments together have reached the size of their full backup. `--keep` may have
 * removed most of them, so their numbers count them, and each is taken to be as large as the latest.
 */
const isFullDue = (full: UsableBackup, latest: UsableBackup): boolean =>
  (latest.number - full.number) * latest.manifest.bytes >= full.manifest.bytes

function notReadBack(directory: string, cause: unknown): SunwiseError {
  const what = 'the new backup could not be read back as it was written, and was discarded'
  const message = `Cannot back up to "${directory}": ${what}. Earlier backups are unchanged. Check that disk`
  return new SunwiseError('DIRECTORY_UNUSABLE', message, { cause })
}

/**
 * Returns the error for a directory with backups of another store. After a data loss, backups of
 * the new, empty cluster would otherwise displace the backups that have the data.
 */
function ofAnotherStore(directory: string): SunwiseError {
  const message = `Cannot back up to "${directory}": it has the backups of another cluster or server. Use a new directory`
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}
