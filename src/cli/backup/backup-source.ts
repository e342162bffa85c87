/** Finds the backup that a command reads: on standard input, in a file, or in a directory of backups. */
import { statSync } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'
import { existsReadable } from '../../node/data-directory/directory-access.ts'
import { type CommandContext, parsedOption } from '../command-context.ts'
import { integerFrom } from '../settings.ts'
import { backupFileOf, backupNumbers } from './backup-directory.ts'
import { BackupReader } from './backup-reader.ts'

export type BackupSource = {
  /** For messages: `backup 3`, or `the backup`. */
  readonly name: string
  /** Only a backup in a directory has one. */
  readonly number?: number
  /** Undefined for a pipe, which can be opened only once. */
  readonly file: string | undefined
  open(): Promise<BackupReader>
}

/** In a directory, chooses the backup of --number, or the latest one. @throws BAD_CONFIG */
export function backupSourceOf(context: CommandContext, path: string): BackupSource {
  const wanted = parsedOption(context, 'number', integerFrom(1), 'a backup number from "backup list"')
  const stats = path !== '-' && existsReadable(path) ? statSync(path) : undefined
  if (path !== '-' && (stats === undefined || stats.isDirectory())) return sourceInDirectory(path, wanted)
  if (wanted !== undefined)
    throw new SunwiseError(
      'BAD_CONFIG',
      `--number chooses a backup in a directory, but "${path}" is none. Leave it out`,
    )
  const name = 'the backup'
  if (stats !== undefined)
    return { name, file: stats.isFile() ? path : undefined, open: () => BackupReader.openFile(path) }
  const { stdin } = context.terminal
  if (stdin.isTTY === true)
    throw new SunwiseError('BAD_CONFIG', 'Cannot read a backup from a terminal. Pipe it in, or name its file')
  return { name, file: undefined, open: () => BackupReader.open(stdin, 'on standard input') }
}

function sourceInDirectory(directory: string, wanted: number | undefined): BackupSource {
  const numbers = backupNumbers(directory)
  const number = wanted ?? numbers.at(-1)
  if (number === undefined || !numbers.includes(number)) {
    const which = wanted === undefined ? 'no backup' : `no backup ${wanted}`
    throw new SunwiseError('BAD_CONFIG', `There is ${which} in "${directory}"`)
  }
  const file = backupFileOf(directory, number)
  return { name: `backup ${number}`, number, file, open: () => BackupReader.openFile(file) }
}
