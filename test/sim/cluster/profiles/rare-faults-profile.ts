/** Adds to some runs the faults and low limits that lead to code which the usual ones never reach. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { FaultKind } from '../faults/fault-kinds.ts'
import { idlePartitionKinds } from '../faults/idle-partition.ts'
import type { ClusterSimOptions } from '../sim-options.ts'

/** Nearly every step needs the window, and waits until it is empty. */
export const narrowWindow = { smallRecordsBytesMax: 0, windowBytesMax: 1 }
/** A chunk has one key, so a transfer continues within its partition. */
export const smallChunks = { transferChunkBytesMax: 64 }
/** Runs with these faults may require that requests succeed, or do so in time. */
const timedKinds: readonly FaultKind[] = ['oneNode', 'lastNode', 'siteCut']

export function withRareFaults(profile: ClusterSimOptions): ClusterSimOptions {
  const { faults, consistency, conflict, hasColdKeys, healAfterMs } = profile
  if (timedKinds.some((kind) => faults.includes(kind))) return profile
  const random = new SeededRandom(`rare faults ${profile.seed}`)
  const isStrong = consistency === 'strong'
  let run = profile
  const add = (kinds: readonly FaultKind[], options: Partial<ClusterSimOptions> = {}): void => {
    run = { ...run, ...options, faults: [...run.faults, ...kinds], limits: { ...run.limits, ...options.limits } }
  }
  if (isStrong && random.chance(1, 6)) add([], { limits: narrowWindow })
  // Runs with an eviction or with cold keys take long enough.
  if (isStrong && faults.includes('depose') && healAfterMs === undefined && !hasColdKeys && random.chance(2, 3)) {
    const kind = random.pick(['usurp', ...idlePartitionKinds] as const)
    add([kind], kind === 'usurp' ? { exchangePauseMs: 100 } : {})
  }
  if (faults.includes('moves') ? random.chance(1, 3) : healAfterMs !== undefined && random.chance(1, 10))
    add(random.chance(2, 3) ? ['badChunks'] : [], { limits: smallChunks })
  if (faults.includes('rollback') && conflict !== 'merge' && random.chance(1, 2)) add(['unseenRollback'])
  if (!isStrong && faults.includes('lag') && random.chance(1, 8)) add(['allBusy'])
  return run
}
