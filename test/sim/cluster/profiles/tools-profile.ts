/** Adds to some runs the requests that only backups and the Redis server send. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { ClusterSimOptions } from '../sim-options.ts'
import type { Feature } from '../workload.ts'

export function withTools(profile: ClusterSimOptions): ClusterSimOptions {
  const random = new SeededRandom(`tools ${profile.seed}`)
  const { consistency, conflict, faults, features = [], listers = 0, absenceMsMax = 0 } = profile
  const adding = (...added: Feature[]): ClusterSimOptions => ({ ...profile, features: [...features, ...added] })
  if (conflict === 'merge') return random.chance(1, 3) ? adding('renames') : profile
  if (consistency === 'strong') {
    // A slot lock may hold up other requests for longer than these runs allow.
    const isTimed = faults.includes('oneNode') || faults.includes('siteCut')
    const kinds: Feature[] = isTimed ? ['scans', 'allowances'] : ['scans', 'allowances', 'slotLocks', 'restores']
    return adding(...kinds.filter(() => random.chance(1, 3)))
  }
  // A client that scans all the time would take most of a long run.
  const isLong = faults.includes('longAbsence') || faults.includes('members') || absenceMsMax > 15_000
  const hasOnlyLag = faults.every((kind) => kind === 'lag' || kind === 'offset')
  if (isLong || hasOnlyLag || listers > 0 || profile.replicationFactor === 1 || !random.chance(1, 4)) return profile
  return { ...profile, listers: 1, scans: 'quorum' }
}
