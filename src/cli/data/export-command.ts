/**
 * `export FILE|-` writes every key of a bucket as a line of NDJSON, which `import` can read. The
 * output goes to `FILE.part`, which is renamed to `FILE` when it is complete and on stable storage.
 * The export is not a snapshot: concurrent writes may or may not be included. A transaction is
 * included with all its keys or with none. It never degrades: it reads a majority in each site, or fails.
 */
import { ownBytesOfKey } from '../../base/to-bytes.ts'
import { type CommandContext, clientOf, textOption } from '../command-context.ts'
import { ProgressBar } from '../progress.ts'
import { formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { note, print } from '../terminal.ts'
import { ExportCounts, exportRecords, isOneSite, openFileSink, type Sink, withSiteAdvice } from './exporter.ts'

async function openSink(context: CommandContext, file: string): Promise<Sink> {
  if (file !== '-') return await openFileSink(file)
  const nothing = async (): Promise<void> => {}
  return { write: (bytes) => print(context.terminal.stdout, bytes), complete: nothing, abandon: nothing }
}

/** Exports all keys, or those with the prefix, and prints a summary on stderr. */
export async function exportCommand(context: CommandContext, file: string): Promise<void> {
  const { terminal, output } = context
  const text = textOption(context, 'prefix')
  const prefix = text === undefined ? undefined : ownBytesOfKey(text)
  const started = performance.now()
  const counts = new ExportCounts()
  await using client = clientOf(context)
  const sink = await openSink(context, file)
  const progress = new ProgressBar(terminal, () => ({
    label: 'export',
    count: counts.records,
    unit: 'records',
    bytes: counts.bytes,
  }))
  try {
    const transport = client.transport()
    const r = isOneSite(context) ? 'quorum' : 'each'
    await exportRecords((request) => transport.list({ ...request, prefix, r }).catch(withSiteAdvice), sink, counts)
  } finally {
    progress.stop()
  }
  const elapsedMs = performance.now() - started
  const { records, bytes, withSiblings } = counts
  if (output === 'json') {
    const summary = JSON.stringify({ records, bytes, withSiblings, elapsedMs: Math.round(elapsedMs) })
    if (file === '-') note(terminal, summary)
    else await print(terminal.stdout, `${summary}\n`)
  } else {
    note(terminal, `${formatCount(records)} records exported; ${formatBytes(bytes)} in ${formatDuration(elapsedMs)}`)
  }
}
