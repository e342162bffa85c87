/**
 * `import SOURCE` reads a file or a Redis server, and writes the records in batches. Invalid or
 * refused records are counted, the first few are shown, and the exit code is not 0. Keys of Redis
 * that Sunwise cannot hold are counted by reason, and are not a failure. If the server fails, the
 * import ends and says how to resume it.
 */

import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { type CommandContext, clientOf, parsedOption } from '../command-context.ts'
import { type ExitCode, exitCodeOf, exitCodes, reportFailure } from '../failure.ts'
import { ProgressBar } from '../progress.ts'
import { formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { integerFrom } from '../settings.ts'
import { note, print } from '../terminal.ts'
import { degradedWarning } from './degraded-warning.ts'
import { openFileSource } from './file-source.ts'
import type { ImportSource, SkipReason, SourceItem } from './import-source.ts'
import { Importer } from './importer.ts'

/** Number of problems that are printed. Further ones are only counted. */
const problemsShown = 10
/** How long temporarily refused records are retried. */
const retryMs = 60_000

async function openSource(context: CommandContext, name: string, client: HttpClient): Promise<ImportSource> {
  // Treat any URL as a Redis server. The error for a missing file would show the URL's password.
  if (!name.includes('://')) return openFileSource(context, name)
  const { openRedisSource } = await import('./redis-source.ts')
  return openRedisSource(context, name, client)
}

/**
 * Returns whether a skipped key makes the import fail. Users expect that unsupported types are not
 * copied, but a script must notice if a key is missing for another reason.
 */
const isUnexpected = (reason: string): boolean => !reason.startsWith('type ')

/** Runs an import. Prints the summary on stderr as text, or on stdout as JSON. */
export async function importCommand(context: CommandContext, sourceName: string): Promise<ExitCode> {
  const { terminal, output } = context
  const concurrency = parsedOption(context, 'concurrency', integerFrom(1, 64), 'a number from 1 to 64') ?? 8

  const started = performance.now()
  const seen = { read: 0, invalid: 0, expired: 0 }
  const skipped: Partial<Record<SkipReason, number>> = {}
  let shown = 0
  const interruption = new AbortController()
  const client = clientOf(context, concurrency)
  await using source = await openSource(context, sourceName, client)
  const importer = new Importer(client, {
    ...source.importerOptions,
    concurrency,
    retryMs,
    onResult: (ordinal, { key }, error) => {
      if (error !== undefined) showProblem(`${source.nameOf(ordinal, key)}: ${error.message} (${error.code})`)
    },
  })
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
    if (item.kind === 'record') return importer.add(ordinal, item.record)
    if (item.kind === 'expired') seen.expired++
    else if (item.kind === 'problem') {
      seen.invalid++
      showProblem(item.problem)
    } else if (item.kind === 'skipped') {
      const text = `skipped ${source.nameOf(ordinal, item.key)}: ${item.reason}`
      if (isUnexpected(item.reason)) showProblem(text)
      // Print the first skipped key of each type as an example.
      else if (skipped[item.reason] === undefined) progress.note(text)
      skipped[item.reason] = (skipped[item.reason] ?? 0) + 1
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
  const { read, expired } = seen
  const summary = { read, stored, failed: failures, unknown, expired, skipped, bytes, resumeAfter }
  if (output === 'json') {
    await print(terminal.stdout, `${JSON.stringify({ ...summary, elapsedMs: Math.round(elapsedMs) })}\n`)
  } else {
    const parts = [`${formatCount(stored)} records stored`]
    if (failures > 0) parts.push(`${formatCount(failures)} failed`)
    if (unknown > 0) parts.push(`${formatCount(unknown)} with unknown outcome`)
    if (seen.expired > 0) parts.push(`${formatCount(seen.expired)} already expired`)
    const reasons = Object.entries(skipped).sort()
    for (const [reason, count] of reasons) parts.push(`${formatCount(count!)} skipped (${reason})`)
    const speed = `${formatCount(stored / (elapsedMs / 1000))}/s`
    note(terminal, `${parts.join(', ')}; ${formatBytes(bytes)} in ${formatDuration(elapsedMs)} (${speed})`)
  }
  if (importer.isDegraded) note(terminal, degradedWarning('write'))
  for (const warning of source.warnings?.() ?? []) note(terminal, `warning: ${warning}`)
  // The same input would fail again, and its error says what to do instead.
  const isBadInput = failure instanceof SunwiseError && failure.code === 'BAD_REQUEST'
  if (isCutShort && !isBadInput) note(terminal, `incomplete; ${source.resumeAdvice(resumeAfter)}`)
  if (failure !== undefined) {
    reportFailure(terminal, failure, output)
    return exitCodeOf(failure)
  }
  if (unknown > 0) return exitCodes.unknownOutcome
  const isComplete = failures === 0 && !isCutShort && !Object.keys(skipped).some(isUnexpected)
  return isComplete ? exitCodes.ok : exitCodes.failed
}
