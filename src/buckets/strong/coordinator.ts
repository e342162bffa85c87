/**
 * Runs the entries of strong buckets:
 *
 *     read    a majority responds if its record is sure to stay (strong-read.ts). With r=one, any replica does
 *     apply   goes to the leader of its partition (leader-requests.ts), which may be this node (leader.ts)
 */
import type { Handler, KeyEntry } from '../../batch/entry.ts'
import { EntryFlag } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { OperationPool } from '../../batch/operation.ts'
import type { ReadServices } from '../../replication/coordinator/quorum-read.ts'
import { Replications } from '../../replication/coordinator/replications.ts'
import type { CoordinatorParts } from '../../replication/coordinator-parts.ts'
import type { ScopeKind } from '../../replication/replica/routing.ts'
import { AvailableReads } from '../available/reads.ts'
import type { BucketCoordinator } from '../kind.ts'
import type { LeaderOptions } from './leader.ts'
import { Leader } from './leader.ts'
import type { LeaderRequestsOptions } from './leader-requests.ts'
import { LeaderRequests } from './leader-requests.ts'
import { Prepares } from './prepare.ts'
import { StrongRead } from './strong-read.ts'

export type StrongOptions = LeaderOptions & LeaderRequestsOptions

export class StrongCoordinator implements BucketCoordinator {
  readonly leader: Leader
  readonly #leaderRequests: LeaderRequests
  readonly #reads: OperationPool<StrongRead>
  readonly #staleReads: AvailableReads
  readonly #prepares: Prepares
  readonly #replications: Replications

  constructor(parts: CoordinatorParts & StrongOptions, services: ReadServices) {
    this.#prepares = new Prepares(parts, services)
    this.#replications = new Replications(parts, 'strong')
    this.leader = new Leader(parts, this.#prepares, this.#replications)
    this.#leaderRequests = new LeaderRequests(parts, this.leader)
    this.#reads = new OperationPool(() => new StrongRead(parts, services, this.#leaderRequests), parts.budget)
    this.#staleReads = new AvailableReads(parts, services, 'forClients')
  }

  scopeOf(level: number): ScopeKind {
    return level === 1 ? 'site' : 'strong'
  }

  submit(entry: KeyEntry, handler: Handler, token: number): void {
    if (entry.kind !== FrameKind.read) this.#leaderRequests.submit(entry, handler, token)
    else if (entry.has(EntryFlag.inTerm)) this.#reads.submit(entry, handler, token)
    else this.#staleReads.submit(entry, handler, token)
  }

  tick(nowMs: number): void {
    this.#replications.tick(nowMs)
    this.#reads.tick(nowMs)
    this.#staleReads.tick(nowMs)
    this.#prepares.tick(nowMs)
    this.leader.tick(nowMs)
    this.#leaderRequests.tick(nowMs)
  }
}
