/** Implements `Replica` with the shards of this node. */
import { SunwiseError } from '../../base/errors.ts'
import { CompareVerb } from '../../shard/command.ts'
import type { ReplicaListRequest } from '../../shard/command-codec.ts'
import { withOutcome } from '../quorum.ts'
import type { Callback } from '../requests.ts'
import type { Acceptor } from './acceptor.ts'
import type { LocalShards, StoredPage } from './local-shards.ts'
import type { CompareRequest, CompareResponse } from './partition-messages.ts'
import type {
  HintSink,
  MergeGroupRequest,
  MergeRequest,
  MergeResponse,
  MergeResult,
  Replica,
  ReplicaCall,
  ReplicaReadRequest,
  ReplicaReadResponse,
  ReplicaWriteRequest,
  ReplicaWriteResponse,
} from './replica.ts'
import { mergeEach } from './replica.ts'

export type OwnReplicaOptions = {
  readonly localShards: Pick<LocalShards, 'write' | 'read' | 'merge' | 'list' | 'compare' | 'isResyncing'>
  readonly hints: Pick<HintSink, 'keep'>
  /** Undefined outside of a cluster, where no request has a term. */
  readonly promises?: Pick<Acceptor, 'of' | 'admit' | 'prepare'>
}

const nothing = new Uint8Array(0)

export class OwnReplica implements Replica {
  readonly #shards: OwnReplicaOptions['localShards']
  readonly #hints: OwnReplicaOptions['hints']
  readonly #promises: OwnReplicaOptions['promises']

  constructor({ localShards, hints, promises }: OwnReplicaOptions) {
    this.#shards = localShards
    this.#hints = hints
    this.#promises = promises
  }

  /** Returns whether a partition lost data that is not restored yet. */
  isResyncing(partition: number): boolean {
    return this.#shards.isResyncing(partition)
  }

  write(request: ReplicaWriteRequest, call: ReplicaCall, done: Callback<ReplicaWriteResponse>): void {
    const isResyncing = this.isResyncing(request.partition)
    this.#shards.write(request, call.timeoutMs, (error, written) => {
      if (written === undefined) return done(error, undefined)
      const { set, isDurable, closedMs, hadValue } = written
      done(undefined, { set, isDurable, closedMs, hadValue, isResyncing })
    })
  }

  /** Reads a key. Unlike a remote replica, it returns the set even if the digest would do. */
  read(
    request: ReplicaReadRequest,
    { purpose, timeoutMs }: ReplicaCall,
    done: Callback<ReplicaReadResponse & { set: Uint8Array }>,
  ): void {
    const { bucketId, key, term } = request
    if (term !== undefined) return this.#readInTerm(request, term, timeoutMs, done)
    this.#shards.read(bucketId, key, timeoutMs, done, purpose === 'repair')
  }

  #readInTerm(
    { partition, bucketId, key }: ReplicaReadRequest,
    term: number,
    timeoutMs: number,
    done: Callback<ReplicaReadResponse & { set: Uint8Array }>,
  ): void {
    const promises = this.#promises!
    promises.prepare(partition, term, (problem) => {
      if (problem !== undefined) return done(withOutcome(problem, 'none'), undefined)
      this.#shards.read(bucketId, key, timeoutMs, (error, held) => {
        // Read the promise after the record. The reported promise is then at least the one that
        // held when the record was read.
        const promised = promises.of(partition)
        done(error, held && { set: held.set, isDurable: held.isDurable, promised })
      })
    })
  }

  /**
   * Merges a leader's record. A later leader may have read the key before the record became
   * visible, so the promise is checked again at the end. If that check fails, the record still
   * stays, like one that repair has brought.
   */
  #accept(request: MergeRequest, term: number, timeoutMs: number, done: Callback<MergeResponse>): void {
    const { partition, bucketId, key, set } = request
    const refusal = (): SunwiseError | undefined =>
      this.isResyncing(partition) ? lostPromises(partition) : this.#promises!.admit(partition, term)
    const before = refusal()
    if (before !== undefined) return done(before, undefined)
    this.#shards.merge(bucketId, key, set, false, 'sync', timeoutMs, (error, merged) => {
      const after = error ?? refusal()
      done(after, after === undefined ? merged : undefined)
    })
  }

  /** With the `dotSet` of the set's source, also removes the versions that were deleted there. */
  merge(request: MergeRequest, call: ReplicaCall, done: Callback<MergeResponse>, dotSet?: Uint8Array): void {
    const { partition, bucketId, key, set, isChecked = false, durability, hintFor, term } = request
    if (term !== undefined) return this.#accept(request, term, call.timeoutMs, done)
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

  mergeGroup(request: MergeGroupRequest, call: ReplicaCall, done: Callback<readonly MergeResult[]>): void {
    const { entries, ...common } = request
    mergeEach(
      entries,
      ({ partition, key, set, term }, merged) => this.merge({ ...common, partition, key, set, term }, call, merged),
      (results) => done(undefined, results),
    )
  }

  page(request: ReplicaListRequest, call: ReplicaCall, done: Callback<StoredPage>): void {
    this.#shards.list(request, call.timeoutMs, done)
  }

  /**
   * Reads the dot set before the tree. So a peer that merges everything in the tree has everything
   * that the dot set covers. The shard gets all commands at once, because waking it costs more than
   * a response. It responds in order.
   */
  compare(request: CompareRequest, { timeoutMs }: ReplicaCall, done: Callback<CompareResponse>): void {
    const { partition } = request
    const isResyncing = this.isResyncing(partition)
    let dotSet: Uint8Array = nothing
    let stable: Uint8Array = nothing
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
        stable = bytes
      })
    }
    query(CompareVerb[request.of], request.numbers, (result) => end(undefined, { result, dotSet, stable, isResyncing }))
  }

  attest(partitions: readonly number[], { timeoutMs }: ReplicaCall, done: Callback<readonly Uint8Array[]>): void {
    const attested: Uint8Array[] = partitions.map(() => nothing)
    let left = partitions.length
    for (const [index, partition] of partitions.entries()) {
      this.#shards.compare(CompareVerb.attest, partition, nothing, timeoutMs, (_error, bytes) => {
        // This thread may know of a loss before the shard does.
        if (bytes !== undefined && !this.isResyncing(partition)) attested[index] = bytes
        if (--left === 0) done(undefined, attested)
      })
    }
  }
}

function lostPromises(partition: number): SunwiseError {
  return new SunwiseError(
    'RESYNCING',
    `Partition ${partition} may have lost promises on this node and is being repaired`,
  )
}

function noDotSet(partition: number): SunwiseError {
  const message = `Cannot compare partition ${partition}: its shard does not know of other replicas yet`
  return new SunwiseError('NOT_READY', message, { outcome: 'none' })
}
