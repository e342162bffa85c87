/** Splits a page that a transfer has received (transfers.ts) into one chunk for each partition. */

import { EntryReader } from '../../engine/storage/page-entries.ts'
import type { Crc32 } from '../../env.ts'
import { partitionOfKey } from '../../model/slots.ts'
import type { StoredPage } from '../replica/local-lists.ts'
import type { PageChunk } from '../replica/shard-ingest.ts'

/**
 * Returns the chunks of the partitions that have keys in a page, or undefined if the page is
 * damaged. `partitions` are those of its request, and the page covers the first `covered` of them.
 */
export function chunksOf(page: StoredPage, partitions: readonly number[], crc32: Crc32): PageChunk[] | undefined {
  const { entries, checksum, covered } = page
  if (checksum === undefined || covered < 1 || covered > partitions.length) return undefined
  // In a large transfer, most pages have only one partition. Such a page is passed on with its
  // checksum, which a job thread verifies (engine/storage/tables/ingest.ts). That spares the node
  // thread.
  if (covered === 1) return entries.length === 0 ? [] : [{ partition: partitions[0]!, entries, checksum }]
  if (crc32(entries, 0, entries.length) !== checksum) return undefined
  const reader = new EntryReader(entries)
  let hasEntry = reader.next()
  const chunks = partitions.slice(0, covered).flatMap((partition) => {
    const { start } = reader
    let end = start
    for (; hasEntry && partitionOfKey(reader.key) === partition; hasEntry = reader.next()) end = reader.end
    return end === start
      ? []
      : { partition, entries: entries.subarray(start, end), checksum: crc32(entries, start, end) }
  })
  // An entry that is left over is out of order, or of a partition that the page does not cover.
  return hasEntry || reader.failed ? undefined : chunks
}
