/**
 * Runs the entries of strong buckets:
 *
 *     read    a majority responds if its record is sure to stay (strong-read.ts). With r=one, any replica does
 *     apply   goes to the leader of its partition (leader-requests.ts), which may be this node (leader.ts)
 */

import { FrameKind } from '../../batch/frame.ts'
import { RequestFlag } from '../../batch/request-frame.ts'
import { Replications } from '../../replication/coordinator/replications.ts'
import type { CoordinatorParts } from '../../replication/coordinator-parts.ts'
import { AvailableReads } from '../available/reads.ts'
import type { BucketCoordinator } from '../kind.ts'
import { Leader, type LeaderOptions } from './leader.ts'
import { LeaderRequests, type LeaderRequestsOptions } from './leader-requests.ts'
import { Prepares } from './prepare.ts'
import { StrongRead } from './strong-read.ts'

export type StrongOptions = LeaderOptions & LeaderRequestsOptions

export type StrongCoordinator = BucketCoordinator & { readonly leader: Leader }

export function strongCoordinator(parts: CoordinatorParts & StrongOptions): StrongCoordinator {
  const leader = new Leader(parts, new Prepares(parts), new Replications(parts, 'strong'))
  const leaderRequests = new LeaderRequests(parts, leader)
  const reads = parts.poolOf(() => new StrongRead(parts, leaderRequests))
  const staleReads = new AvailableReads(parts, 'forClients')
  return {
    leader,
    serviceOf(entry) {
      if (entry.kind === FrameKind.apply) return leaderRequests
      return entry.has(RequestFlag.inTerm) ? reads : entry.isPlainRead && entry.level === 1 ? staleReads : undefined
    },
    scopeOf: (level) => (level === 1 ? 'site' : 'strong'),
    tick: (nowMs) => leader.tick(nowMs),
  }
}
