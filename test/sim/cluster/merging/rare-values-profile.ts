/** Gives some runs of a merging bucket other keys: sessions, or sets and signed counters. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { ClusterSimOptions } from '../sim-options.ts'
import { mergingKeys, sessionKeys, variedKeys } from './merging-workload.ts'

export function withRareValues(profile: ClusterSimOptions): ClusterSimOptions {
  if (profile.keys !== mergingKeys) return profile
  const random = new SeededRandom(`rare values ${profile.seed}`)
  // A revival needs replicas that apply edits without hearing of each other, as distant sites do.
  if (profile.sites !== undefined && random.chance(1, 3))
    return { ...profile, keys: sessionKeys, linkMs: 100, thinkMsMax: 300 }
  if (!random.chance(1, 4)) return profile
  return { ...profile, keys: variedKeys, features: [...(profile.features ?? []), 'renames'] }
}
