/** Gives a shard the code that applies the writes of each kind of bucket (kind.ts). */
import type { ShardOptions } from '../engine/shard/shard.ts'
import { AvailableApplier } from './available/apply.ts'
import { MergingApplier } from './merging/apply.ts'
import { StrongApplier } from './strong/apply.ts'

export const appliersOf: ShardOptions['appliersOf'] = (writer, counts, events) => [
  new AvailableApplier(writer, counts),
  new MergingApplier(writer),
  new StrongApplier(writer, events),
]
