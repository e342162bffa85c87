/** Lets the hints of some runs expire within a fault. In production that takes hours. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { exchangePauseMs } from '../checkers/final-checks.ts'
import type { ClusterSimOptions } from '../sim-options.ts'

export function withOldHints(profile: ClusterSimOptions): ClusterSimOptions {
  const random = new SeededRandom(`old hints ${profile.seed}`)
  const { consistency, nodes, sites = [nodes], replicationFactor = 3 } = profile
  // A fallback gives an old hint to another replica, and only an exchange brings it to the target.
  const hasFallbacks = sites.some((size) => size > replicationFactor)
  const lacksExchanges = hasFallbacks && (profile.exchangePauseMs ?? exchangePauseMs) > exchangePauseMs
  if (consistency === 'strong' || lacksExchanges || !random.chance(1, 5)) return profile
  return { ...profile, hintLimits: { hintAgeMsMax: random.pick([100, 1000]) } }
}
