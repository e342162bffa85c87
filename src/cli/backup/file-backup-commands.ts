/**
 * The commands for backups of one node's files, and `verify`. The engine is loaded only when one of
 * them runs, because client commands do not need it.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { BackupProgress } from '../../data-directory/backup.ts'
import type { CommandContext } from '../command-context.ts'
import type { ExitCode } from '../failure.ts'
import { devNodeDirectories } from '../node/dev-ports.ts'
import { ProgressBar, type ProgressState } from '../progress.ts'
import { formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { note, print } from '../terminal.ts'

/** Shows progress while `work` runs. Returns its result and its duration. */
async function followed<Result>(
  { terminal }: CommandContext,
  label: string,
  work: (onProgress: (progress: BackupProgress) => void) => Promise<Result>,
): Promise<{ readonly result: Result; readonly elapsedMs: number }> {
  const started = performance.now()
  let present: BackupProgress | undefined
  const state = (): ProgressState => ({
    label,
    count: present?.files ?? 0,
    unit: 'files',
    bytes: present?.bytes ?? 0,
    bytesTotal: present?.bytesTotal,
    failures: 0,
    elapsedMs: performance.now() - started,
  })
  const progress = new ProgressBar(terminal, state)
  try {
    const result = await work((next) => {
      present = next
    })
    return { result, elapsedMs: performance.now() - started }
  } finally {
    progress.stop()
  }
}

function directoryOf({ settings }: CommandContext): string {
  const { dataDir } = settings
  const [first, ...others] = dataDir === undefined ? [] : devNodeDirectories(dataDir)
  if (first !== undefined) {
    const nodes = [first, ...others].join(', ')
    throw new SunwiseError(
      'BAD_CONFIG',
      `"${dataDir}" has the data of several nodes: name one of ${nodes} with --data-dir`,
    )
  }
  if (dataDir !== undefined) return dataDir
  throw new SunwiseError('BAD_CONFIG', 'Name the data directory with --data-dir')
}

/** Adds a backup of --data-dir to `directory`. */
export async function createFileBackup(
  context: CommandContext,
  directory: string,
  keep: number,
  signal: AbortSignal,
): Promise<void> {
  const { terminal, output } = context
  const { createBackup } = await import('../../data-directory/backup-source.ts')
  const { result, elapsedMs } = await followed(context, 'backup', (onProgress) =>
    createBackup({ dataDirectory: directoryOf(context), directory, keep, onProgress, signal }),
  )
  const { number, files, bytes, bytesCopied, isMember, damaged } = result
  for (const message of damaged) note(terminal, `warning: ${message}; unused tables are not removed until then`)
  if (isMember)
    note(terminal, 'warning: this backup has only the data of this member; leave out --files to back up the cluster')
  if (output === 'json') {
    await print(
      terminal.stdout,
      `${JSON.stringify({ number, files, bytes, bytesCopied, elapsedMs: Math.round(elapsedMs) })}\n`,
    )
    return
  }
  const what = `${formatCount(files)} files, ${formatBytes(bytes)} (${formatBytes(bytesCopied)} copied)`
  note(terminal, `backup ${number}: ${what} in ${formatDuration(elapsedMs)}`)
}

/** Lists the backups in `directory`, oldest first. Returns 1 if one of them is unusable. */
export async function listFileBackups(context: CommandContext, directory: string): Promise<ExitCode> {
  const { terminal, output } = context
  const { eachBackup } = await import('../../data-directory/backup-manifest.ts')
  let exitCode: ExitCode = 0
  for (const backup of eachBackup(directory)) {
    const { number } = backup
    if ('error' in backup) {
      exitCode = 1
      const { code, message } = backup.error
      const line = output === 'json' ? JSON.stringify({ number, error: message, code }) : `${number}  ${message}`
      await print(terminal.stdout, `${line}\n`)
      continue
    }
    const { createdMs, nodeId, shards, files } = backup.manifest
    const created = new Date(createdMs).toISOString()
    const bytes = files.reduce((sum, [, fileBytes]) => sum + fileBytes, 0)
    await print(
      terminal.stdout,
      output === 'json'
        ? `${JSON.stringify({ number, created, nodeId, shards, files: files.length, bytes })}\n`
        : `${number}  ${created}  node ${nodeId}  ${formatCount(files.length)} files  ${formatBytes(bytes)}\n`,
    )
  }
  return exitCode
}

