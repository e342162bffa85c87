/** Writes the keys of a bucket as lines of NDJSON (import-record.ts), for exports and backups. */

import { open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Page, PageRequest } from '../../api/transport.ts'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { Limits } from '../../config.ts'
import { syncDirectory } from '../../os/make-directory.ts'
import type { CommandContext } from '../command-context.ts'
import { exportLine } from './import-record.ts'

/**
 * Maximum size of a partition that is buffered. A larger one is written while it is listed, so its
 * list cannot be restarted.
 */
const HELD_BYTES = 64 * 1024 * 1024
/** Approximate heap size of a listed key, without its bytes. */
const HELD_KEY_BYTES = 400
/** Maximum number of times that the list of one partition is restarted. */
const RESTARTS = 5

/** The output of an export. Either `complete` or `abandon` ends it. */
export type Sink = { write(bytes: Uint8Array): Promise<void>; complete(): Promise<void>; abandon(): Promise<void> }

/** What an export has written so far. */
export class ExportCounts {
  records = 0
  bytes = 0
  withSiblings = 0
  largestValueBytes = 0
  /** Whether keys of a strong bucket came from the copy in this site, because it had no majority. */
  isStale = false
  lastKey: Uint8Array | undefined
}

/** Whether the user accepts a majority of one site, instead of a majority in each. */
export const isOneSite = ({ options }: CommandContext): boolean => options['oneSite'] === true

/** Returns the warning for strong buckets that were read from the copy in one site. */
export const staleWarning = (buckets: readonly string[]): string =>
  'warning: strong buckets had no majority, so their copy in one site was read. ' +
  `It may be old, and may have parts of transactions: ${buckets.join(', ')}`

/** Throws the error of a list. If a site is missing, adds how to go on without it. */
export function withSiteAdvice(error: unknown): never {
  if (!(error instanceof SunwiseError) || error.extra?.['site'] === undefined) throw error
  const message = `${error.message}. Restore that site, or run the command in another one with --one-site`
  throw new SunwiseError(error.code, message, { outcome: error.outcome, extra: error.extra })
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

/**
 * Writes all pages of a list, and ends the sink. The server limits the bytes of a page. The keys of a
 * strong bucket show whole transactions only, unless `counts.isStale` is set.
 */
export async function exportRecords(
  list: (request: PageRequest) => Promise<Page>,
  sink: Sink,
  counts: ExportCounts,
): Promise<void> {
  const held = new HeldPartition()
  const pageAt = async (cursor: Page['cursor']): Promise<Page> => {
    try {
      const page = await list({ cursor, values: true, limit: Limits.listLimitDefault, wholeTransactions: true })
      counts.isStale ||= page.receipt?.degraded === true
      return { keys: held.exchange(page), cursor: page.cursor }
    } catch (error) {
      return { keys: [], cursor: held.restart(error) }
    }
  }
  try {
    for (let page: Page | undefined = await pageAt(undefined); page !== undefined; ) {
      // The server builds the next page while this one is written.
      const next: Promise<Page> | undefined = page.cursor === undefined ? undefined : pageAt(page.cursor)
      ;[page] = await Promise.all([next, writeKeys(page.keys, sink, counts)])
    }
    await sink.complete()
  } catch (error) {
    await sink.abandon().catch(() => undefined)
    throw error
  }
}

/** Holds back the keys of the partition that is being listed, because it may have to be listed again. */
class HeldPartition {
  #partition = -1
  /** The buffered keys. Undefined once the partition has exceeded the size limit. */
  #keys: Page['keys'][number][] | undefined = []
  #bytes = 0
  #restarted = { partition: -1, times: 0 }

  /** Takes the keys of a page, and returns those that may be written. */
  exchange({ keys, cursor }: Page): Page['keys'] {
    const released: Page['keys'][] = []
    // A bucket with contexts has no transactions, and needs no buffering.
    if (keys[0]?.response?.context !== undefined) return keys
    for (const listed of keys) {
      const partition = partitionOfKey(listed.key)
      if (partition !== this.#partition) {
        released.push(this.#keys ?? [])
        ;[this.#partition, this.#keys, this.#bytes] = [partition, [], 0]
      }
      if (this.#keys === undefined) released.push([listed])
      else this.#keys.push(listed)
      this.#bytes += HELD_KEY_BYTES + listed.key.length + (listed.response?.values[0]?.value.length ?? 0)
    }
    if (cursor === undefined || this.#bytes > HELD_BYTES) {
      released.push(this.#keys ?? [])
      this.#keys = undefined
    }
    return released.flat()
  }

  /**
   * Drops the keys of an interrupted partition, and returns the cursor at its start. Throws if the
   * list cannot be restarted.
   */
  restart(error: unknown): string {
    if (!(error instanceof SunwiseError) || error.code !== 'LIST_INTERRUPTED') throw error
    const { partition, cursor } = error.extra as { readonly partition: number; readonly cursor: string }
    const times = this.#restarted.partition === partition ? this.#restarted.times + 1 : 1
    this.#restarted = { partition, times }
    const isHeld = partition === this.#partition
    if (times > RESTARTS || (isHeld && this.#keys === undefined)) {
      const message = `${error.message.replace(/\. List the partition again$/, '')}. Run the command again`
      throw new SunwiseError(error.code, message, { cause: error })
    }
    if (isHeld) [this.#keys, this.#bytes] = [[], 0]
    return cursor
  }
}

async function writeKeys(keys: Page['keys'], sink: Sink, counts: ExportCounts): Promise<void> {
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
