/**
 * `export FILE|-` writes every key of a bucket as a line of NDJSON, which `import` can read. The
 * output goes to `FILE.part`, which is renamed to `FILE` when it is complete and on stable storage.
 * The export is not a snapshot: each page is consistent, but concurrent writes may or may not be
 * included.
 */
import { open, rename, rm, unlink } from 'node:fs/promises'
import { dirname } from 'node:path'
import { type CommandContext, clientOf, textOption } from './command-context.ts'
import { exportLine } from './import-record.ts'
import { ProgressBar, type ProgressState } from './progress.ts'
import { formatBytes, formatCount, formatDuration } from './quantity.ts'
import { note, print } from './terminal.ts'

/** Size of the buffer for lines. */
const WRITE_BYTES = 256 * 1024

type Sink = { write(text: string): Promise<void>; complete(): Promise<void>; abandon(): Promise<void> }

async function openSink(context: CommandContext, file: string): Promise<Sink> {
  if (file === '-') {
    const nothing = async (): Promise<void> => {}
    return { write: (text) => print(context.terminal.stdout, text), complete: nothing, abandon: nothing }
  }
  const part = `${file}.part`
  // Only the owner may read the data. A file of an interrupted export would keep its mode.
  await rm(part, { force: true })
  const handle = await open(part, 'wx', 0o600)
  return {
    write: async (text) => {
      await handle.writeFile(text)
    },
    complete: async () => {
      await handle.sync()
      await handle.close()
      await rename(part, file)
      const directory = await open(dirname(file))
      await directory.sync().finally(() => directory.close())
    },
    abandon: async () => {
      await handle.close()
      await unlink(part)
    },
  }
}

/** Exports all keys, or those with the prefix, and prints a summary on stderr. */
export async function exportCommand(context: CommandContext, file: string): Promise<void> {
  const { terminal, output } = context
  const prefix = textOption(context, 'prefix')
  const started = performance.now()
  let records = 0
  let bytes = 0
  let withSiblings = 0
  await using client = clientOf(context)
  const sink = await openSink(context, file)
  const progress = new ProgressBar(
    terminal,
    (): ProgressState => ({
      label: 'export',
      count: records,
      unit: 'records',
      bytes,
      bytesTotal: undefined,
      failures: 0,
      elapsedMs: performance.now() - started,
    }),
  )
  try {
    let lines = ''
    for await (const { keyBytes, values } of client.bucket().list(prefix === undefined ? {} : { prefix })) {
      if (values.length > 1) withSiblings++
      lines += exportLine(keyBytes, values)
      records++
      if (lines.length < WRITE_BYTES) continue
      bytes += lines.length
      await sink.write(lines)
      lines = ''
    }
    bytes += lines.length
    if (lines !== '') await sink.write(lines)
    await sink.complete()
  } catch (error) {
    await sink.abandon().catch(() => undefined)
    throw error
  } finally {
    progress.stop()
  }
  const elapsedMs = performance.now() - started
  if (withSiblings > 0) {
    note(terminal, `${formatCount(withSiblings)} keys have siblings; an import restores only the first value of each`)
  }
  if (output === 'json') {
    const summary = JSON.stringify({ records, bytes, withSiblings, elapsedMs: Math.round(elapsedMs) })
    if (file === '-') note(terminal, summary)
    else await print(terminal.stdout, `${summary}\n`)
  } else {
    note(terminal, `${formatCount(records)} records exported; ${formatBytes(bytes)} in ${formatDuration(elapsedMs)}`)
  }
}
