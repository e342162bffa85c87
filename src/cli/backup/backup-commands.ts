/** `backup create|list|verify|restore DIRECTORY`. A backup holds a store, read through its API. */

import { SunwiseError } from '../../base/errors.ts'
import { backupsKeptDefault } from '../../config.ts'
import { type CommandContext, onSignal, parsedOption } from '../command-context.ts'
import { staleWarning } from '../data/exporter.ts'
import { show, showDone } from '../document.ts'
import type { ExitCode } from '../failure.ts'
import { formatBytes, formatCount } from '../quantity.ts'
import { integerFrom } from '../settings.ts'
import { note, print } from '../terminal.ts'
import {
  backupNumbers,
  type Manifest,
  type ReadLevel,
  readBackup,
  readBackups,
  readLevels,
  totalsOf,
} from './backup-directory.ts'
import { createBackup } from './create-backup.ts'
import { restoreBackup, verifyBackup } from './restore-backup.ts'

const counted = (count: number, noun: string): string => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`

/** Returns the backup number of --number, or the latest one. @throws BAD_CONFIG */
function numberOf(context: CommandContext, directory: string): number {
  const numbers = backupNumbers(directory)
  const wanted = parsedOption(context, 'number', integerFrom(1), 'a backup number from "backup list"')
  const number = wanted ?? numbers.at(-1)
  if (number !== undefined && numbers.includes(number)) return number
  const which = wanted === undefined ? 'no backup' : `no backup ${wanted}`
  throw new SunwiseError('BAD_CONFIG', `There is ${which} in "${directory}"`)
}

function summaryOf(number: number, manifest: Manifest) {
  const { createdMs, buckets, users } = manifest
  const { records: keys, bytes } = totalsOf(manifest)
  const read = lowestLevelOf(manifest)
  const stale = staleBucketsOf(manifest)
  const created = new Date(createdMs).toISOString()
  const parts = [counted(buckets.length, 'bucket'), counted(keys, 'key'), counted(users.length, 'user')]
  return {
    fields: { number, created, buckets: buckets.length, keys, users: users.length, bytes, read, stale },
    text: `${parts.join(', ')}, ${formatBytes(bytes)}`,
  }
}

const lowestLevelOf = ({ buckets }: Manifest): ReadLevel =>
  readLevels.findLast((level) => buckets.some(({ read }) => read === level)) ?? 'all'

const staleBucketsOf = ({ buckets }: Manifest): string[] =>
  buckets.flatMap(({ isStale, settings }) => (isStale ? settings.name : []))

function warnIfStale({ terminal }: CommandContext, manifest: Manifest): void {
  const stale = staleBucketsOf(manifest)
  if (stale.length > 0) note(terminal, staleWarning(stale))
}

/** Returns what a backup may lack because a replica was not read, or undefined. */
function warningOf(manifest: Manifest): string | undefined {
  const { buckets, replicationFactor } = manifest
  const level = lowestLevelOf(manifest)
  if (level === 'all') return undefined
  const affected = buckets.filter(({ read }) => read !== 'all').map(({ settings }) => settings)
  const weak = affected.filter(({ w }) => w === 'one' || (typeof w === 'number' && w < replicationFactor / 2))
  const names = weak.length === 0 ? '' : ` These buckets write that way: ${weak.map(({ name }) => name).join(', ')}`
  const lacks =
    level === 'each'
      ? 'not all replicas responded, so a majority was read. The backup may lack'
      : 'a majority of one site was read. The backup may lack recent writes of other sites, and'
  return `warning: ${lacks} writes that were degraded, or acknowledged by less than a majority.${names}`
}

/** Adds a backup to `directory`. SIGINT aborts it, and a second one ends the process at once. */
export async function backupCreateCommand(context: CommandContext, directory: string): Promise<void> {
  const { terminal } = context
  const keep =
    parsedOption(context, 'keep', integerFrom(1, 1_000_000), 'a positive number of backups') ?? backupsKeptDefault
  const aborting = new AbortController()
  const aborted = new SunwiseError('ABORTED', 'The backup was interrupted; earlier ones are intact', {
    outcome: 'none',
  })
  onSignal(context, () => (aborting.signal.aborted ? terminal.exit(1) : aborting.abort(aborted)))
  const startedMs = performance.now()
  const { number, manifest } = await createBackup(context, directory, keep, aborting.signal)
  const warning = warningOf(manifest)
  if (warning !== undefined) note(terminal, warning)
  warnIfStale(context, manifest)
  const { fields, text } = summaryOf(number, manifest)
  await showDone(context, fields, `backup ${number}: ${text}`, startedMs)
}

/** Lists the backups in `directory`, oldest first. Returns 1 if one of them is unusable. */
export async function backupListCommand(context: CommandContext, directory: string): Promise<ExitCode> {
  const backups = readBackups(directory)
  for (const backup of backups) {
    const { number } = backup
    const { fields, text } =
      'error' in backup
        ? { fields: { number, error: backup.error.message, code: backup.error.code }, text: backup.error.message }
        : summaryOf(number, backup.manifest)
    const line = 'created' in fields ? `${fields.created}  ${text}  read from ${replicasText[fields.read]}` : text
    const mark = 'stale' in fields && fields.stale.length > 0 ? '; strong buckets may be old' : ''
    await show(context, fields, () => `${number}  ${line}${mark}\n`)
  }
  return backups.some((backup) => 'error' in backup) ? 1 : 0
}

const replicasText: Readonly<Record<ReadLevel, string>> = {
  all: 'all replicas',
  each: 'a majority',
  quorum: 'a majority of one site',
}

/** Checks all files of a backup. Returns 1 if something is damaged. */
export async function backupVerifyCommand(context: CommandContext, directory: string): Promise<ExitCode> {
  const number = numberOf(context, directory)
  const startedMs = performance.now()
  const backup = readBackup(directory, number)
  warnIfStale(context, backup.manifest)
  const findings = (await verifyBackup(context, backup)).map(({ message }) => message)
  const ok = findings.length === 0
  if (context.output !== 'json') for (const finding of findings) await print(context.terminal.stdout, `${finding}\n`)
  await showDone(context, { number, ok, findings }, `backup ${number} is ${ok ? 'intact' : 'damaged'}; read`, startedMs)
  return ok ? 0 : 1
}

/** Restores a backup. Returns 1 if the store has refused a key. */
export async function backupRestoreCommand(context: CommandContext, directory: string): Promise<ExitCode> {
  const number = numberOf(context, directory)
  const startedMs = performance.now()
  const backup = readBackup(directory, number)
  warnIfStale(context, backup.manifest)
  const counts = await restoreBackup(context, backup)
  const { created, buckets } = summaryOf(number, backup.manifest).fields
  const parts = [counted(buckets, 'bucket'), counted(counts.stored, 'key')]
  if (counts.expired > 0) parts.push(`${formatCount(counts.expired)} more had expired`)
  if (counts.failed > 0) parts.push(`${formatCount(counts.failed)} more FAILED`)
  parts.push(counted(counts.users, 'user'), counted(counts.tokens, 'token'))
  const text = `backup ${number} of ${created}: ${parts.join(', ')}; restored`
  await showDone(context, { number, created, buckets, ...counts }, text, startedMs)
  return counts.failed === 0 ? 0 : 1
}
