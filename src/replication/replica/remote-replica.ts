/**
 * Implements `Replica` with messages to another node. Each request carries this node's epoch and
 * the partition's minEpoch, so the other node can refuse it if their topologies are too far apart.
 * Every error is a `CallError` (peer-calls.ts).
 */
import { partitionOfKey } from '../../cluster/slots.ts'
import type { ReplicaListRequest } from '../../shard/command-codec.ts'
import type { Callback } from '../requests.ts'
import type { StoredPage } from './local-shards.ts'
import type { PeerCalls, PeerRequest } from './peer-calls.ts'
import type { ForwardResponseMessage } from './peer-message.ts'
import type {
  Call,
  CompareRequest,
  CompareResponse,
  MergeRequest,
  MergeResponse,
  ReadRequest,
  Replica,
  ReplicaReadResponse,
  ReplicaWriteResponse,
  WriteRequest,
} from './replica.ts'
import type { Routing } from './routing.ts'

export type RemoteReplicaOptions = {
  readonly calls: Pick<PeerCalls, 'request'>
  readonly routing: () => Pick<Routing, 'epoch' | 'epochsAt'>
}

/** A client's request for another node to coordinate. */
export type ForwardRequest = Omit<PeerRequest<'forward'>, 'type' | 'epoch' | 'minEpoch' | 'timeoutMs'>

export class RemoteReplica implements Replica {
  readonly #node: string
  readonly #options: RemoteReplicaOptions

  constructor(node: string, options: RemoteReplicaOptions) {
    this.#node = node
    this.#options = options
  }

  write(request: WriteRequest, call: Call, done: Callback<ReplicaWriteResponse>): void {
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
    { partition, bucketId, key, wantsSet, dots }: ReadRequest,
    call: Call,
    done: Callback<ReplicaReadResponse>,
  ): void {
    const { calls, routing } = this.#options
    const { epoch, minEpoch } = routing().epochsAt(partition)
    const { timeoutMs } = call
    calls.request(this.#node, { type: 'read', epoch, minEpoch, timeoutMs, bucketId, key, wantsSet, dots }, call, done)
  }

  merge(request: MergeRequest, call: Call, done: Callback<MergeResponse>): void {
    const { calls, routing } = this.#options
    const { partition, bucketId, key, set, isChecked = false, durability, hintFor } = request
    const { epoch, minEpoch } = routing().epochsAt(partition)
    const { timeoutMs } = call
    calls.request(
      this.#node,
      { type: 'merge', epoch, minEpoch, timeoutMs, bucketId, isChecked, durability, key, set, hintFor },
      call,
      done,
    )
  }

  page(request: ReplicaListRequest, call: Call, done: Callback<StoredPage>): void {
    const { calls, routing } = this.#options
    const { epoch } = routing()
    const minEpoch = Math.max(...request.partitions.map((partition) => routing().epochsAt(partition).minEpoch))
    calls.request(this.#node, { ...request, type: 'list', epoch, minEpoch, timeoutMs: call.timeoutMs }, call, done)
  }

  compare(request: CompareRequest, call: Call, done: Callback<CompareResponse>): void {
    const { calls, routing } = this.#options
    const { epoch, minEpoch } = routing().epochsAt(request.partition)
    calls.request(this.#node, { ...request, type: 'compare', epoch, minEpoch, timeoutMs: call.timeoutMs }, call, done)
  }

  /** Asks the node to coordinate a conditional write (coordinator/forwards.ts). */
  forward(request: ForwardRequest, call: Call, done: Callback<ForwardResponseMessage>): void {
    const { calls, routing } = this.#options
    const { epoch, minEpoch } = routing().epochsAt(partitionOfKey(request.key))
    calls.request(this.#node, { ...request, type: 'forward', epoch, minEpoch, timeoutMs: call.timeoutMs }, call, done)
  }
}
