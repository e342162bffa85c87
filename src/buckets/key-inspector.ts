/**
 * Reads a key from each of its replicas, so that an operator can see why a read returns what it
 * does. Merges and repairs nothing.
 */
import { type ErrorCode, SunwiseError } from '../base/errors.ts'
import { decodedSet } from '../batch/key-record.ts'
import { partitionOfKey } from '../cluster/slots.ts'
import { Limits } from '../config.ts'
import type { Clock } from '../env.ts'
import type { ReplicaReadResponse } from '../replication/replica/replica.ts'
import type { Replicas } from '../replication/replica/replicas.ts'
import type { Routing } from '../replication/replica/routing.ts'
import type { Callback, ResolvedBucket } from '../replication/requests.ts'
import type { ActorRegistry } from '../versions/actor-registry.ts'
import { digest, digestText, liveVersions } from '../versions/version-set.ts'
import { mergedVersions } from './merging/values.ts'

/** The response of one replica. With an `error`, the other fields are unknown. */
export type InspectedReplica = {
  readonly nodeId: string
  /**
   * The digest of all versions on the replica. Undefined if the replica has none, not even a
   * tombstone.
   */
  readonly etag?: string | undefined
  /** Number of live values. Several are siblings. 0 with an etag: deleted or expired. */
  readonly values?: number
  readonly isDurable?: boolean
  readonly error?: ErrorCode
}

export type KeyInspectorOptions = {
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of'>
  readonly routing: () => Routing
  readonly actors: ActorRegistry
}

/** Maximum number of inspections that wait for replicas. */
const inspectionsMax = 64

export class KeyInspector {
  readonly #options: KeyInspectorOptions
  #pending = 0

  constructor(options: KeyInspectorOptions) {
    this.#options = options
  }

  /**
   * Queries every node that serves reads or writes of the key. Nodes that do not respond by the
   * deadline are reported with `TIMEOUT`.
   */
  inspect(bucket: ResolvedBucket, key: Uint8Array, done: Callback<readonly InspectedReplica[]>): void {
    const { replicas } = this.#options
    const routing = this.#options.routing()
    if (this.#pending >= inspectionsMax)
      return done(new SunwiseError('OVERLOADED', 'Too many keys are inspected at once; try again'), undefined)
    const partition = partitionOfKey(key)
    const nodes = [
      ...new Set([routing.readersOf(partition, 'everySite'), ...routing.writersOf(partition, 'everySite')].flat()),
    ]
    const results: InspectedReplica[] = []
    this.#pending++
    const responded = (result: InspectedReplica): void => {
      results.push(result)
      if (results.length < nodes.length) return
      this.#pending--
      done(
        undefined,
        nodes.map((node) => results.find(({ nodeId }) => nodeId === node)!),
      )
    }
    const request = { bucketId: bucket.id, key }
    const call = { purpose: 'client', timeoutMs: Limits.timeoutMsDefault / 2 } as const
    for (const node of nodes) {
      if (!routing.isAlive(node)) responded({ nodeId: node, error: 'TIMEOUT' })
      else {
        replicas
          .of(node)
          .read(request, call, (error, response) =>
            responded(
              response === undefined ? { nodeId: node, error: error!.code } : this.#describe(bucket, node, response),
            ),
          )
      }
    }
  }

  #describe(bucket: ResolvedBucket, nodeId: string, { set: bytes, isDurable }: ReplicaReadResponse): InspectedReplica {
    const { actors } = this.#options
    const set = decodedSet(bytes, actors)
    if (set instanceof SunwiseError) return { nodeId, error: set.code }
    if (set.versions.length === 0) return { nodeId, values: 0, isDurable }
    const values = (bucket.conflict === 'merge' ? mergedVersions : liveVersions)(
      set,
      this.#options.clock.epochMs(),
    )?.length
    if (values === undefined) return { nodeId, error: 'INTERNAL' }
    return { nodeId, etag: digestText(digest(set, actors)), values, isDurable }
  }
}
