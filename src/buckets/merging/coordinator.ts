/**
 * Runs the entries of merging buckets. Siblings are read as in an available bucket, because the router
 * joins them (values.ts). The edits of a key share rounds (edits.ts).
 */
import type { Handler, KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { OperationPool } from '../../batch/operation.ts'
import type { Random } from '../../env.ts'
import type { ReadServices } from '../../replication/coordinator/quorum-read.ts'
import { Replications } from '../../replication/coordinator/replications.ts'
import type { CoordinatorParts } from '../../replication/coordinator-parts.ts'
import { scopeOfLevelCode } from '../../replication/replica/routes.ts'
import { AvailableReads } from '../available/reads.ts'
import type { BucketCoordinator } from '../kind.ts'
import { Edits } from './edits.ts'
import { ReadBeforeEdit } from './read-before-edit.ts'

export class MergingCoordinator implements BucketCoordinator {
  readonly scopeOf = scopeOfLevelCode
  readonly #reads: AvailableReads
  readonly #readsBeforeEdits: OperationPool<ReadBeforeEdit>
  readonly #replications: Replications
  readonly #edits: Edits

  constructor(parts: CoordinatorParts & { readonly random: Random }, services: ReadServices) {
    this.#reads = new AvailableReads(parts, services, 'forClients')
    this.#readsBeforeEdits = new OperationPool(() => new ReadBeforeEdit(parts, services), parts.budget)
    this.#replications = new Replications(parts)
    this.#edits = new Edits(parts, this.#readsBeforeEdits, this.#replications)
  }

  submit(entry: KeyEntry, handler: Handler, token: number): void {
    if (entry.kind === FrameKind.read) this.#reads.submit(entry, handler, token)
    else this.#edits.submit(entry, handler, token)
  }

  tick(nowMs: number): void {
    this.#edits.tick(nowMs)
    this.#replications.tick(nowMs)
    this.#readsBeforeEdits.tick(nowMs)
    this.#reads.tick(nowMs)
  }
}
