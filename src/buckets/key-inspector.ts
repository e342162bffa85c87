/**
 * Reads a key from each of its replicas, so that an operator can see why a read returns what it
 * does. Merges and repairs nothing.
 */
import { type ErrorCode, SunwiseError } from '../base/errors.ts'
import { nodesOf } from '../cluster/quorum.ts'
import type { ReplicaReadResponse } from '../cluster/replica/replica.ts'
import type { ReplicaMap } from '../cluster/replica/replica-map.ts'
import type { Replicas } from '../cluster/replica/replicas.ts'
import { Limits } from '../config.ts'
import { decodedSet } from '../engine/frames/key-record.ts'
import type { Clock } from '../env.ts'
import type { Callback, ResolvedBucket } from '../model/requests.ts'
import { partitionOfKey } from '../model/slots.ts'
import type { ActorRegistry } from '../model/versions/actor-registry.ts'
import { digest, digestText } from '../model/versions/digest.ts'
import { liveVersions } from '../model/versions/version-set.ts'
import { mergedVersions } from './merging/values.ts'

/** The response of one replica. With an `error`, the other fields are unknown. */
export type InspectedReplica = {
  readonly nodeId: string
  /** The digest of all versions on the replica. Undefined if the replica has none, not even a tombstone. */
  readonly etag?: string | undefined
  /** Number of live values. Several are siblings. 0 with an etag: deleted or expired. */
  readonly values?: number
  readonly isDurable?: boolean
  readonly error?: ErrorCode
}

export type KeyInspectorOptions = {
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of'>
  readonly replicaMap: () => ReplicaMap
  readonly actors: ActorRegistry
}

/** Maximum number of inspections that wait for replicas. */
const inspectionsMax = 64
const call = { purpose: 'client', timeoutMs: Limits.timeoutMsDefault / 2 } as const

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
    const replicaMap = this.#options.replicaMap()
    if (this.#pending >= inspectionsMax)
      return done(new SunwiseError('OVERLOADED', 'Too many keys are inspected at once; try again'), undefined)
    const partition = partitionOfKey(key)
    const nodes = nodesOf([
      replicaMap.readersOf(partition, 'everySite'),
      ...replicaMap.writersOf(partition, 'everySite'),
    ])
    const results: InspectedReplica[] = []
    let left = nodes.length
    this.#pending++
    for (const [index, nodeId] of nodes.entries()) {
      this.#read(bucket, key, nodeId, (result) => {
        results[index] = result
        if (--left > 0) return
        this.#pending--
        done(undefined, results)
      })
    }
  }

  #read(bucket: ResolvedBucket, key: Uint8Array, nodeId: string, done: (result: InspectedReplica) => void): void {
    const { replicaMap, replicas } = this.#options
    if (!replicaMap().isAlive(nodeId)) return done({ nodeId, error: 'TIMEOUT' })
    replicas.of(nodeId).read({ bucketId: bucket.id, key }, call, (error, response) => {
      done(response === undefined ? { nodeId, error: error!.code } : this.#describe(bucket, nodeId, response))
    })
  }

  #describe(bucket: ResolvedBucket, nodeId: string, { set: bytes, isDurable }: ReplicaReadResponse): InspectedReplica {
    const { actors, clock } = this.#options
    const set = decodedSet(bytes, actors)
    if (set instanceof SunwiseError) return { nodeId, error: set.code }
    if (set.versions.length === 0) return { nodeId, values: 0, isDurable }
    const valuesOf = bucket.conflict === 'merge' ? mergedVersions : liveVersions
    const values = valuesOf(set, clock.epochMs())?.length
    if (values === undefined) return { nodeId, error: 'INTERNAL' }
    return { nodeId, etag: digestText(digest(set, actors)), values, isDurable }
  }
}
