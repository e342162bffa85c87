/**
 * Implements `Replica` with messages to another node. Each request carries this node's epoch and
 * the partition's minEpoch, so the other node can refuse it if their topologies are too far apart.
 * Every error is a `CallError` (peer-calls.ts).
 */
import { SunwiseError } from '../../base/errors.ts'
import type { ReplicaListRequest } from '../../shard/command-codec.ts'
import type { Callback, Receipt } from '../requests.ts'
import type { Acceptor } from './acceptor.ts'
import type { LocalShards, StoredPage } from './local-shards.ts'
import type { CompareRequest, CompareResponse, PeerFailure } from './partition-messages.ts'
import { type PeerCalls, refusedBy } from './peer-calls.ts'
import type { ForwardResponseMessage, MergeResponseMessage } from './peer-message.ts'
import type {
  ConfirmRequest,
  ConfirmResponse,
  LeaderResponse,
  LeadRequest,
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
import type { Routing } from './routing.ts'

export type RemoteReplicaOptions = {
  readonly calls: Pick<PeerCalls, 'request'>
  readonly routing: () => Pick<Routing, 'epoch' | 'epochsAt'>
  /** Learns the terms of other nodes. */
  readonly promises: Pick<Acceptor, 'learn' | 'adopt'>
  readonly localShards: Pick<LocalShards, 'isResyncing'>
}

const noResult: PeerFailure = { code: 'INTERNAL', outcome: 'unknown' }

export class RemoteReplica implements Replica {
  readonly #node: string
  readonly #options: RemoteReplicaOptions

  constructor(node: string, options: RemoteReplicaOptions) {
    this.#node = node
    this.#options = options
  }

  write(request: ReplicaWriteRequest, call: ReplicaCall, done: Callback<ReplicaWriteResponse>): void {
    const { calls, routing } = this.#options
    const { partition, bucketId, key, mutation, versionSetBytesMax, durability } = request
    const { epoch, minEpoch } = routing().epochsAt(partition)
    const { timeoutMs } = call
    calls.request(
      this.#node,
      { type: 'write', epoch, minEpoch, timeoutMs, bucketId, versionSetBytesMax, durability, key, mutation },
      call,
      done,
    )
  }

  read(
    { partition, bucketId, key, wantsSet, term }: ReplicaReadRequest,
    call: ReplicaCall,
    done: Callback<ReplicaReadResponse>,
  ): void {
    const { calls, routing } = this.#options
    const { epoch, minEpoch } = routing().epochsAt(partition)
    const { timeoutMs } = call
    calls.request(
      this.#node,
      { type: 'read', epoch, minEpoch, timeoutMs, bucketId, key, wantsSet, term },
      call,
      term === undefined ? done : this.#learning(partition, done),
    )
  }

  /** Compares the digests of a group of keys. */
  confirm({ epoch, bucketId, digests }: ConfirmRequest, call: ReplicaCall, done: Callback<ConfirmResponse>): void {
    const message = {
      type: 'confirm',
      epoch,
      minEpoch: epoch,
      timeoutMs: call.timeoutMs,
      bucketId,
      digests,
    } as const
    this.#options.calls.request(this.#node, message, call, done)
  }

  merge(request: MergeRequest, call: ReplicaCall, done: Callback<MergeResponse>): void {
    const { bucketId, durability, isChecked, hintFor } = request
    this.mergeGroup({ bucketId, durability, isChecked, hintFor, entries: [request] }, call, (error, results) => {
      const result = error ?? results![0]!
      if (result instanceof SunwiseError) done(result, undefined)
      else done(undefined, result)
    })
  }

  mergeGroup(request: MergeGroupRequest, call: ReplicaCall, done: Callback<readonly MergeResult[]>): void {
    const { bucketId, isChecked = false, durability, hintFor, entries } = request
    const routing = this.#options.routing()
    const partitions = entries.map(({ partition }) => partition)
    const { epoch } = routing
    const minEpoch = minEpochOf(routing, partitions)
    const { timeoutMs } = call
    this.#options.calls.request(
      this.#node,
      { type: 'merge', epoch, minEpoch, timeoutMs, bucketId, isChecked, durability, entries, hintFor },
      call,
      (error, response) => done(error, response && this.#resultsOf(partitions, call, response)),
    )
  }

  #resultsOf(
    partitions: readonly number[],
    call: ReplicaCall,
    { results, credit }: MergeResponseMessage,
  ): MergeResult[] {
    return partitions.map((partition, at) => {
      const result = results[at] ?? noResult
      if (!('code' in result)) return call.purpose === 'handoff' ? { ...result, credit } : result
      if (result.term !== undefined) this.#options.promises.learn(partition, result.term)
      return refusedBy(this.#node, result, credit)
    })
  }

  page(request: ReplicaListRequest, call: ReplicaCall, done: Callback<StoredPage>): void {
    this.#options.calls.request(
      this.#node,
      { ...request, ...this.#headOf(request.partitions, call), type: 'list' },
      call,
      done,
    )
  }

  /**
   * A replica that lost data lost its promises, too. So it adopts the promises of the replicas that
   * refill it.
   */
  compare(request: CompareRequest, call: ReplicaCall, done: Callback<CompareResponse>): void {
    const { calls, localShards, promises } = this.#options
    const { partition } = request
    const message = { ...request, ...this.#headOf([partition], call), type: 'compare' } as const
    calls.request(this.#node, message, call, (error, response) => {
      if (response === undefined || !localShards.isResyncing(partition)) return done(error, response)
      promises.adopt(partition, response.promised, (failure) =>
        done(failure, failure === undefined ? response : undefined),
      )
    })
  }

  attest(partitions: readonly number[], call: ReplicaCall, done: Callback<readonly Uint8Array[]>): void {
    const message = { ...this.#headOf(partitions, call), type: 'attest', partitions } as const
    this.#options.calls.request(this.#node, message, call, (error, response) => done(error, response?.attested))
  }

  #headOf(partitions: readonly number[], { timeoutMs }: ReplicaCall) {
    const routing = this.#options.routing()
    return { epoch: routing.epoch, minEpoch: minEpochOf(routing, partitions), timeoutMs }
  }

  /** Asks the node to run a request as the leader of its partition. */
  lead(
    { partition, bucketId, request, term, silent, untilMs }: LeadRequest,
    call: ReplicaCall,
    done: Callback<LeaderResponse>,
  ): void {
    const { calls, routing } = this.#options
    const { epoch, minEpoch } = routing().epochsAt(partition)
    const { timeoutMs } = call
    calls.request(
      this.#node,
      { type: 'forward', epoch, minEpoch, timeoutMs, partition, bucketId, request, term, silent, untilMs },
      call,
      this.#learning<ForwardResponseMessage>(partition, (error, leaderResponse) =>
        done(error, leaderResponse && { response: leaderResponse.response, receipt: receiptOf(leaderResponse) }),
      ),
    )
  }

  #learning<Response>(partition: number, done: Callback<Response>): Callback<Response> {
    return (error, response) => {
      const term = error?.extra?.['term']
      if (typeof term === 'number') this.#options.promises.learn(partition, term)
      done(error, response)
    }
  }
}

function minEpochOf(routing: Pick<Routing, 'epochsAt'>, partitions: readonly number[]): number {
  return partitions.reduce((highest, partition) => Math.max(highest, routing.epochsAt(partition).minEpoch), 0)
}

function receiptOf({ acks, replicas, epoch }: ForwardResponseMessage): Receipt {
  const nodes = acks.map((node) => ({ node, isFallback: false, isDurable: true }))
  return { acks: acks.length, replicas, sloppy: false, durable: true, epoch, nodes }
}
