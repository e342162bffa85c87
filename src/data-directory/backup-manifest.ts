/**
 * The manifest of a backup: a text file that lists all other files, with length and checksum. A
 * backup counts as complete once its manifest has its final name. Files that no manifest lists are
 * left over from an interrupted attempt.
 *
 *   <directory>/
 *     manifest-000001.json      two lines, below
 *     logs/000001/<shard>/NNNNN.log
 *     tables/<id>.sst           shared by all manifests that list it
 *
 *   line 1   JSON: `format`, and the fields of `manifestShape`
 *   line 2   crc32 of line 1 without its newline, eight hexadecimal digits
 */

import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as v from 'valibot'
import { otherFormat, SunwiseError } from '../base/errors.ts'
import { hex64, type Infer, problemOf, textWhere, u32, uint } from '../base/shape.ts'
import { crc32 } from '../os/native-codecs.ts'
import { existsReadable } from './directory-access.ts'
import { directoryFormatVersion } from './node-record.ts'

/** Marker file in a data directory while a backup is restored to it. */
export const restoringName = 'RESTORING'
const namePattern = /^manifest-(\d{6,9})\.json$/
const pathPattern = /^(?:tables\/[0-9a-f]{16}\.sst|logs\/\d{6,9}\/\d{1,5}\/\d{5,9}\.wal)$/

/** Relative to the backup. Files are read and written there, so it must not point outside. */
const pathShape = textWhere((path) => pathPattern.test(path), 'it must name a log or a table of the backup')

/** A file of a backup: its path, its length, and the CRC-32 of its content. */
const fileShape = v.tuple([pathShape, uint, u32])
export type BackupFile = Infer<typeof fileShape>

const manifestShape = v.object({
  createdMs: v.number(),
  nodeId: hex64,
  generation: uint,
  shards: uint,
  segmentBytes: uint,
  /** Catalog rows for the restored node: the key, and the value in base64. */
  rows: v.array(v.tuple([v.string(), v.string()])),
  files: v.array(fileShape),
})
export type BackupManifest = Infer<typeof manifestShape>

/** Returns the file name of the manifest of backup `number`. */
export function manifestName(number: number): string {
  return `manifest-${String(number).padStart(6, '0')}.json`
}

/** Suffix of files that are not complete yet. */
export const partSuffix = '.part'
const tablePattern = /^[0-9a-f]{16}\.sst$/
const logsPattern = /^\d{6,9}$/

/**
 * Returns whether a name in a backup directory belongs to a backup, complete or not. `folder` is
 * the directory itself (''), tables or logs.
 */
export function isOfBackups(folder: '' | 'tables' | 'logs', name: string): boolean {
  const whole = name.endsWith(partSuffix) ? name.slice(0, -partSuffix.length) : name
  if (folder === 'tables') return tablePattern.test(whole)
  if (folder === 'logs') return logsPattern.test(name)
  return name === 'tables' || name === 'logs' || namePattern.test(whole)
}

/** Returns the directory that holds the logs of backup `number`. */
export function backupLogs(number: number): string {
  return `logs/${String(number).padStart(6, '0')}`
}

/**
 * Returns the numbers of the backups in a directory, oldest first. Returns none if the directory
 * does not exist.
 */
export function backupNumbers(directory: string): number[] {
  let names: string[]
  try {
    names = readdirSync(directory)
  } catch (error) {
    const code = error instanceof Error && 'code' in error ? error.code : undefined
    if (code === 'ENOTDIR') {
      throw new SunwiseError('DIRECTORY_UNUSABLE', `"${directory}" is not a directory; give a backup directory`, {
        cause: error,
      })
    }
    if (!existsReadable(directory)) return []
    throw new SunwiseError('DISK_FAILED', `Cannot read the backup "${directory}": ${String(error)}`, { cause: error })
  }
  const numbers = names.flatMap((name) => {
    const found = namePattern.exec(name)
    return found === null ? [] : [Number(found[1])]
  })
  return numbers.sort((a, b) => a - b)
}

export function encodeManifest(manifest: BackupManifest): string {
  const line = JSON.stringify({ format: directoryFormatVersion, ...manifest })
  return `${line}\n${checksumOf(line)}\n`
}

/** @throws BACKUP_CORRUPT if the manifest is damaged, DIRECTORY_UNUSABLE if it has another format */
export function decodeManifest(text: string, name: string): BackupManifest {
  const [line, checksum] = text.split('\n')
  if (line === undefined || checksum === undefined || checksumOf(line) !== checksum) {
    throw corrupt(name, 'its checksum does not match')
  }
  let parsed: BackupManifest & { readonly format: number }
  try {
    parsed = JSON.parse(line) as BackupManifest & { readonly format: number }
  } catch {
    throw corrupt(name, 'it is not JSON')
  }
  const { format, ...manifest } = parsed
  if (format !== directoryFormatVersion) throw otherFormat(`the backup "${name}"`, format, directoryFormatVersion)
  const problem = problemOf(manifestShape, manifest)
  if (problem !== undefined) throw corrupt(name, `it has an invalid field ${problem}`)
  return manifest
}

/** Reads the manifest of backup `number`. @throws BACKUP_CORRUPT, DIRECTORY_UNUSABLE, DISK_FAILED */
export function readManifest(directory: string, number: number): BackupManifest {
  const name = manifestName(number)
  let text: string
  try {
    text = readFileSync(join(directory, name), 'utf8')
  } catch (cause) {
    throw new SunwiseError('DISK_FAILED', `Cannot read "${join(directory, name)}": ${String(cause)}`, { cause })
  }
  return decodeManifest(text, name)
}

/** A backup in a directory, with its manifest or the reason why the manifest is unusable. */
export type FoundBackup =
  | { readonly number: number; readonly manifest: BackupManifest }
  | { readonly number: number; readonly error: SunwiseError }

/**
 * Yields the backups in a directory, oldest first, including those with a damaged manifest.
 * @throws DIRECTORY_UNUSABLE, DISK_FAILED
 */
export function* eachBackup(directory: string): Generator<FoundBackup, void> {
  for (const number of backupNumbers(directory)) {
    let found: FoundBackup
    try {
      found = { number, manifest: readManifest(directory, number) }
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      found = { number, error }
    }
    yield found
  }
}

/**
 * Refuses to use a directory of backups, or an unfinished restore, as a data directory. A start
 * would remove tables that no catalog lists, and would treat files not yet restored as data that
 * never existed.
 */
export function refuseBackups(directory: string): void {
  if (readdirSync(directory).some((name) => namePattern.test(name))) {
    const message = `There are backups in "${directory}"; restore one of them to another directory`
    throw new SunwiseError('DIRECTORY_UNUSABLE', message)
  }
  if (!existsSync(join(directory, restoringName))) return
  const message = `The restore of a backup to "${directory}" did not finish; run the restore again`
  throw new SunwiseError('DIRECTORY_UNUSABLE', message)
}

function checksumOf(line: string): string {
  return crc32(line).toString(16).padStart(8, '0')
}

function corrupt(name: string, why: string): SunwiseError {
  return new SunwiseError(
    'BACKUP_CORRUPT',
    `Cannot use the backup: "${name}" is damaged: ${why}; use another backup, and move this file away`,
  )
}
