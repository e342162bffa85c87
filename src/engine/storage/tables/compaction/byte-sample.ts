/**
 * Draws the **byte sample** of a table: the records that lie at random bytes of its file. A value
 * of 500 kB is drawn 2,500 times as often as one of 200 bytes, and a compressed value by its stored
 * size. So if a third of the sample is dead, so is about a third of the file (dead-space.ts).
 *
 * The file is divided into equal parts, and one byte is drawn from each. A sample exists only in
 * memory, as one entry for each drawn record:
 *
 *   u16 draws, u16 partition, u32 bucketId, u8 Lifetime, u64 timeMs, u16 keyBytes, key
 */
import { ByteReader, ByteWriter } from '../../../../base/bytes.ts'
import { SunwiseError } from '../../../../base/errors.ts'
import { SeededRandom } from '../../../../base/seeded-random.ts'
import type { JobWorld } from '../../../../env.ts'
import { withFile } from '../../files.ts'
import { bucketIdAt, keyBytesAt, keyStartAt, purgeTimeMs, sizeAt, versionCountAt } from '../../record.ts'
import { RecordVersions } from '../../record-versions.ts'
import type { StorageTools } from '../flush.ts'
import { blockBytesWanted, type TableId, tableIdText } from '../format/sstable.ts'
import { TableIterator, type TableIteratorOptions } from '../format/sstable-iterator.ts'
import { blockOffset, firstBlockOf, readTableIndex } from '../format/sstable-meta.ts'
import type { PartitionRange } from '../partition-range.ts'

/** The range is that of the shard, which may own only a part of a table. */
export type SampleInput = PartitionRange & {
  readonly tables: readonly { readonly path: string; readonly tableId: TableId }[]
  /** Number of bytes to draw from each table. */
  readonly draws: number
}

/** The sample of each table, or undefined if the table could not be read. */
export type SampleOutput = readonly (Uint8Array | undefined)[]

/**
 * What happens to a drawn byte at `timeMs`. `transient`: its record can be purged. `sibling`: its
 * version expires, but the record has others that do not.
 */
export const Lifetime = { permanent: 0, transient: 1, sibling: 2 } as const

export type DrawnRecord = {
  /** Number of drawn bytes that the record stands for. */
  readonly draws: number
  readonly partition: number
  readonly bucketId: number
  readonly lifetime: number
  readonly timeMs: number
  readonly key: Uint8Array
}

/** Draws the samples as a job. @throws CLOSED if the job was cancelled */
export function sampleTables(input: SampleInput, world: JobWorld, tools: StorageTools): SampleOutput {
  const { firstPartition, endPartition, draws } = input
  const { disk, memory } = world
  const throttle = (bytes: number): void => {
    world.throttle(bytes)
    if (world.isCancelled) throw new SunwiseError('CLOSED', 'The sampling of tables was cancelled')
  }
  const options = { ...tools, firstPartition, endPartition, portionBytes: blockBytesWanted, throttle, memory }
  return input.tables.map(({ path, tableId }) => {
    try {
      return withFile(disk, path, (file) => {
        const meta = readTableIndex(file, tableId, tools.crc32, memory)
        const sample = drawSample({ ...options, file, meta }, draws, new SeededRandom(tableIdText(tableId)))
        memory.release(meta)
        return sample
      })
    } catch (error) {
      // A compaction may have removed the table. Damage is for the scrubber to find and report.
      if (!(error instanceof SunwiseError) || error.code === 'CLOSED') throw error
      return undefined
    }
  })
}

