/**
 * Demo with real data, a real process and a real crash. It imports a data set over HTTP and reads
 * every record back. Then it kills the server during a second import, and restarts it on the same
 * directory. Every acknowledged write must be there, and nothing else may have changed. The demo
 * prints "every record verified: N", or exits with code 1.
 *
 *     node test/demo/demo.ts [--records N]
 */
import { parseArgs } from 'node:util'
import type { Page } from '../../src/api/transport.ts'
import { Importer } from '../../src/cli/data/importer.ts'
import { ProgressBar } from '../../src/cli/progress.ts'
import { formatCount, formatDuration } from '../../src/cli/quantity.ts'
import type { Terminal } from '../../src/cli/terminal.ts'
import { HttpClient } from '../../src/client/http-client.ts'
import { ServerProcess } from '../process/server-process.ts'
import { forEachConcurrently, range } from '../support/concurrency.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { loadRows, type Row } from './cities.ts'

const READ_BATCH = 250
const CONCURRENCY = 8
/** Share of the second import that is acknowledged when the server is killed. */
const KILL_AT = 0.5

type DemoOptions = {
  readonly records: number
  readonly log: (line: string) => void
  readonly terminal?: Terminal
  /**
   * Breaks the check on purpose, to show that it can fail: this many acknowledged writes are
   * reported as wrong.
   */
  readonly sabotage?: number
}

const secondValue = ({ value }: Row): Buffer => Buffer.from(`second ${value.toString()}`)

/** Returns the value at a share of the sorted list, in milliseconds with two digits. */
function percentile(sorted: readonly number[], share: number): string {
  return (sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0).toFixed(2)
}

function speedLine(what: string, records: number, elapsedMs: number, requestMs: number[]): string {
  const sorted = requestMs.sort((a, b) => a - b)
  const [p50, p99, max] = [percentile(sorted, 0.5), percentile(sorted, 0.99), percentile(sorted, 1)]
  const speed = formatCount((records / elapsedMs) * 1000)
  return `${what}: ${formatCount(records)} records in ${formatDuration(elapsedMs)}, ${speed}/s; batch ms p50 ${p50} p99 ${p99} max ${max}`
}

/** Runs `work` over `items` in batches, several at a time. */
async function eachBatch<Item>(items: readonly Item[], work: (batch: readonly Item[]) => Promise<void>): Promise<void> {
  await forEachConcurrently(range(items.length, READ_BATCH), CONCURRENCY, (at) =>
    work(items.slice(at, at + READ_BATCH)),
  )
}

/** Reads all rows and checks each with `isRight`. Returns the wrong keys and the request times. */
async function verify(
  http: string,
  rows: readonly Row[],
  isRight: (row: Row, value: Uint8Array | undefined, siblings: number) => boolean,
): Promise<{ wrong: string[]; requestMs: number[] }> {
  const wrong: string[] = []
  const requestMs: number[] = []
  await using client = new HttpClient({ endpoint: http, timeoutMs: 30_000, connectionsMax: CONCURRENCY })
  await eachBatch(rows, async (batch) => {
    const started = performance.now()
    const results = await client.bucket().batch(batch.map(({ key }) => ({ op: 'get', key })))
    requestMs.push(performance.now() - started)
    batch.forEach((row, index) => {
      const { entry, error } = results[index]!
      if (error !== undefined || !isRight(row, entry?.values[0]?.value, entry?.values.length ?? 0))
        wrong.push(row.key.toString())
    })
  })
  return { wrong, requestMs }
}

/** Returns the keys that are missing from a listing. Small pages test many page borders. */
async function keysNotListed(http: string, rows: readonly Row[]): Promise<string[]> {
  await using client = new HttpClient({ endpoint: http, timeoutMs: 30_000 })
  const missing = new Set(rows.map(({ key }) => key.toString()))
  let page: Page | undefined
  do {
    page = await client.transport().list({ limit: 100, values: false, cursor: page?.cursor })
    for (const { key } of page.keys) missing.delete(Buffer.from(key).toString())
  } while (page.cursor !== undefined)
  return [...missing]
}

/**
 * Writes all rows. Calls `onAcknowledged` for each acknowledged row. Rejects if the server fails.
 */
async function importRows(
  http: string,
  rows: readonly Row[],
  contentOf: (row: Row) => Buffer,
  options: { terminal?: Terminal | undefined; onAcknowledged?: (index: number) => void; requestMs: number[] },
): Promise<void> {
  await using client = new HttpClient({
    endpoint: http,
    timeoutMs: 30_000,
    connectionsMax: CONCURRENCY,
    attemptsMax: 1,
  })
  const started = performance.now()
  const importer = new Importer(client, {
    concurrency: CONCURRENCY,
    // Small batches, so that the kill finds some in flight and some not yet sent.
    batchRecords: Math.max(1, Math.min(250, Math.floor(rows.length / 50))),
    retryMs: 30_000,
    onResult: (ordinal, _, error) => {
      if (error === undefined) options.onAcknowledged?.(ordinal - 1)
    },
    onRequest: (_, elapsedMs) => options.requestMs.push(elapsedMs),
  })
  const progress =
    options.terminal === undefined
      ? undefined
      : new ProgressBar(options.terminal, () => ({
          label: 'import',
          count: importer.counts.stored,
          unit: 'records',
          bytes: importer.counts.stored,
          bytesTotal: rows.length,
          failures: importer.counts.failed,
          elapsedMs: performance.now() - started,
        }))
  try {
    for (const [index, row] of rows.entries()) {
      const record = { key: row.key, value: contentOf(row), contentType: 'application/json', ttlMs: undefined }
      await importer.add(index + 1, record)
    }
    await importer.finish()
  } finally {
    await importer.finish().catch(() => undefined)
    progress?.stop()
  }
}

