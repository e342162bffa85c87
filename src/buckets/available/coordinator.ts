/**
 * Runs the entries of available buckets on a quorum of their replicas (Dynamo, DeCandia et al., SOSP 2007):
 *
 *     read    R replicas that agree complete it (reads.ts)
 *     write   one replica applies it, and W acks complete it (writes.ts)
 */
import type { Handler, KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import type { ReadServices } from '../../replication/coordinator/quorum-read.ts'
import { Replications } from '../../replication/coordinator/replications.ts'
import type { CoordinatorParts } from '../../replication/coordinator-parts.ts'
import { scopeOfLevelCode } from '../../replication/replica/routes.ts'
import type { BucketCoordinator } from '../kind.ts'
import { AvailableReads } from './reads.ts'
import { Writes } from './writes.ts'

export class AvailableCoordinator implements BucketCoordinator {
  readonly scopeOf = scopeOfLevelCode
  readonly #reads: AvailableReads
  readonly #readsBeforeWrites: AvailableReads
  readonly #replications: Replications
  readonly #writes: Writes

  constructor(parts: CoordinatorParts, services: ReadServices) {
    this.#reads = new AvailableReads(parts, services, 'forClients')
    this.#readsBeforeWrites = new AvailableReads(parts, services, 'beforeWrites')
    this.#replications = new Replications(parts)
    this.#writes = new Writes(parts, this.#readsBeforeWrites, this.#replications)
  }

  submit(entry: KeyEntry, handler: Handler, token: number): void {
    if (entry.kind === FrameKind.read) this.#reads.submit(entry, handler, token)
    else this.#writes.submit(entry, handler, token)
  }

  tick(nowMs: number): void {
    this.#writes.tick(nowMs)
    this.#replications.tick(nowMs)
    this.#readsBeforeWrites.tick(nowMs)
    this.#reads.tick(nowMs)
  }
}
