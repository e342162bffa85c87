/** Writes the keys of a bucket as lines of NDJSON (import-record.ts), for exports and backups. */
import { open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Page, PageRequest } from '../../api/transport.ts'
import { Limits } from '../../config.ts'
import { exportLine } from './import-record.ts'

/** The output of an export. Either `complete` or `abandon` ends it. */
export type Sink = { write(bytes: Uint8Array): Promise<void>; complete(): Promise<void>; abandon(): Promise<void> }

/** What an export has written so far. */
export class ExportCounts {
  records = 0
  bytes = 0
  withSiblings = 0
  largestValueBytes = 0
  lastKey: Uint8Array | undefined
}

/** Writes to `FILE.part`, which becomes `FILE` when it is complete and on stable storage. */
export async function openFileSink(file: string): Promise<Sink> {
  const part = `${file}.part`
  // Only the owner may read the data. A file of an interrupted export would keep its mode.
  await rm(part, { force: true })
  const handle = await open(part, 'wx', 0o600)
  return {
    write: (bytes) => handle.writeFile(bytes),
    complete: async () => {
      await handle.sync()
      await handle.close()
      await rename(part, file)
      await syncDirectory(dirname(file))
    },
    abandon: async () => {
      await handle.close()
      await rm(part, { force: true })
    },
  }
}

export async function syncDirectory(path: string): Promise<void> {
  await using directory = await open(path)
  await directory.sync()
}

/** Writes all pages of a list, and ends the sink. The server limits the bytes of a page. */
export async function exportRecords(
  list: (request: PageRequest) => Promise<Page>,
  sink: Sink,
  counts: ExportCounts,
): Promise<void> {
  const pageAt = (cursor: Page['cursor']): Promise<Page> =>
    list({ cursor, values: true, limit: Limits.listLimitDefault })
  try {
    for (let page: Page | undefined = await pageAt(undefined); page !== undefined; ) {
      // The server builds the next page while this one is written.
      const next: Promise<Page> | undefined = page.cursor === undefined ? undefined : pageAt(page.cursor)
      ;[page] = await Promise.all([next, writePage(page, sink, counts)])
    }
    await sink.complete()
  } catch (error) {
    await sink.abandon().catch(() => undefined)
    throw error
  }
}

async function writePage({ keys }: Page, sink: Sink, counts: ExportCounts): Promise<void> {
  let lines = ''
  for (const { key, response } of keys) {
    const values = response?.values ?? []
    // The value has expired while the server built the page.
    if (values.length === 0) continue
    lines += exportLine(key, values)
    counts.records++
    counts.lastKey = key
    if (values.length > 1) counts.withSiblings++
    for (const { value } of values) counts.largestValueBytes = Math.max(counts.largestValueBytes, value.length)
  }
  if (lines === '') return
  const bytes = Buffer.from(lines)
  await sink.write(bytes)
  counts.bytes += bytes.length
}
