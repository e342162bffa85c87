/**
 * Makes a growing table (growing-tables.ts) an ordinary one, as a job on a thread of the pool.
 * Reads its blocks, and writes the leaf index, the meta and the foot behind them. The blocks and
 * the journal do not change, so the table stays readable meanwhile, and after a failure.
 */
import { SunwiseError } from '../../../base/errors.ts'
import type { JobWorld } from '../../../env.ts'
import { withFile } from '../files.ts'
import type { StorageTools } from './flush.ts'
import { formatOfMeta, MetaWord } from './format/sstable.ts'
import { TableIterator } from './format/sstable-iterator.ts'
import { blockOffset, metaActors } from './format/sstable-meta.ts'
import { TableWriter, type WrittenTable } from './format/sstable-writer.ts'
import { type JournaledTable, readJoinedMeta } from './format/table-journal.ts'

export type SealInput = JournaledTable & { readonly bitsPerKey: number; readonly hasLeafIndex: boolean }

const portionBytes = 256 * 1024

/** Runs the job. @throws DISK_FULL, DISK_FAILED, TABLE_CORRUPT, CLOSED */
export function sealTable(input: SealInput, world: JobWorld, { crc32, codec }: StorageTools): WrittenTable {
  const { path, tableId, bitsPerKey } = input
  const { disk, memory } = world
  const throttle = (bytes: number): void => {
    world.throttle(bytes)
    if (world.isCancelled) throw new SunwiseError('CLOSED', `Sealing "${path}" was cancelled`)
  }
  const meta = readJoinedMeta(disk, input, crc32, memory)
  const partition = meta[MetaWord.firstPartition]!
  return withFile(disk, path, (file) => {
    const common = { file, crc32, throttle, memory }
    const range = { firstPartition: partition, endPartition: partition + 1 }
    const records = new TableIterator({ ...common, ...range, meta, codec, portionBytes })
    const writer = new TableWriter({
      ...common,
      tableId,
      format: formatOfMeta(meta),
      bitsPerKey,
      actors: metaActors(meta, 0),
      leafIndex: input.hasLeafIndex ? { disk } : undefined,
      storedBytesOf: (block) => blockOffset(meta, 0, block + 1) - blockOffset(meta, 0, block),
    })
    try {
      while (records.next()) {
        writer.add(partition, records.u8, records.i32, records.at)
        if (records.isLastOfBlock) writer.closeBlock()
      }
      return writer.finish()
    } catch (error) {
      writer.abandon()
      throw error
    }
  })
}
