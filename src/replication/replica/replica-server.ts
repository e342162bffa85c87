/**
 * Serves the calls of other nodes about whole partitions (remote-replica.ts) from this node's own
 * replica. A request fails with WRONG_EPOCH, before anything is done, if the nodes disagree on who
 * holds the partition.
 */
import { ByteReader, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { Clock, Crc32 } from '../../env.ts'
import { CompareVerb } from '../../shard/command.ts'
import { bucketNotHere, wrongEpoch } from '../quorum.ts'
import type { Callback } from '../requests.ts'
import type { Acceptor } from './acceptor.ts'
import type { Congestion } from './congestion.ts'
import { type LocalShards, upTo } from './local-shards.ts'
import {
  encodePartitionMessage,
  type PartitionRequest,
  type PartitionResponse,
  partitionFailure,
} from './partition-messages.ts'
import type { ReplicaCall } from './replica.ts'
import type { Replicas } from './replicas.ts'
import type { Routing } from './routing.ts'

export type ReplicaServerOptions = {
  readonly clock: Clock
  readonly crc32: Crc32
  readonly promises: Pick<Acceptor, 'highestOf'>
  /** Returns a random number that changes with each start of the node. */
  readonly bootId: () => number
  readonly replicas: Pick<Replicas, 'own'>
  readonly localShards: Pick<LocalShards, 'compare'>
  readonly congestion: Congestion
  /** Called if another node needs a partition that lost data here. It is then compared at once. */
  readonly repairFirst: (partition: number) => void
  /** Returns how many times this node dropped a partition in this run. */
  readonly dropsOf: (partition: number) => number
  /** See `AttestResponse`. */
  readonly handedOverEpoch: () => number
  /**
   * Returns whether a deleted bucket had this id. A bucket that this node has not learned of yet is
   * served like any other.
   */
  readonly isRetiredBucket: (id: number) => boolean
  readonly routing: () => Routing
  readonly send: (node: string, bytes: Uint8Array) => boolean
}

export class ReplicaServer {
  readonly #options: ReplicaServerOptions

  constructor(options: ReplicaServerOptions) {
    this.#options = options
  }

  receive(from: string, message: PartitionRequest): void {
    const call = { purpose: message.purpose ?? 'client', timeoutMs: message.timeoutMs } as const
    if (message.type === 'list') this.#page(from, message, call)
    else if (message.type === 'attest') this.#attest(from, message, call)
    else this.#compare(from, message, call)
  }

  /** Returns why this node does not serve a request for a partition, or undefined if it does. */
  #refusal(message: PartitionRequest, partition: number): SunwiseError | undefined {
    const routing = this.#options.routing()
    if (!routing.accepts(message, partition) || !routing.holds(partition)) return wrongEpoch()
    if (message.type !== 'list' || !this.#options.isRetiredBucket(message.bucketId)) return undefined
    return bucketNotHere(message.bucketId, true)
  }

  #page(from: string, message: PartitionRequest<'list'>, call: ReplicaCall): void {
    const refusal = this.#refusal(message, message.partitions[0]!)
    if (refusal !== undefined) return this.#fail(from, message, refusal)
    const partitions = upTo(message.partitions, (partition) => this.#refusal(message, partition) !== undefined)
    this.#options.replicas.own.page({ ...message, partitions }, call, (error, page) => {
      if (page === undefined) return this.#fail(from, message, error!)
      const { crc32, congestion, clock } = this.#options
      const ofChunk = call.purpose === 'repair' && {
        checksum: crc32(page.entries, 0, page.entries.length),
        isCongested: congestion.recordChunk(clock.monotonicMs()),
      }
      this.#respond(from, { ...this.#headOf(message), type: 'listResponse', ...page, ...ofChunk })
    })
  }

  #attest(from: string, message: PartitionRequest<'attest'>, call: ReplicaCall): void {
    this.#options.replicas.own.attest(message.partitions, call, (error, all) => {
      if (all === undefined) return this.#fail(from, message, error!)
      const attested = message.partitions.map((each, index) =>
        this.#refusal(message, each) ? noBytes : all.attested[index]!,
      )
      const handedOverEpoch = this.#options.handedOverEpoch()
      this.#respond(from, { ...this.#headOf(message), type: 'attestResponse', attested, handedOverEpoch })
    })
  }

  /**
   * Fails if data was lost between reading the dot set and the tree, because the peer would treat
   * the missing keys as deleted. If data is lost later, the next response has another `bootId`.
   */
  #compare(from: string, message: PartitionRequest<'compare'>, call: ReplicaCall): void {
    const { partition, timeoutMs } = message
    const wantsDotSet = message.stable !== undefined
    const { own } = this.#options.replicas
    const refusal = this.#refusal(message, partition)
    if (refusal !== undefined) return this.#fail(from, message, refusal)
    if (own.isResyncing(partition)) this.#options.repairFirst(partition)
    // The shard responds in order. If this call fails, `before` differs from every boot id.
    let before: number | undefined
    if (wantsDotSet) {
      this.bootIdOf(partition, timeoutMs, (_error, bootId) => {
        before = bootId
      })
    }
    own.compare(message, call, (error, tree) => {
      if (tree === undefined) return this.#fail(from, message, error!)
      this.bootIdOf(partition, timeoutMs, (failed, bootId) => {
        if (bootId === undefined) this.#fail(from, message, failed!)
        else if (wantsDotSet && bootId !== before) this.#fail(from, message, notCompared(partition))
        else {
          const promised = this.#options.promises.highestOf(partition)
          this.#respond(from, { ...this.#headOf(message), type: 'compareResponse', ...tree, bootId, promised })
        }
      })
    })
  }

  /**
   * Computes `bootId` from three inputs: the current run of this node and its shards, the data loss
   * that the partition is recovering from, and how often it was dropped. Each of these may have
   * removed data. Fails with NOT_READY if one changes during the query, because the shard's next
   * responses may predate the change.
   */
  bootIdOf(partition: number, timeoutMs: number, done: Callback<number>): void {
    const { localShards, dropsOf } = this.#options
    const bootId = this.#options.bootId()
    const drops = dropsOf(partition)
    localShards.compare(CompareVerb.resync, partition, noBytes, timeoutMs, (error, bytes) => {
      if (bytes === undefined) done(error, undefined)
      else if (this.#options.bootId() !== bootId || dropsOf(partition) !== drops)
        done(notCompared(partition), undefined)
      else done(undefined, (bootId + Math.imul(drops, 0x9e37_79b1) + new ByteReader(bytes).u32()) >>> 0)
    })
  }

  /** Returns the head of a response. */
  #headOf({ requestId }: PartitionRequest) {
    return { requestId, epoch: this.#options.routing().epoch }
  }

  #fail(to: string, { requestId }: PartitionRequest, error: SunwiseError): void {
    this.#respond(to, partitionFailure(requestId, this.#options.routing().epoch, error))
  }

  /** Sends a response. If the send queue is too full for its data, a short failure may still fit. */
  #respond(to: string, message: PartitionResponse): void {
    const { send } = this.#options
    if (send(to, encodePartitionMessage(message)) || message.type === 'failure') return
    send(
      to,
      encodePartitionMessage(
        partitionFailure(message.requestId, message.epoch, { code: 'OVERLOADED', outcome: 'none' }),
      ),
    )
  }
}

export function notCompared(partition: number): SunwiseError {
  const message = `Partition ${partition} may have lost data and must be repaired first`
  return new SunwiseError('NOT_READY', message, { outcome: 'none' })
}
