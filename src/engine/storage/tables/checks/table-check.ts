/**
 * Reads a whole SSTable and reports what is wrong with it. Checks the checksum of each block, the
 * order of keys, the filter, the leaf index, and the record counts of the meta. It blocks on the
 * disk, so use it only on threads that may wait.
 */

import { compareBytes, copyBytes } from '../../../../base/bytes.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { KeyHash } from '../../../../base/hashing/key-hash.ts'
import type { BufferAllocator } from '../../../../base/memory/buffer-allocator.ts'
import { addTo, type SharedCounter } from '../../../../base/memory/shared-counter.ts'
import { StorageLimits } from '../../../../config.ts'
import type { DiskFile, JobWorld } from '../../../../env.ts'
import { withFile } from '../../files.ts'
import { bucketIdAt, flagsAt, keyBytesAt, keyStartAt, RecordFlag } from '../../record.ts'
import type { StorageTools } from '../flush.ts'
import { filterSeed } from '../format/bloom-filter.ts'
import { hasLeafIndex } from '../format/leaf-index.ts'
import { MetaWord, type TableId, tableFootBytes, tableHeadBytes } from '../format/sstable.ts'
import { TableIterator } from '../format/sstable-iterator.ts'
import { metaMayContain, readTableMeta } from '../format/sstable-meta.ts'
import { readJoinedMeta } from '../format/table-journal.ts'
import { clip, type PartitionRange } from '../partition-range.ts'
import { LeafIndexCheck } from './leaf-index-check.ts'

export type TableCheckOptions = StorageTools & {
  readonly file: DiskFile
  /** The id that the table must have. Undefined: accept any id. */
  readonly tableId: TableId | undefined
  /** Reads the meta of a growing table. Default: the file has the meta. */
  readonly readMeta?: (() => Int32Array) | undefined
  /** Called with the number of bytes read. It may wait, to slow the check down, or throw, to end it. */
  readonly throttle: (bytes: number) => void
  /** Where buffers come from. Default: new memory. */
  readonly memory?: BufferAllocator
}

export type TableCheck = {
  /** Number of records in readable blocks. */
  readonly records: number
  /** Each problem, and the partitions whose data is unreliable because of it. */
  readonly findings: readonly (PartitionRange & { readonly detail: string })[]
}

/** Drops findings outside the given ranges. No shard reads those parts of the table any more. */
export function checkWithin(check: TableCheck, ranges: readonly PartitionRange[]): TableCheck {
  return { ...check, findings: check.findings.filter((finding) => clip(ranges, finding).length > 0) }
}

const portionBytes = 256 * 1024
/** The check stops at this number of findings, because the table is lost anyway. */
const findingsMax = 100

export type TableCheckInput = {
  readonly path: string
  readonly tableId: TableId
  /** Committed length of the journal, if the table is growing (table-journal.ts). */
  readonly journalBytes?: number
  /** Increased while the job runs. */
  readonly bytesRead?: SharedCounter
}

/** Runs the check as a job. The result lists the damage. @throws DISK_FAILED, or CLOSED if cancelled */
export function checkTableFile(input: TableCheckInput, world: JobWorld, tools: StorageTools): TableCheck {
  const { path, tableId, bytesRead, journalBytes = 0 } = input
  const { disk, memory } = world
  const throttle = (bytes: number): void => {
    addTo(bytesRead, bytes)
    world.throttle(bytes)
    if (world.isCancelled) throw new SunwiseError('CLOSED', `The check of "${path}" was cancelled`)
  }
  const readMeta =
    journalBytes > 0 ? () => readJoinedMeta(disk, { path, tableId, journalBytes }, tools.crc32, memory) : undefined
  return withFile(disk, path, (file) => checkTable({ file, tableId, readMeta, ...tools, throttle, memory }))
}

