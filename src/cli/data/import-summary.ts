/** Prints the result of an import: on stderr as text, or on stdout as JSON. */
import type { CommandContext } from '../command-context.ts'
import { counted, formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { note, print } from '../terminal.ts'
import type { ImportCounts } from './importer.ts'

/** All of its fields go into the JSON, also further ones. */
type Summary = Readonly<ImportCounts> & { readonly deleted: number; readonly expired: number }

type Details = {
  /** The expired records that deleted no key. */
  readonly skippedExpired: number
  /** Describes each kind of loss. */
  readonly lost: readonly string[]
  readonly elapsedMs: number
  /** The first records of a dry run. */
  readonly shown: readonly string[] | undefined
}

export async function printSummary(
  { terminal, output }: CommandContext,
  summary: Summary,
  { skippedExpired, lost, elapsedMs, shown }: Details,
): Promise<void> {
  if (output === 'json') {
    await print(terminal.stdout, `${JSON.stringify({ ...summary, elapsedMs: Math.round(elapsedMs), dryRun: shown })}\n`)
    return
  }
  for (const line of shown ?? []) await print(terminal.stdout, `${line}\n`)
  const { stored, deleted, failed, unknown, expired, bytes } = summary
  const others = {
    deleted,
    failed,
    'with unknown outcome': unknown,
    'already expired': skippedExpired,
    'expired and deleted': expired - skippedExpired,
  }
  const parts = [
    `${counted(stored, 'record')} ${shown === undefined ? 'stored' : 'would be stored'}`,
    ...Object.entries(others).flatMap(([what, count]) => (count > 0 ? `${formatCount(count)} ${what}` : [])),
    ...lost,
  ]
  const speed = `${formatCount(stored / (elapsedMs / 1000))}/s`
  note(terminal, `${parts.join(', ')}; ${formatBytes(bytes)} in ${formatDuration(elapsedMs)} (${speed})`)
}
