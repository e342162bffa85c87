/**
 * Declares what each kind of bucket implements. There are three kinds, each with a folder:
 *
 *     available/   keeps concurrent writes as siblings, or the last of them
 *     merging/     has counters, sets and maps whose concurrent changes merge
 *     strong/      orders all requests for a key, by Paxos
 *
 * Each folder has the same three entry points, one for each place that a request passes:
 *
 *     request.ts       on the thread that serves the client   `BucketRequests`      chosen in router.ts
 *     coordinator.ts   on the node thread of a member         `BucketCoordinator`   chosen in coordinator.ts
 *     apply.ts         in a shard                             `Applier`             listed in appliers.ts
 *
 * Each also has a combiner.ts, which makes one request of the waiting writes of a hot key.
 *
 * These files use cluster/ and engine/shard/, which import none of them.
 */

import type { QuorumList } from '../cluster/coordinator/quorum-list.ts'
import type { ScopeKind } from '../cluster/replica/replica-map.ts'
import type { RequestFrame, Service } from '../engine/frames/request-frame.ts'
import type {
  Callback,
  ListPage,
  ListRequestOptions,
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../model/requests.ts'
import type { ReadOrder } from './router/key-reads.ts'
import type { ScanPage, ScanParts, ScanRequest } from './router/scan.ts'

export type ByKind<Part> = { readonly available: Part; readonly merging: Part; readonly strong: Part }

/** Returns the part for the kind of a bucket. */
export function forKind<Part>({ consistency, conflict }: ResolvedBucket, parts: ByKind<Part>): Part {
  if (consistency === 'strong') return parts.strong
  return conflict === 'merge' ? parts.merging : parts.available
}

/**
 * Turns client requests (model/requests.ts: DataRequests) into request frames, and response
 * frames into responses for the client. The router has checked the limits that all buckets share.
 */
export type BucketRequests = {
  get(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    done: Callback<ReadResponse>,
    order: ReadOrder,
  ): void
  /** In a cluster: names the queue in which such a write waits for its key, or returns undefined if it takes none. */
  queueOf(op: WriteOperation['op'], options: WriteRequestOptions): string | undefined
  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void
  scan(bucket: ResolvedBucket, request: ScanRequest, done: Callback<ScanPage>, parts: ScanParts): void
  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<ListPage>, lists: QuorumList): void
}

/** Runs request frames on the replicas of their keys. */
export type BucketCoordinator = {
  /** Returns the service that runs a request, or undefined if the request was made for another kind of bucket. */
  serviceOf(frame: RequestFrame): Service | undefined
  /** Returns which replicas count for the level of a request. */
  scopeOf(level: number): ScopeKind
  /** Handles the timers that belong to no operation. */
  tick?(nowMs: number): void
}