/** Checks a table. The result lists the damage. @throws DISK_FAILED, and the errors of `throttle` */
export function checkTable({ file, tableId, readMeta, crc32, codec, throttle, memory }: TableCheckOptions): TableCheck {
  const findings: { detail: string; firstPartition: number; endPartition: number }[] = []
  let meta: Int32Array
  try {
    meta = readMeta?.() ?? readTableMeta(file, tableId, crc32, memory)
  } catch (error) {
    const whole = { firstPartition: 0, endPartition: Number.POSITIVE_INFINITY }
    return { records: 0, findings: [{ detail: corruptionOf(error), ...whole }] }
  }
  throttle(tableHeadBytes + meta[MetaWord.bytes]! + tableFootBytes)
  const hash = new KeyHash(filterSeed)
  const firstPartition = meta[MetaWord.firstPartition]!
  const endPartition = firstPartition + meta[MetaWord.partitions]!
  const leafIndex = hasLeafIndex(meta) ? new LeafIndexCheck(file, meta, crc32) : undefined
  let records = 0
  let tombstones = 0
  let lastPartition = -1
  let lastBucket = -1
  const lastKey = new Uint8Array(StorageLimits.storedKeyBytesMax)
  let lastKeyBytes = 0
  let from = firstPartition
  /** Reports damage in a partition. The check continues with the next one. */
  const recordProblem = (detail: string, partition: number): void => {
    findings.push({ detail, firstPartition: partition, endPartition: partition + 1 })
    from = partition + 1
  }
  while (from < endPartition && findings.length < findingsMax) {
    const range = { firstPartition: from, endPartition }
    const iterator = new TableIterator({ file, meta, crc32, codec, ...range, portionBytes, throttle, memory })
    try {
      from = endPartition
      while (iterator.next()) {
        const { u8, i32, at, partition } = iterator
        const bucketId = bucketIdAt(i32, at)
        const start = keyStartAt(at)
        const end = start + keyBytesAt(u8, at)
        const order =
          partition - lastPartition || bucketId - lastBucket || compareBytes(u8, start, end, lastKey, 0, lastKeyBytes)
        if (order <= 0) {
          recordProblem(`keys of partition ${partition} are out of order`, partition)
          break
        }
        hash.update(bucketId, u8, start, end)
        if (!metaMayContain(meta, 0, hash.low, hash.high)) {
          recordProblem(`the filter is missing a key of partition ${partition}`, partition)
          break
        }
        lastPartition = partition
        lastBucket = bucketId
        lastKeyBytes = end - start
        copyBytes(u8, start, lastKey, 0, lastKeyBytes)
        leafIndex?.addRecord(partition, u8, i32, at)
        records++
        if (flagsAt(u8, at) & RecordFlag.tombstone) tombstones++
      }
    } catch (error) {
      recordProblem(corruptionOf(error), iterator.nextPartition)
    } finally {
      iterator.close()
    }
  }
  const damaged = new Set(findings.map((finding) => finding.firstPartition))
  for (let partition = firstPartition; partition < from; partition++) {
    const detail = damaged.has(partition) ? undefined : leafIndex?.problemOf(partition, throttle)
    if (detail === undefined) continue
    findings.push({ detail, firstPartition: partition, endPartition: partition + 1 })
    if (findings.length >= findingsMax) from = partition + 1
  }
  // The rest of a damaged partition was skipped. A read error there would stop every salvage.
  if (findings.length > 0) readThrough(file, throttle)
  // The check stopped early, so the rest of the table counts as damaged.
  if (from < endPartition)
    findings.push({ detail: 'the check stopped early because of too much damage', firstPartition: from, endPartition })
  if (findings.length === 0) {
    const wrong = [
      ['records', records, meta[MetaWord.records]! >>> 0],
      ['tombstones', tombstones, meta[MetaWord.tombstones]! >>> 0],
    ] as const
    for (const [what, found, said] of wrong) {
      if (found === said) continue
      findings.push({ detail: `it has ${found} ${what}, and its index says ${said}`, firstPartition, endPartition })
    }
  }
  return { records, findings }
}

/** Reads every byte of a file. @throws DISK_FAILED, and the errors of `throttle` */
function readThrough(file: DiskFile, throttle: (bytes: number) => void): void {
  const portion = new Uint8Array(portionBytes)
  const size = file.sizeNow()
  for (let at = 0; at < size; at += portionBytes) throttle(file.readNow(portion, 0, portionBytes, at))
}

/** Returns the damage that an error describes. @throws all errors but TABLE_CORRUPT */
function corruptionOf(error: unknown): string {
  if (error instanceof SunwiseError && error.code === 'TABLE_CORRUPT') {
    return String(error.extra?.['damage'] ?? error.message)
  }
  throw error
}
