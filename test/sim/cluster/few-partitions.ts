import { Limits } from '../../../src/config.ts'
import { intentKeyOf } from '../../../src/engine/shard/reserved-keys.ts'
import { lowerLimits } from '../../support/limits.ts'

/** The fewest that work, because the replica manager checks this many at each tick. */
const partitions = 64
const slots = (partitions * Limits.slots) / Limits.partitions

/** Makes a change of members cheap, until the result is disposed of. */
export function useFewPartitions(): Disposable {
  // These keys are cached for all later runs. One that is found with all partitions also belongs to
  // its partition with fewer, but not the other way round.
  for (let partition = 0; partition < partitions; partition++) intentKeyOf(partition)
  return lowerLimits({ partitions, slots })
}
