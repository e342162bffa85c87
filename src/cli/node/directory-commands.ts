/**
 * `checkpoint` and `verify`, which read the files of a data directory. The engine is loaded only
 * when one of them runs, because client commands do not need it.
 */
import { SunwiseError } from '../../base/errors.ts'
import { createCheckpoint } from '../../node/data-directory/checkpoint.ts'
import { checkDirectory } from '../../node/data-directory/directory-check.ts'
import type { FileProgress } from '../../node/data-directory/pinned-files.ts'
import { checkPlatform } from '../../os/platform.ts'
import type { CommandContext } from '../command-context.ts'
import { showDone } from '../document.ts'
import type { ExitCode } from '../failure.ts'
import { ProgressBar } from '../progress.ts'
import { formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { note, print } from '../terminal.ts'
import { devNodeDirectories } from './dev-ports.ts'

/** Shows progress while `work` runs. */
async function followed<Result>(
  { terminal }: CommandContext,
  label: string,
  work: (onProgress: (progress: FileProgress) => void) => Promise<Result>,
): Promise<Result> {
  const state = { label, count: 0, unit: 'files', bytes: 0 }
  using _progress = new ProgressBar(terminal, () => state)
  return await work(({ files, ...sizes }) => Object.assign(state, sizes, { count: files }))
}

function directoryOf({ settings }: CommandContext): string {
  checkPlatform()
  const dataDir = settings.dataDir!
  const nodes = devNodeDirectories(dataDir)
  if (nodes.length === 0) return dataDir
  const message = `"${dataDir}" has the data of several nodes: name one of ${nodes.join(', ')} with --data-dir`
  throw new SunwiseError('BAD_CONFIG', message)
}

/** Copies --data-dir to `directory`. SIGINT aborts the copy, and a second one ends the process. */
export async function checkpointCommand(context: CommandContext, directory: string): Promise<void> {
  const { terminal } = context
  const dataDirectory = directoryOf(context)
  const aborting = new AbortController()
  const release = terminal.onSignal(() => (aborting.signal.aborted ? terminal.exit(1) : aborting.abort()))
  const startedMs = performance.now()
  const result = await followed(context, 'checkpoint', (onProgress) =>
    createCheckpoint(dataDirectory, directory, { onProgress, signal: aborting.signal }),
  ).finally(release)
  const size = `${formatCount(result.files)} files, ${formatBytes(result.bytes)}`
  await showDone(context, result, `checkpoint "${directory}": ${size}`, startedMs)
}

/** Checks all tables and logs of the data directory. Returns 1 if something is damaged. */
export async function verifyCommand(context: CommandContext): Promise<ExitCode> {
  const { terminal, output } = context
  const dataDirectory = directoryOf(context)
  const aborting = new AbortController()
  const release = terminal.onSignal(() => aborting.abort())
  const startedMs = performance.now()
  const result = await followed(context, 'verify', (onProgress) =>
    checkDirectory(dataDirectory, onProgress, aborting.signal),
  ).finally(release)
  const { tables, records, bytes, logs, findings } = result
  const isWell = findings.length === 0
  const logRecords = logs?.reduce((sum, log) => sum + log.records, 0)
  if (output === 'json') {
    await print(terminal.stdout, `${JSON.stringify({ ok: isWell, tables, records, bytes, logRecords, findings })}\n`)
    return isWell ? 0 : 1
  }
  for (const finding of findings) await print(terminal.stdout, `${finding}\n`)
  const inTables = `${formatCount(tables)} tables with ${formatCount(records)} records, ${formatBytes(bytes)}`
  const inLogs =
    logs === undefined
      ? 'its logs are in use'
      : `${formatCount(logRecords!)} records in ${formatCount(logs.length)} logs`
  const verdict = isWell ? 'no damage' : 'damage found'
  note(terminal, `${verdict}; checked ${inTables}; ${inLogs}; read in ${formatDuration(performance.now() - startedMs)}`)
  return isWell ? 0 : 1
}
