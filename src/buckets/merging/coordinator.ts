/**
 * Runs the requests of merging buckets. A read works as in an available bucket, and the router
 * joins the siblings that it returns (values.ts). Edits of one key are sent in bundles (edits.ts).
 */

import { Replications } from '../../cluster/coordinator/replications.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { scopeOfLevelCode } from '../../cluster/replica/replica-plan.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { AvailableReads } from '../available/reads.ts'
import type { BucketCoordinator } from '../kind.ts'
import { Edits } from './edits.ts'
import { ReadBeforeEdit } from './read-before-edit.ts'

export function mergingCoordinator(parts: CoordinatorParts): BucketCoordinator {
  const reads = new AvailableReads(parts, 'forClients')
  const readsBeforeEdits = parts.poolOf(() => new ReadBeforeEdit(parts).read)
  const edits = new Edits(parts, readsBeforeEdits, new Replications(parts))
  return {
    serviceOf(frame) {
      if (frame.isPlainRead) return reads
      return frame.kind === FrameKind.edit ? edits : undefined
    },
    scopeOf: scopeOfLevelCode,
    tick: (nowMs) => edits.tick(nowMs),
  }
}
