/** Implements `Replica` with the shards of this node. */
import { SunwiseError } from '../../base/errors.ts'
import { CompareVerb } from '../../shard/command.ts'
import type { ReplicaListRequest } from '../../shard/command-codec.ts'
import { ActorRegistry } from '../../versions/actor-registry.ts'
import type { Callback } from '../requests.ts'
import type { LocalShards, StoredPage } from './local-shards.ts'
import type {
  Call,
  CompareRequest,
  CompareResponse,
  HintSink,
  MergeRequest,
  MergeResponse,
  ReadRequest,
  Replica,
  ReplicaReadResponse,
  ReplicaWriteResponse,
  WriteRequest,
} from './replica.ts'
import { readWithSeen } from './seen-dots.ts'

export type OwnReplicaOptions = {
  readonly localShards: Pick<LocalShards, 'write' | 'read' | 'merge' | 'list' | 'compare' | 'isResyncing'>
  readonly hints: Pick<HintSink, 'keep'>
}

const nothing = new Uint8Array(0)

export class OwnReplica implements Replica {
  readonly #shards: OwnReplicaOptions['localShards']
  readonly #hints: OwnReplicaOptions['hints']
  readonly #actors = new ActorRegistry()

  constructor({ localShards, hints }: OwnReplicaOptions) {
    this.#shards = localShards
    this.#hints = hints
  }

  /** Returns whether a partition lost data that is not restored yet. */
  isResyncing(partition: number): boolean {
    return this.#shards.isResyncing(partition)
  }

  write(request: WriteRequest, call: Call, done: Callback<ReplicaWriteResponse>): void {
    const isResyncing = this.isResyncing(request.partition)
    this.#shards.write(request, call.timeoutMs, (error, written) => {
      if (written === undefined) return done(error, undefined)
      const { set, isDurable, closedMs } = written
      done(undefined, { set, isDurable, closedMs, isResyncing })
    })
  }

  /** Always returns the set. */
  read(
    request: ReadRequest,
    { purpose, timeoutMs }: Call,
    done: Callback<ReplicaReadResponse & { set: Uint8Array }>,
  ): void {
    const { bucketId, key, dots } = request
    if (dots === undefined) return this.#shards.read(bucketId, key, timeoutMs, done, purpose === 'repair')
    readWithSeen(this.#shards, this.#actors, request, dots, timeoutMs, (error, existing, seen) =>
      done(error, existing && { ...existing, seen }),
    )
  }

  /** With the `dotSet` of the set's source, also removes the versions that were deleted there. */
  merge(request: MergeRequest, call: Call, done: Callback<MergeResponse>, dotSet?: Uint8Array): void {
    const { partition, bucketId, key, set, isChecked = false, durability, hintFor } = request
    if (hintFor === undefined) {
      const respond: typeof done =
        isChecked && this.isResyncing(partition)
          ? (error, merged) => done(error, merged && { ...merged, isResyncing: true })
          : done
      return this.#shards.merge(bucketId, key, set, isChecked, durability, call.timeoutMs, respond, dotSet)
    }
    this.#hints.keep(hintFor, bucketId, key, set, durability, (error, isDurable) =>
      done(error, error === undefined ? { isDurable } : undefined),
    )
  }

  page(request: ReplicaListRequest, call: Call, done: Callback<StoredPage>): void {
    this.#shards.list(request, call.timeoutMs, done)
  }

  /**
   * Reads the dot set before the tree. So a peer that merges everything in the tree has everything
   * that the dot set covers. The shard gets all commands at once, because waking it costs more than
   * a response. It responds in order.
   */
  compare(request: CompareRequest, { timeoutMs }: Call, done: Callback<CompareResponse>): void {
    const { partition } = request
    const isResyncing = this.isResyncing(partition)
    let dotSet: Uint8Array = nothing
    let attested: Uint8Array = nothing
    let isEnded = false
    const end: Callback<CompareResponse> = (error, response) => {
      if (isEnded) return
      isEnded = true
      done(error, response)
    }
    const query = (verb: number, payload: Uint8Array, use: (bytes: Uint8Array) => void): void =>
      this.#shards.compare(verb, partition, payload, timeoutMs, (error, bytes) =>
        bytes === undefined ? end(error, undefined) : use(bytes),
      )
    if (request.wantsDotSet) {
      query(CompareVerb.dotSet, nothing, (bytes) => {
        dotSet = bytes
        if (bytes.length === 0) end(noDotSet(partition), undefined)
      })
      // Both sides first learn what is stable, so that their trees leave out the same deletes.
      query(CompareVerb.joinStable, request.stable, (bytes) => {
        attested = bytes
      })
    }
    query(CompareVerb[request.of], request.numbers, (result) =>
      end(undefined, { result, dotSet, attested, isResyncing }),
    )
  }
}

function noDotSet(partition: number): SunwiseError {
  const message = `Cannot compare partition ${partition}: its shard does not know of other replicas yet`
  return new SunwiseError('NOT_READY', message, { outcome: 'none' })
}
