/** Checks that a node's memory is large enough for its tables. */
import { SunwiseError } from '../../base/errors.ts'
import type { Config } from '../../config.ts'
import { indexBytesByRange } from '../../engine/storage/tables/table-catalog.ts'
import { indexBytesMax, indexBytesReserved, memoryMiBFor } from '../../engine/storage/tables/table-memory.ts'
import type { Catalog } from '../../env.ts'
import { largerMemoryText, type NodeLayout, shardBudgetOf } from '../../threads/memory-plan.ts'
import { partitionsOf } from './reshard.ts'

/**
 * Checks that the filters and indexes of the existing tables fit into each shard's memory. Runs
 * before a start changes anything. `shardsBefore` is the number of shards in the catalog. Returns a
 * warning if the node can start but will refuse writes that add data.
 * @throws BAD_CONFIG if the tables do not fit at all
 */
export function checkTableMemory(
  catalog: Catalog,
  shardsBefore: number,
  config: Pick<Config, 'memoryBytes' | 'shards'>,
  role: NodeLayout,
): string | undefined {
  const { memoryBytes, shards } = config
  const ranges = Array.from({ length: shards }, (_, shard) => partitionsOf(shard, shards))
  const most = Math.max(...indexBytesByRange(catalog, shardsBefore, ranges))
  const budgetBytes = shardBudgetOf(config, role)
  if (most <= indexBytesMax(budgetBytes)) return undefined
  const advice = `start with ${largerMemoryText(memoryMiBFor(most, budgetBytes, memoryBytes), { ...config, ...role })}`
  const what = `the table filters and indexes of one shard need ${most} bytes`
  if (most <= indexBytesReserved(budgetBytes)) {
    return `Memory is low: ${what}. Writes that add data are refused; delete data, or ${advice}`
  }
  throw new SunwiseError('BAD_CONFIG', `Cannot start with ${memoryBytes} bytes of memory: ${what}; ${advice}`)
}
