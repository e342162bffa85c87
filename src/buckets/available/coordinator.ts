/**
 * Runs the requests of available buckets on a quorum of their replicas (Dynamo, DeCandia et al.,
 * SOSP 2007):
 *
 *     read    R replicas that agree complete it (reads.ts)
 *     write   one replica applies it, and W acks complete it (writes.ts)
 */

import { Replications } from '../../cluster/coordinator/replications.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { scopeOfLevelCode } from '../../cluster/replica/replica-plan.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import type { BucketCoordinator } from '../kind.ts'
import { AvailableReads } from './reads.ts'
import { Writes } from './writes.ts'

export function availableCoordinator(parts: CoordinatorParts): BucketCoordinator {
  const reads = new AvailableReads(parts, 'forClients')
  const writes = new Writes(parts, new AvailableReads(parts, 'beforeWrites'), new Replications(parts))
  return {
    serviceOf(frame) {
      if (frame.isPlainRead) return reads
      if (frame.kind === FrameKind.write) return writes
      return frame.kind === FrameKind.load ? parts.bulkLoads : undefined
    },
    scopeOf: scopeOfLevelCode,
  }
}
