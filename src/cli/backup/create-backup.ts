/** Writes a backup of a running store: an export of each bucket, and a manifest with all else. */
import { createHash } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { Limits } from '../../config.ts'
import type { CommandContext } from '../command-context.ts'
import { ExportCounts, exportRecords, openFileSink, type Sink } from '../data/exporter.ts'
import { rowsOf } from '../document.ts'
import { ProgressBar, type ProgressState } from '../progress.ts'
import {
  type BackedUpBucket,
  type BucketSettings,
  beginBackup,
  bucketFileName,
  completeBackup,
  type Manifest,
  pruneBackups,
  readBackups,
} from './backup-directory.ts'
import { StoreReader } from './store-reader.ts'

/** Adds a backup to `directory`, and keeps the latest `keep`. After a failure, nothing has changed. */
export async function createBackup(
  context: CommandContext,
  directory: string,
  keep: number,
  signal: AbortSignal,
): Promise<{ readonly number: number; readonly manifest: Manifest }> {
  const createdMs = Date.now()
  let current = { label: 'backup', counts: new ExportCounts(), startedMs: performance.now() }
  using progress = new ProgressBar(context.terminal, () => progressOf(current))
  const reader = new StoreReader(context, signal, (line) => progress.note(line))
  const store = await reader.open()
  const readUsers = async () =>
    (await reader.read((client) => client.admin('GET', 'backup/users'))).document as Pick<Manifest, 'users' | 'tokens'>
  // Refuses a caller who is no admin before the long part begins.
  await readUsers()
  for (const earlier of readBackups(directory)) {
    if ('error' in earlier) progress.note(`warning: ${earlier.error.message}`)
    else if (earlier.manifest.storeId !== store.id) throw ofAnotherStore(directory)
  }

  const part = await beginBackup(directory)
  try {
    const buckets: BackedUpBucket[] = []
    // List the buckets twice, because a node that has just restarted may not know all of them at
    // first.
    for (let pass = 0; pass < 2; pass++) {
      const all = rowsOf(await reader.read((client) => client.buckets()), 'buckets') as readonly BucketSettings[]
      for (const settings of all) {
        const { name } = settings
        if (buckets.some((bucket) => bucket.settings.name === name)) continue
        const label = `backup ${name} (${buckets.length + 1}/${all.length})`
        current = { label, counts: new ExportCounts(), startedMs: performance.now() }
        try {
          const file = join(part, bucketFileName(buckets.length, name))
          const sha256 = await writeBucket(reader, name, file, current.counts)
          const { isStale, records, largestValueBytes, bytes } = current.counts
          // With at most two replicas, a majority is all of them.
          const isAll = reader.level === 'each' && Math.min(store.replicationFactor, store.nodes) <= 2
          const read = isAll ? 'all' : reader.level
          buckets.push({ settings, read, isStale, records, largestValueBytes, bytes, sha256 })
        } catch (error) {
          if (!(error instanceof SunwiseError) || error.code !== 'BUCKET_NOT_FOUND') throw error
          progress.note(`bucket ${name} was deleted meanwhile, and is not in the backup`)
        }
      }
    }
    const { users, tokens } = await readUsers()
    const manifest = {
      createdMs,
      storeId: store.id,
      replicationFactor: store.replicationFactor,
      buckets,
      users,
      tokens,
    }
    const number = await completeBackup(part, manifest)
    await pruneBackups(directory, keep)
    return { number, manifest }
  } catch (error) {
    await rm(part, { recursive: true, force: true })
    throw signal.aborted ? signal.reason : error
  }
}

/** Returns the checksum of the file. */
async function writeBucket(reader: StoreReader, name: string, file: string, counts: ExportCounts): Promise<string> {
  const sink = await openFileSink(file)
  let checksum = createHash('sha256')
  let marked = checksum.copy()
  const summing: Sink = {
    ...sink,
    write: (bytes) => {
      checksum.update(bytes)
      return sink.write(bytes)
    },
    mark: () => {
      marked = checksum.copy()
      return sink.mark()
    },
    rewind: () => {
      checksum = marked.copy()
      return sink.rewind()
    },
  }
  await exportRecords((request) => reader.list(name, request), summing, counts)
  return checksum.digest('hex')
}

function progressOf(bucket: { label: string; counts: ExportCounts; startedMs: number }): ProgressState {
  const { records, bytes, lastKey } = bucket.counts
  // A list goes through the partitions in order, and they have about the same size.
  const bytesTotal = lastKey && (bytes * Limits.partitions) / (partitionOfKey(lastKey) + 1)
  const elapsedMs = performance.now() - bucket.startedMs
  return { label: bucket.label, count: records, unit: 'keys', bytes, bytesTotal, elapsedMs }
}

/**
 * Returns the error for a directory with backups of another store. After a data loss, backups of
 * the new, empty cluster would otherwise displace the backups that have the data.
 */
function ofAnotherStore(directory: string): SunwiseError {
  const message = `Cannot back up to "${directory}": it has the backups of another cluster or server. Use a new directory`
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}
