/** Finds the backup that a command reads: on standard input, in a file, or in a directory of backups. */
import { existsSync, statSync } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'
import { existsReadable } from '../../node/data-directory/directory-access.ts'
import { type CommandContext, parsedOption } from '../command-context.ts'
import { integerFrom } from '../settings.ts'
import { fileIn, fileOf, type ListedBackup, readBackups, recordedFullOf } from './backup-directory.ts'
import { isDamage } from './backup-frame-reader.ts'
import { BackupReader, readHeaderOf } from './backup-reader.ts'
import { isOfUnfinishedRestore, listingOf } from './backup-summary.ts'

export type BackupSource = {
  /** Only a backup in a directory has one. */
  readonly number?: number
  /** Has the full backup, which its increment may follow. Undefined for a pipe, which can be read only once. */
  readonly file: string | undefined
  /** Opens that file, or the pipe. */
  readonly open: () => Promise<BackupReader>
  /** The file of an increment alone. */
  readonly incrementFile: string | undefined
}

const badConfig = (message: string): SunwiseError => new SunwiseError('BAD_CONFIG', message)

type SourceContext = CommandContext<'backupVerify' | 'backupRestore' | 'backupExport'>

export const isSalvage = ({ options }: { options: Partial<CommandContext<'backupRestore'>['options']> }): boolean =>
  options.salvage === true

/** A path that does not exist counts as an empty directory. @throws BAD_CONFIG if a flag does not fit the path */
export function isDirectoryOfBackups(context: SourceContext, path: string): boolean {
  const isDirectory = path !== '-' && (!existsReadable(path) || statSync(path).isDirectory())
  if (!isDirectory && context.options.number !== undefined)
    throw badConfig(`--number chooses a backup in a directory, but "${path}" is none. Leave it out`)
  if (isDirectory && existsSync(path) && context.options.increment !== undefined)
    throw badConfig(`--increment needs a file or "-", but "${path}" is a directory. Choose its backup with --number`)
  return isDirectory
}

/** Returns the backup of --number, or else all backups of a directory. @throws BAD_CONFIG if there is none */
export async function chooseBackups(context: SourceContext, directory: string): Promise<ListedBackup[]> {
  const wanted = parsedOption(context, 'number', integerFrom(1), 'a backup number from "backup list"')
  const backups = (await readBackups(directory)).filter(({ number }) => number === (wanted ?? number))
  if (backups.length > 0) return backups
  const advice = existsSync(fileIn(directory)) ? '. Name its parent, and choose this backup with --number' : ''
  throw badConfig(`There is no backup${wanted === undefined ? '' : ` ${wanted}`} in "${directory}"${advice}`)
}

/** The number of backups that an error offers to choose from. */
const choicesShown = 10

/** Returns why the backup with the highest number may not be the one that the user wants, or undefined. */
function doubtAbout(backups: readonly ListedBackup[], newest: ListedBackup): string | undefined {
  const last = backups.at(-1)!
  if (new Set(backups.flatMap(({ storeId }) => storeId ?? [])).size > 1) return 'it has backups of several stores'
  if (last.createdMs !== undefined && newest !== last)
    return `backup ${last.number} has the highest number, but backup ${newest.number} has the latest time`
  if ('manifest' in last && isOfUnfinishedRestore(last.manifest))
    return `backup ${last.number} was made during an unfinished restore`
  return undefined
}

/** Returns the backup of --number, or the latest one. @throws BAD_CONFIG if there is none, or a doubt which it is */
async function chooseBackup(context: SourceContext, directory: string): Promise<ListedBackup> {
  const backups = await chooseBackups(context, directory)
  const last = backups.at(-1)!
  const byTime = backups.toSorted((a, b) => (a.createdMs ?? 0) - (b.createdMs ?? 0))
  const doubt = context.options.number === undefined ? doubtAbout(backups, byTime.at(-1)!) : undefined
  if (doubt === undefined) return last
  const latestOfStores = new Map(byTime.map((backup) => [backup.storeId, backup]))
  const shown = new Set([last, ...latestOfStores.values(), ...byTime.slice(-choicesShown)])
  const choices = byTime
    .filter((backup) => shown.has(backup))
    .map((backup) => `  --number ${listingOf(backup).line}; store ${backup.storeId ?? 'unknown'}\n`)
  const all = `"sunwise backup list ${shellWord(directory)}" shows all`
  throw badConfig(`Cannot choose a backup in "${directory}": ${doubt}. Add one of these:\n${choices.join('')}${all}`)
}

/** In a directory, uses `chooseBackup`. @throws BAD_CONFIG, or why the backup is unusable */
export async function backupSourceOf(context: SourceContext, path: string): Promise<BackupSource> {
  if (isDirectoryOfBackups(context, path)) {
    const backup = await chooseBackup(context, path)
    if ('error' in backup && !isSalvage(context)) throw backup.error
    const { number } = backup
    const full = 'error' in backup ? (recordedFullOf(path, number) ?? number) : backup.full
    const file = fileOf(path, full)
    const incrementFile = number === full ? undefined : fileOf(path, number)
    return { number, file, open: () => BackupReader.openFile(file), incrementFile }
  }
  const incrementFile = await incrementFileOf(context)
  if (path !== '-')
    return { file: statSync(path).isFile() ? path : undefined, open: () => BackupReader.openFile(path), incrementFile }
  const { stdin } = context.terminal
  if (stdin.isTTY === true) throw badConfig('Cannot read a backup from a terminal. Pipe it in, or name its file')
  return { file: undefined, open: () => BackupReader.open(stdin, 'on standard input'), incrementFile }
}

async function incrementFileOf(context: SourceContext): Promise<string | undefined> {
  const file = context.options.increment
  if (file === undefined) return undefined
  const refuse = (why: string): SunwiseError => badConfig(`Cannot use "${file}" as --increment: ${why}`)
  if (file !== '-' && !existsReadable(file)) throw refuse('it does not exist. Name the file of the increment')
  if (file === '-' || !statSync(file).isFile())
    throw refuse('it is not a regular file, but is read several times. Save the increment as a file')
  const header = await readHeaderOf(file).catch((error: unknown) => {
    if (!isSalvage(context) || !isDamage(error)) throw error
  })
  if (!header || header.base !== undefined) return file
  throw refuse('it is a full backup. Name it as the path, and only an increment here')
}

/** @throws the errors of `BackupReader`, or CONFLICT if the source begins with an increment */
export async function openFullBackup(source: BackupSource): Promise<BackupReader> {
  const reader = await source.open()
  if (reader.header.base === undefined) return reader
  reader[Symbol.dispose]()
  throw onlyIncrement(reader.where)
}

export function onlyIncrement(where: string): SunwiseError {
  const advice = 'Name its full backup as the path, and the increment with --increment'
  return new SunwiseError('CONFLICT', `Cannot use the backup ${where}: it is only an increment. ${advice}`)
}
