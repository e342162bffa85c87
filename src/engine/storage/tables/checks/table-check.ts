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
  /** Whether damage was seen in the table before, for example by a read. */
  readonly isSuspect?: boolean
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
export function checkTable(options: TableCheckOptions): TableCheck {
  const { file, tableId, readMeta, crc32, throttle, memory } = options
  let meta: Int32Array
  try {
    meta = readMeta?.() ?? readTableMeta(file, tableId, crc32, memory)
  } catch (error) {
    const whole = { firstPartition: 0, endPartition: Number.POSITIVE_INFINITY }
    return { records: 0, findings: [{ detail: corruptionOf(error), ...whole }] }
  }
  throttle(tableHeadBytes + meta[MetaWord.bytes]! + tableFootBytes)
  return new TableChecker(options, meta).run()
}

type RecordCounts = { records: number; tombstones: number }

/** Returns a text for each count in which a table differs from its meta. */
export function countProblems(meta: Int32Array, found: RecordCounts): string[] {
  return (['records', 'tombstones'] as const).flatMap((what) => {
    const said = meta[MetaWord[what]]! >>> 0
    return found[what] === said ? [] : `it has ${found[what]} ${what}, and its index says ${said}`
  })
}

/** One check of a table whose meta is intact. */
class TableChecker {
  readonly #options: TableCheckOptions
  readonly #meta: Int32Array
  readonly #range: PartitionRange
  readonly #leafIndex: LeafIndexCheck | undefined
  readonly #hash = new KeyHash(filterSeed)
  readonly #findings: TableCheck['findings'][number][] = []
  readonly #counts: RecordCounts = { records: 0, tombstones: 0 }
  /** The first partition that is not checked yet. */
  #nextPartition: number
  // The key of the previous record.
  #lastPartition = -1
  #lastBucket = -1
  readonly #lastKey = new Uint8Array(StorageLimits.storedKeyBytesMax)
  #lastKeyBytes = 0

  constructor(options: TableCheckOptions, meta: Int32Array) {
    const firstPartition = meta[MetaWord.firstPartition]!
    this.#options = options
    this.#meta = meta
    this.#range = { firstPartition, endPartition: firstPartition + meta[MetaWord.partitions]! }
    this.#leafIndex = hasLeafIndex(meta) ? new LeafIndexCheck(options.file, meta, options.crc32) : undefined
    this.#nextPartition = firstPartition
  }

  run(): TableCheck {
    const findings = this.#findings
    const { endPartition } = this.#range
    while (this.#nextPartition < endPartition && findings.length < findingsMax) this.#checkRecords()
    this.#checkLeafIndex()
    // The rest of a damaged partition was skipped. A read error there would stop every salvage.
    if (findings.length > 0) readThrough(this.#options.file, this.#options.throttle)
    // The check stopped early, so the rest of the table counts as damaged.
    if (this.#nextPartition < endPartition) {
      const detail = 'the check stopped early because of too much damage'
      findings.push({ detail, firstPartition: this.#nextPartition, endPartition })
    }
    if (findings.length === 0)
      for (const detail of countProblems(this.#meta, this.#counts)) findings.push({ detail, ...this.#range })
    return { records: this.#counts.records, findings }
  }

  /**
   * Reads the remaining records, up to the first problem. The next call continues after its
   * partition.
   */
  #checkRecords(): void {
    const { file, crc32, codec, throttle, memory } = this.#options
    const range = { firstPartition: this.#nextPartition, endPartition: this.#range.endPartition }
    const iterator = new TableIterator({
      file,
      meta: this.#meta,
      crc32,
      codec,
      ...range,
      portionBytes,
      throttle,
      memory,
    })
    try {
      while (iterator.next()) {
        const problem = this.#checkRecord(iterator)
        if (problem !== undefined) return this.#skipDamaged(iterator.partition, problem)
      }
      this.#nextPartition = range.endPartition
    } catch (error) {
      this.#skipDamaged(iterator.nextPartition, corruptionOf(error))
    } finally {
      iterator.close()
    }
  }

  /**
   * Returns what is wrong with the current record of an iterator. Counts the record if it is
   * intact.
   */
  #checkRecord({ u8, i32, at, partition }: TableIterator): string | undefined {
    const bucketId = bucketIdAt(i32, at)
    const start = keyStartAt(at)
    const end = start + keyBytesAt(u8, at)
    const order =
      partition - this.#lastPartition ||
      bucketId - this.#lastBucket ||
      compareBytes(u8, start, end, this.#lastKey, 0, this.#lastKeyBytes)
    if (order <= 0) return `keys of partition ${partition} are out of order`
    const hash = this.#hash
    hash.update(bucketId, u8, start, end)
    if (!metaMayContain(this.#meta, 0, hash.low, hash.high))
      return `the filter is missing a key of partition ${partition}`
    this.#lastPartition = partition
    this.#lastBucket = bucketId
    this.#lastKeyBytes = end - start
    copyBytes(u8, start, this.#lastKey, 0, end - start)
    this.#leafIndex?.addRecord(partition, u8, i32, at)
    this.#counts.records++
    if (flagsAt(u8, at) & RecordFlag.tombstone) this.#counts.tombstones++
    return undefined
  }

  #skipDamaged(partition: number, detail: string): void {
    this.#findings.push({ detail, firstPartition: partition, endPartition: partition + 1 })
    this.#nextPartition = partition + 1
  }

  /** Compares the leaf index with the records, in the partitions whose records are intact. */
  #checkLeafIndex(): void {
    const findings = this.#findings
    const damaged = new Set(findings.map((finding) => finding.firstPartition))
    for (let partition = this.#range.firstPartition; partition < this.#nextPartition; partition++) {
      const detail = damaged.has(partition) ? undefined : this.#leafIndex?.problemOf(partition, this.#options.throttle)
      if (detail === undefined) continue
      findings.push({ detail, firstPartition: partition, endPartition: partition + 1 })
      if (findings.length >= findingsMax) this.#nextPartition = partition + 1
    }
  }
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
