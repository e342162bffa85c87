/**
 * `import SOURCE` reads a file or a Redis server, and writes the records in batches. Invalid or
 * refused records are counted, the first few are shown, and the exit code is not 0. The same holds
 * for all that Sunwise cannot carry over (import-losses.ts), unless the user allows that. If the
 * server fails, the import ends and says how to resume it. It replaces no key unless the user asks.
 */

import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { type CommandContext, clientOf, parsedOption, ttlOption } from '../command-context.ts'
import { type ExitCode, exitCodeOf, exitCodes, reportFailure } from '../failure.ts'
import { ProgressBar } from '../progress.ts'
import { integerFrom } from '../settings.ts'
import { note } from '../terminal.ts'
import { bucketWithKeys } from './bucket-with-keys.ts'
import { degradedWarning } from './degraded-warning.ts'
import { DryRun } from './dry-run.ts'
import { openFileSource } from './file-source.ts'
import { ImportLosses } from './import-losses.ts'
import type { ImportSource, SourceItem } from './import-source.ts'
import { printSummary } from './import-summary.ts'
import { Importer, type ImporterOptions } from './importer.ts'

/** Number of problems that are printed. Further ones are only counted. */
const problemsShown = 10
/** How long temporarily refused records are retried. */
const retryMs = 60_000

async function openSource(context: CommandContext<'import'>, name: string, client: HttpClient): Promise<ImportSource> {
  // Treat any URL as a Redis server. The error for a missing file would show the URL's password.
  if (!name.includes('://')) return openFileSource(context, name)
  const { openRedisSource } = await import('./redis-source.ts')
  return openRedisSource(context, name, client)
}

/** @throws CONFLICT if the import could replace keys, and the user has not asked for that */
async function checkMayWrite(
  { options, settings }: CommandContext<'import'>,
  client: HttpClient,
  source: ImportSource,
): Promise<void> {
  if (options.overwrite === true || options.skip !== undefined) return
  const name = source.importerOptions.bucket ?? settings.bucket
  if ((await bucketWithKeys(client, [{ name }])) === undefined) return
  const advice = 'To replace those that are in the input, add --overwrite. Other keys stay'
  throw new SunwiseError('CONFLICT', `Cannot import: the bucket "${name}" has keys. ${advice}`)
}

function adviceAfter(failure: unknown, isCutShort: boolean, resumption: string): string {
  // The same input would fail again, so the user has to correct it first.
  const isBadInput = !isCutShort || (failure instanceof SunwiseError && failure.code === 'BAD_REQUEST')
  return isBadInput ? 'to repeat the import, add --overwrite' : `incomplete; ${resumption}`
}

export async function importCommand(context: CommandContext<'import'>, sourceName: string): Promise<ExitCode> {
  const { terminal, output } = context
  const concurrency = parsedOption(context, 'concurrency', integerFrom(1, 64), 'a number from 1 to 64') ?? 8

  const ttlMs = ttlOption(context)
  const started = performance.now()
  const seen = { read: 0, invalid: 0, deleted: 0, expired: 0, skippedExpired: 0 }
  let shown = 0
  const interruption = new AbortController()
  const client = clientOf(context, concurrency)
  await using source = await openSource(context, sourceName, client)
  const losses = new ImportLosses(source)
  const importerOptions: ImporterOptions = {
    ...source.importerOptions,
    ttlMs,
    concurrency,
    retryMs,
    onResult: (ordinal, record, error) => {
      if (error !== undefined) showProblem(`${source.nameOf(ordinal, record.key)}: ${error.message} (${error.code})`)
      else if ('reason' in record) seen[record.reason]++
    },
  }
  const dryRun = context.options.dryRun === true ? new DryRun(importerOptions) : undefined
  // The check waits for the first record, because an empty input replaces nothing.
  let isChecked = dryRun !== undefined
  const importer = dryRun ?? new Importer(client, importerOptions)
  const progress = new ProgressBar(terminal, () => ({
    label: 'import',
    count: importer.counts.stored,
    unit: 'records',
    ...source.progress(),
    failures: importer.counts.failed + importer.counts.unknown + seen.invalid,
  }))
  const showProblem = (text: string): void => {
    shown++
    if (shown <= problemsShown) progress.note(text)
    else if (shown === problemsShown + 1) progress.note('further problems are only counted')
  }
  const take = async (ordinal: number, item: SourceItem): Promise<void> => {
    seen.read++
    const firstLoss = losses.add(item)
    if (item.kind === 'record' || item.kind === 'deletion') {
      if (!isChecked) await checkMayWrite(context, client, source)
      isChecked = true
      if (firstLoss !== undefined) progress.note(`${source.nameOf(ordinal, item.record.key)} ${firstLoss}`)
      return importer.add(ordinal, item.record)
    }
    if (item.kind === 'expired') seen.skippedExpired++
    else if (item.kind === 'problem') {
      seen.invalid++
      showProblem(item.problem)
    } else if (item.kind === 'skipped') {
      const text = `skipped ${source.nameOf(ordinal, item.key)}: ${item.reason}`
      // One example is enough for a type, but the user may want to repair each of the other keys.
      if (losses.isFirst(item.reason)) progress.note(text)
      else if (!item.reason.startsWith('type ')) showProblem(text)
    }
    return importer.skip(ordinal)
  }
  const release = terminal.onSignal((signal) => {
    if (interruption.signal.aborted) terminal.exit(1)
    else progress.note(`${signal}: finishing active batches; repeat the signal to stop immediately`)
    interruption.abort()
  })

  let failure: unknown
  try {
    await source.read(take, interruption.signal)
    await importer.finish()
  } catch (error) {
    failure = error
    await importer.finish().catch((_: SunwiseError) => undefined)
  } finally {
    release()
    progress.stop()
  }

  const { stored, failed, unknown, bytes } = importer.counts
  const elapsedMs = performance.now() - started
  const { resumeAfter } = importer
  const isCutShort = failure !== undefined || interruption.signal.aborted
  const failures = failed + seen.invalid
  const { read, deleted } = seen
  const expired = seen.expired + seen.skippedExpired
  const summary = { read, stored, deleted, failed: failures, unknown, expired, ...losses.counts(), bytes, resumeAfter }
  const lost = losses.describe()
  await printSummary(context, summary, { skippedExpired: seen.skippedExpired, lost, elapsedMs, shown: dryRun?.shown })
  if (importer.isDegraded) note(terminal, degradedWarning('write'))
  for (const warning of [source.warnings?.() ?? [], dryRun?.warnings() ?? []].flat())
    note(terminal, `warning: ${warning}`)
  if (dryRun !== undefined) note(terminal, 'dry run: nothing was written')
  // An import that has written nothing can run again as it is.
  else if (bytes + unknown > 0 && (isCutShort || failures + unknown > 0))
    note(terminal, adviceAfter(failure, isCutShort, source.resumeAdvice(resumeAfter)))
  if (failure !== undefined) {
    reportFailure(terminal, failure, output)
    return exitCodeOf(failure)
  }
  const isLossRefused = lost.length > 0 && context.options.allowLoss !== true
  if (isLossRefused) note(terminal, `not an exact copy: ${lost.join(', ')}. To accept that, add --allow-loss`)
  if (unknown > 0) return exitCodes.unknownOutcome
  const isComplete = failures === 0 && !isCutShort && !isLossRefused
  return isComplete ? exitCodes.ok : exitCodes.failed
}
