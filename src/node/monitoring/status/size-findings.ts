/** Warns of sizes that will stop working, while there is still time to act. */
import { StorageLimits } from '../../../config.ts'
import { type OversizedPartition, readOversizedPartition } from '../../../engine/shard/oversized-partition.ts'
import { ControlWord, type ShardMemory } from '../../../engine/storage/shard-memory.ts'
import { tableBytesMax } from '../../../engine/storage/tables/format/sstable.ts'
import type { Finding } from './problems.ts'

const mebibytes = (bytes: number): string => `${Math.round(bytes / 2 ** 20).toLocaleString('en-US')} MiB`

const reasons: Record<OversizedPartition['limit'], (partition: OversizedPartition) => string> = {
  table: ({ bytes }) => `has ${mebibytes(bytes)}, and cannot be compacted beyond ${mebibytes(tableBytesMax)}`,
  memory: ({ keys }) =>
    `has about ${Number(keys.toPrecision(2)).toLocaleString('en-US')} keys, too many to compact within its --memory`,
  disk: ({ bytes }) => `has ${mebibytes(bytes)}, and a compaction needs as much free disk space`,
}

/** Returns the findings of a node with these shards. */
export function sizeFindingsOf(memories: readonly ShardMemory[]): Finding[] {
  const findings: Finding[] = []
  const shares = memories.map(({ control }) => Atomics.load(new Int32Array(control), ControlWord.indexPermille) / 1000)
  const share = Math.max(...shares)
  // Above 1, the problem is `memoryFull`.
  if (share >= StorageLimits.tableIndexWarnShare && share <= 1)
    findings.push({ kind: 'memoryLow', detail: `${Math.floor(100 * share)} %` })
  const oversized = memories.flatMap((memory) => readOversizedPartition(memory.oversized) ?? [])
  const [largest] = oversized.sort((a, b) => b.bytes - a.bytes)
  if (largest !== undefined) {
    const detail = `partition ${largest.partition} ${reasons[largest.limit](largest)}`
    findings.push({ kind: 'partitionLarge', detail, tag: largest.tag })
  }
  return findings
}