function drawSample(options: TableIteratorOptions, draws: number, random: SeededRandom): Uint8Array {
  const { meta, firstPartition, endPartition } = options
  const offsetOf = (block: number): number => blockOffset(meta, 0, block)
  const [firstBlock, endBlock] = [firstBlockOf(meta, 0, firstPartition), firstBlockOf(meta, 0, endPartition)]
  const partBytes = (offsetOf(endBlock) - offsetOf(firstBlock)) / draws
  const offsets = Array.from(
    { length: draws },
    (_, part) => offsetOf(firstBlock) + (part + random.fraction()) * partBytes,
  )
  const writer = new ByteWriter()
  for (let block = firstBlock, next = 0; block < endBlock; block++) {
    const [start, end] = [offsetOf(block), offsetOf(block + 1)]
    const positions: number[] = []
    while (next < draws && offsets[next]! < end) positions.push((offsets[next++]! - start) / (end - start))
    if (positions.length > 0) writeDrawn(readBlock(options, block), positions, writer)
  }
  return writer.toBytes()
}

/** A record, or one of its siblings. It ends at byte `end` of the records of its block. */
type BlockPart = Omit<DrawnRecord, 'draws'> & { readonly end: number }

/** Returns the parts of a block. It skips a large value, unless it must tell the sizes of siblings. */
function readBlock(options: TableIteratorOptions, block: number, outlines = true): BlockPart[] {
  const records = new TableIterator({ ...options, firstBlock: block, endBlock: block + 1, outlines })
  const parts: BlockPart[] = []
  try {
    while (records.next()) parts.push(...partsOf(records, parts.at(-1)?.end ?? 0))
  } catch (error) {
    // The other blocks still tell what is dead in the partitions that can be compacted.
    if (!(error instanceof SunwiseError) || error.code !== 'TABLE_CORRUPT') throw error
  } finally {
    records.close()
  }
  const hasSiblings = parts.some(({ lifetime }) => lifetime === Lifetime.sibling)
  return outlines && hasSiblings ? readBlock(options, block, false) : parts
}

/** Writes the entries for the parts at `positions`, which are ascending shares of their block. */
function writeDrawn(parts: readonly BlockPart[], positions: readonly number[], writer: ByteWriter): void {
  let next = 0
  for (const { end, partition, bucketId, lifetime, timeMs, key } of parts) {
    const first = next
    while (next < positions.length && positions[next]! * parts.at(-1)!.end < end) next++
    if (next === first) continue
    writer.u16(next - first)
    writer.u16(partition)
    writer.u32(bucketId)
    writer.u8(lifetime)
    writer.u64(Math.min(timeMs, Number.MAX_SAFE_INTEGER))
    writer.u16(key.length)
    writer.raw(key)
  }
}

/** Divides the current record, which begins at byte `start`, into parts of one lifetime. */
function partsOf({ u8, i32, at, partition }: TableIterator, start: number): BlockPart[] {
  const key = u8.slice(keyStartAt(at), keyStartAt(at) + keyBytesAt(u8, at))
  const timeMs = purgeTimeMs(u8, i32, at)
  const lifetime = Number.isFinite(timeMs) ? Lifetime.transient : Lifetime.permanent
  const whole = { partition, bucketId: bucketIdAt(i32, at), key, lifetime, timeMs, end: start + sizeAt(i32, at) }
  if (lifetime === Lifetime.transient || versionCountAt(u8, at) === 1) return [whole]
  const parts: BlockPart[] = []
  const versions = new RecordVersions()
  for (versions.start(u8, at); versions.next(i32); ) {
    const expiry = versions.expiresAtMs > 0 && { lifetime: Lifetime.sibling, timeMs: versions.expiresAtMs }
    parts.push({ ...whole, ...expiry, end: start + versions.field - at })
  }
  return [...parts, whole]
}

/** Yields the entries of a sample. Their keys are views of it. */
export function* recordsOfSample(sample: Uint8Array): Generator<DrawnRecord> {
  for (const reader = new ByteReader(sample); reader.remaining > 0; ) {
    yield {
      draws: reader.u16(),
      partition: reader.u16(),
      bucketId: reader.u32(),
      lifetime: reader.u8(),
      timeMs: reader.u64(),
      key: reader.view(reader.u16()),
    }
  }
}