/** Checks all tables and logs of the data directory. Returns 1 if something is damaged. */
export async function verifyCommand(context: CommandContext): Promise<ExitCode> {
  const { terminal, output } = context
  const dataDirectory = directoryOf(context)
  const { checkDirectory } = await import('../../data-directory/directory-check.ts')
  const aborting = new AbortController()
  const release = terminal.onSignal(() => aborting.abort())
  const { result, elapsedMs } = await followed(context, 'verify', (onProgress) =>
    checkDirectory(dataDirectory, onProgress, aborting.signal),
  ).finally(release)
  const { tables, records, bytes, logs, findings } = result
  const isWell = findings.length === 0
  if (output === 'json') {
    const logRecords = logs?.reduce((sum, log) => sum + log.records, 0)
    await print(terminal.stdout, `${JSON.stringify({ ok: isWell, tables, records, bytes, logRecords, findings })}\n`)
    return isWell ? 0 : 1
  }
  for (const finding of findings) await print(terminal.stdout, `${finding}\n`)
  const inTables = `${formatCount(tables)} tables with ${formatCount(records)} records, ${formatBytes(bytes)}`
  const inLogs =
    logs === undefined
      ? 'its logs are in use'
      : `${formatCount(logs.reduce((sum, log) => sum + log.records, 0))} records in ${formatCount(logs.length)} logs`
  const verdict = isWell ? 'no damage' : 'damage found'
  note(terminal, `${verdict}; checked ${inTables}; ${inLogs}; read in ${formatDuration(elapsedMs)}`)
  return isWell ? 0 : 1
}

/** Checks all files of a backup. Returns 1 if something is damaged. */
export async function verifyFileBackup(context: CommandContext, directory: string, number: number): Promise<ExitCode> {
  const { terminal, output } = context
  const { verifyBackup } = await import('../../data-directory/backup.ts')
  const { result: findings, elapsedMs } = await followed(context, 'verify', (onProgress) =>
    verifyBackup(directory, number, onProgress),
  )
  const isWell = findings.length === 0
  if (output === 'json') await print(terminal.stdout, `${JSON.stringify({ number, ok: isWell, findings })}\n`)
  else {
    for (const finding of findings) await print(terminal.stdout, `${finding}\n`)
    if (findings.some((finding) => finding.startsWith('tables/'))) {
      note(terminal, 'remove damaged files in tables/; the next backup copies them again if the node still has them')
    }
    note(terminal, `backup ${number} is ${isWell ? 'intact' : 'damaged'}; read in ${formatDuration(elapsedMs)}`)
  }
  return isWell ? 0 : 1
}

/** Restores a backup to --data-dir. */
export async function restoreFileBackup(context: CommandContext, directory: string, number: number): Promise<void> {
  const { terminal, output } = context
  const dataDirectory = directoryOf(context)
  const { memberEpochOf, restoreBackup } = await import('../../data-directory/backup.ts')
  const { result: manifest, elapsedMs } = await followed(context, 'restore', (onProgress) =>
    restoreBackup(directory, number, dataDirectory, onProgress),
  )
  const created = new Date(manifest.createdMs).toISOString()
  const { nodeId, files } = manifest
  if (memberEpochOf(manifest) !== undefined) {
    note(
      terminal,
      'warning: these are the files of one member. They lack the writes that it had missed, even parts of ' +
        'transactions. Only a backup without --files has all of a cluster',
    )
  }
  if (output === 'json') {
    await print(terminal.stdout, `${JSON.stringify({ number, created, nodeId, files: files.length })}\n`)
  } else {
    const took = formatDuration(elapsedMs)
    note(terminal, `"${dataDirectory}" is backup ${number} of ${created}, node ${nodeId}; restored in ${took}`)
  }
}
