/**
 * Runs the requests of strong buckets:
 *
 *     read    asks a majority, and the leader only if needed (strong-read.ts). r=one asks any replica
 *     apply   goes to the leader of its partition (leader-requests.ts), which may be this node (leader.ts)
 */

import { Replications } from '../../cluster/coordinator/replications.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { RequestFlag } from '../../engine/frames/request-frame.ts'
import { AvailableReads } from '../available/reads.ts'
import type { BucketCoordinator } from '../kind.ts'
import { Leader, type LeaderOptions } from './leader.ts'
import { LeaderRequests, type LeaderRequestsOptions } from './leader-requests.ts'
import { Prepares } from './prepare.ts'
import { StrongReads } from './strong-read.ts'

export type StrongOptions = LeaderOptions & LeaderRequestsOptions

export type StrongCoordinator = BucketCoordinator & { readonly leader: Leader }

export function strongCoordinator(parts: CoordinatorParts & StrongOptions): StrongCoordinator {
  const leader = new Leader(parts, new Prepares(parts), new Replications(parts, 'strong'))
  const leaderRequests = new LeaderRequests(parts, leader)
  const reads = new StrongReads(parts, leaderRequests)
  const staleReads = new AvailableReads(parts, 'forClients')
  return {
    leader,
    serviceOf(frame) {
      if (frame.kind === FrameKind.apply) return leaderRequests
      // The router sets `inTerm` on a linearizable read. A read without it at a level other than 1
      // was made for another kind of bucket, and would skip the checks of a strong read.
      if (frame.has(RequestFlag.inTerm)) return reads
      return frame.isPlainRead && frame.level === 1 ? staleReads : undefined
    },
    // Level 1 uses a replica of this site. All others need the replicas that may lead.
    scopeOf: (level) => (level === 1 ? 'site' : 'strong'),
    tick: (nowMs) => leader.tick(nowMs),
  }
}
