/**
 * Manages the generations of a node's log: `log/<generation>/<shard>`. If the number of shards or
 * the segment size changes, the next start rewrites the log as a new generation before any worker
 * runs. The switch takes effect with one catalog commit.
 */

import { SunwiseError } from '../../base/errors.ts'
import { type Resharded, reshardLogs } from '../../engine/storage/log/log-resharder.ts'
import type { PartitionRange } from '../../engine/storage/tables/partition-range.ts'
import { reshardTables, tableFileName } from '../../engine/storage/tables/table-catalog.ts'
import type { Catalog, Disk, Logger } from '../../env.ts'
import { firstPartitionOfShard, partitionOfSlot, shardOfPartition } from '../../model/slots.ts'
import { nativeCrc32 } from '../../os/native-codecs.ts'
import { settled } from '../../os/settled.ts'
import { relistLogFiles } from './log-files.ts'
import type { LogRow, NodeRecord } from './node-record.ts'

/** Returns the directory of a shard's log, relative to the data directory. */
export function logDirectoryOf(generation: number, shard: number): string {
  return `log/${generation}/${shard}`
}

/** Returns where salvage moves a damaged generation, relative to the data directory. */
function quarantineOf(generation: number): string {
  return `quarantine-${generation}`
}

export const isQuarantine = (name: string): boolean => /^quarantine-\d+$/.test(name)

export type ReshardOptions = {
  readonly disk: Disk
  readonly catalog: Catalog
  readonly record: NodeRecord
  readonly present: LogRow
  readonly shards: number
  readonly segmentBytes: number
  /** Rewrites all readable records even if nothing else changes. The new generation has no damage. */
  readonly salvage: boolean
  readonly logger: Logger
}

/**
 * Converts the log to the wanted shards and segment size. Returns the resulting log row. If
 * interrupted at any point, the next start finishes the work.
 */
export async function reshard(options: ReshardOptions): Promise<LogRow> {
  const { disk, catalog, record, present, shards, segmentBytes, salvage, logger } = options
  let row = present
  if (present.shards !== shards || present.segmentBytes !== segmentBytes || salvage) {
    const generation = present.generation + 1
    // An interrupted attempt may have left an incomplete generation.
    await removeGeneration(disk, generation)
    const newDirectories = range(shards).map((shard) => logDirectoryOf(generation, shard))
    for (const directory of newDirectories) disk.makeDirectoryNow(directory)
    const { records, positionShift } = await settled<Resharded>((done) => {
      reshardLogs(
        {
          disk,
          seal: { crc32: nativeCrc32, ...present.secret },
          oldDirectories: range(present.shards).map((shard) => logDirectoryOf(present.generation, shard)),
          oldSegmentBytes: present.segmentBytes,
          oldEnds: record.syncedEnds(present.generation),
          newDirectories,
          newSegmentBytes: segmentBytes,
          salvage,
          actor: record.actor,
          skipped: ({ path, from, to }) => logger.emit('salvage.skipped', { path, lost: `bytes ${from} to ${to}` }),
          shardOfSlot: (slot) => shardOfPartition(partitionOfSlot(slot), shards),
          partitionOfSlot,
        },
        done,
      )
    }).catch(async (error: unknown) => {
      // The current generation is unchanged. On a full disk, the incomplete new one takes most of
      // the space.
      await removeGeneration(disk, generation).catch(() => {})
      throw withAdvice(error, present.shards)
    })
    logger.emit('storage.resharded', { records, before: present.shards, shards })
    const retired = salvage ? present.retired : [...present.retired, present.generation]
    const positionOffset = (present.positionOffset ?? 0) + positionShift
    row = { ...present, generation, shards, segmentBytes, retired, positionOffset }
    // The new logs number their segments from the start, so no flushed position is valid any more.
    const ranges = range(shards).map((shard) => partitionsOf(shard, shards))
    const tableEdits = reshardTables(catalog, present.shards, ranges)
    await record.putLog(row, [...tableEdits, ...relistLogFiles(catalog, disk, newDirectories)])
  }
  for (const generation of row.retired) await removeGeneration(disk, generation)
  // An interrupted attempt may have left a newer generation that was never committed.
  for (const name of disk.listNow('log')) if (Number(name) > row.generation) await removeGeneration(disk, Number(name))
  // Salvage keeps the damaged generation, if anything is left of it.
  for (const name of disk.listNow('log')) if (Number(name) < row.generation) await quarantine(disk, Number(name))
  row = { ...row, retired: [] }
  await record.putLog(row)
  return row
}

/** Adds advice to a disk-full error: the node may still start with its old number of shards. */
function withAdvice(error: unknown, shards: number): unknown {
  if (!(error instanceof SunwiseError) || error.code !== 'DISK_FULL') return error
  const message = `${error.message}. Cannot change the number of shards: free some space, or start with --shards ${shards}`
  return new SunwiseError('DISK_FULL', message, { outcome: 'none', cause: error })
}

/** Returns the partitions of one of `shards` shards. */
export function partitionsOf(shard: number, shards: number): PartitionRange {
  return {
    firstPartition: firstPartitionOfShard(shard, shards),
    endPartition: firstPartitionOfShard(shard + 1, shards),
  }
}

/** Directory of all shards' tables, relative to the data directory. */
export const tablesDirectory = 'tables'

export const tablePathOf = (tableId: string): string => `${tablesDirectory}/${tableFileName(tableId)}`

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

/** Moves a damaged generation away and keeps its files for inspection. */
async function quarantine(disk: Disk, generation: number): Promise<void> {
  await settled((done) => disk.rename(`log/${generation}`, quarantineOf(generation), done))
  await settled((done) => disk.syncDirectory('log', done))
}

async function removeGeneration(disk: Disk, generation: number): Promise<void> {
  for (const shard of disk.listNow(`log/${generation}`)) {
    for (const name of disk.listNow(`log/${generation}/${shard}`)) {
      await settled((done) => disk.remove(`log/${generation}/${shard}/${name}`, done))
    }
    await settled((done) => disk.remove(`log/${generation}/${shard}`, done))
  }
  await settled((done) => disk.remove(`log/${generation}`, done))
  try {
    await settled((done) => disk.syncDirectory('log', done))
  } catch (error) {
    if (!(error instanceof SunwiseError)) throw error
    if (disk.listNow('log').length > 0) throw error
  }
}