/** Runs the demo and returns the number of verified records. Throws at the first error. */
export async function runDemo(options: DemoOptions): Promise<number> {
  const { log, terminal } = options
  const rows = loadRows(options.records)
  const directory = temporaryDirectory()
  const flags = ['--memory', '1gb', '--shards', '2']
  const check = (wrong: readonly string[], what: string): void => {
    if (wrong.length > 0)
      throw new Error(`${formatCount(wrong.length)} records ${what}, such as ${wrong.slice(0, 3).join(', ')}`)
  }
  let server = await ServerProcess.start(directory, { flags })
  try {
    log(`server ${server.ready.pid} on ${server.ready.http}, ${server.ready.shards} shards, data in ${directory}`)

    let requestMs: number[] = []
    let started = performance.now()
    await importRows(server.ready.http, rows, ({ value }) => value, { terminal, requestMs })
    log(speedLine('import', rows.length, performance.now() - started, requestMs))

    started = performance.now()
    const read = await verify(
      server.ready.http,
      rows,
      ({ value }, stored) => stored !== undefined && value.equals(stored),
    )
    log(speedLine('read back', rows.length, performance.now() - started, read.requestMs))
    check(read.wrong, 'did not come back as they were written')

    check(await keysNotListed(server.ready.http, rows), 'are not listed')

    // The second import: new values, and a hard kill when half of them are acknowledged.
    const acknowledged = new Set<number>()
    const killAt = Math.floor(rows.length * KILL_AT)
    let killed: Promise<unknown> | undefined
    requestMs = []
    await importRows(server.ready.http, rows, secondValue, {
      terminal,
      requestMs,
      onAcknowledged: (index) => {
        acknowledged.add(index)
        if (acknowledged.size >= killAt) killed ??= server.kill()
      },
    }).then(
      () => undefined,
      () => undefined,
    )
    if (killed === undefined) throw new Error('The second import failed before the server was killed')
    await killed
    const isInside = acknowledged.size < rows.length
    if (!isInside) throw new Error('The kill came too late to interrupt anything')
    log(`killed with SIGKILL after ${formatCount(acknowledged.size)} acknowledged writes of the second import`)

    const restartedAt = performance.now()
    server = await ServerProcess.start(directory, { flags })
    log(
      `ready again after ${formatDuration(performance.now() - restartedAt)}, ${formatCount(server.ready.recoveredRecords)} log records recovered`,
    )

    const indexOf = new Map(rows.map((row, index) => [row, index]))
    let sabotage = options.sabotage ?? 0
    let unacknowledgedNew = 0
    const after = await verify(server.ready.http, rows, (row, stored, siblings) => {
      if (stored === undefined || siblings !== 1) return false
      const isNew = secondValue(row).equals(stored)
      if (acknowledged.has(indexOf.get(row)!)) return sabotage > 0 ? sabotage-- < 0 : isNew
      if (isNew) unacknowledgedNew++
      return isNew || row.value.equals(stored)
    })
    check(after.wrong, 'are wrong after the crash')
    log(
      `nothing acknowledged is lost; ${formatCount(unacknowledgedNew)} writes were stored although their response was cut off`,
    )

    const { code, signal } = await server.stop()
    if (code !== 0) throw new Error(`The server did not stop cleanly: ${signal ?? `exit code ${code}`}`)
    return rows.length
  } finally {
    await server.kill()
  }
}

if (import.meta.main) {
  const { values } = parseArgs({ options: { records: { type: 'string' } } })
  const records = values.records === undefined ? Number.MAX_SAFE_INTEGER : Number(values.records)
  if (!Number.isInteger(records) || records < 100) {
    process.stderr.write('--records must be a number of at least 100\n')
    process.exit(2)
  }
  const terminal: Terminal = {
    environment: process.env,
    stdin: process.stdin,
    stdout: process.stdout,
    stderr: process.stderr,
    onSignal: () => () => {},
    serveOthers: () => {},
    exit: (code) => process.exit(code),
  }
  try {
    const verified = await runDemo({ records, log: (line) => process.stdout.write(`${line}\n`), terminal })
    process.stdout.write(`every record verified: ${verified}\n`)
  } catch (error) {
    process.stdout.write(`FAILED: ${error instanceof Error ? error.message : String(error)}\n`)
    process.exitCode = 1
  }
}
