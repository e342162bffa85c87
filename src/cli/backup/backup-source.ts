/** Finds the backup that a command reads: on standard input, in a file, or in a directory of backups. */
import { existsSync, statSync } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'
import { existsReadable } from '../../node/data-directory/directory-access.ts'
import { type CommandContext, parsedOption } from '../command-context.ts'
import { integerFrom } from '../settings.ts'
import { backupFileOf, backupNumbers, fileIn, fullBackupOf } from './backup-directory.ts'
import { BackupReader } from './backup-reader.ts'

export type BackupSource = {
  /** For messages: `backup 3`, or `the backup`. */
  readonly name: string
  /** Only a backup in a directory has one. */
  readonly number?: number
  /** An increment in a directory follows its full backup. Undefined for a pipe, which can be opened only once. */
  readonly files: readonly string[] | undefined
  /** Each opens one of the files, or the pipe. backup-input.ts reads them. */
  readonly streams: readonly (() => Promise<BackupReader>)[]
}

/** Returns the size of all files in bytes, or undefined for a pipe. */
export const sizeOf = ({ files }: BackupSource): number | undefined =>
  files?.reduce((bytes, file) => bytes + statSync(file).size, 0)

/** In a directory, chooses the backup of --number, or the latest one. @throws BAD_CONFIG */
export async function backupSourceOf(context: CommandContext, path: string): Promise<BackupSource> {
  const wanted = parsedOption(context, 'number', integerFrom(1), 'a backup number from "backup list"')
  const stats = path !== '-' && existsReadable(path) ? statSync(path) : undefined
  if (path !== '-' && (stats === undefined || stats.isDirectory())) return await sourceInDirectory(path, wanted)
  if (wanted !== undefined)
    throw new SunwiseError(
      'BAD_CONFIG',
      `--number chooses a backup in a directory, but "${path}" is none. Leave it out`,
    )
  const name = 'the backup'
  if (stats !== undefined)
    return { name, files: stats.isFile() ? [path] : undefined, streams: [() => BackupReader.openFile(path)] }
  const { stdin } = context.terminal
  if (stdin.isTTY === true)
    throw new SunwiseError('BAD_CONFIG', 'Cannot read a backup from a terminal. Pipe it in, or name its file')
  return { name, files: undefined, streams: [() => BackupReader.open(stdin, 'on standard input')] }
}

async function sourceInDirectory(directory: string, wanted: number | undefined): Promise<BackupSource> {
  const numbers = backupNumbers(directory)
  const number = wanted ?? numbers.at(-1)
  if (number === undefined || !numbers.includes(number)) {
    const which = wanted === undefined ? 'no backup' : `no backup ${wanted}`
    const advice = existsSync(fileIn(directory)) ? '. Name its parent, and choose this backup with --number' : ''
    throw new SunwiseError('BAD_CONFIG', `There is ${which} in "${directory}"${advice}`)
  }
  // The first read throws this error, so that each command reports it like any other damage.
  const full = await fullBackupOf(directory, number).catch((error: Error) => error)
  const name = `backup ${number}`
  if (full instanceof Error) return { name, number, files: undefined, streams: [() => Promise.reject(full)] }
  const files = [...new Set([full, number])].map((each) => backupFileOf(directory, each))
  return { name, number, files, streams: files.map((file) => () => BackupReader.openFile(file)) }
}
