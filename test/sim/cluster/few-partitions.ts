import { Limits } from '../../../src/config.ts'
import { lowerLimits } from '../../support/limits.ts'

/** The fewest that work, because the replica manager checks this many at each tick. */
const partitions = 64
const slots = (partitions * Limits.slots) / Limits.partitions

/** Makes a change of members cheap, until the result is disposed of. */
export function useFewPartitions(): Disposable {
  return lowerLimits({ partitions, slots })
}
