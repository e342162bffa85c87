/**
 * Serves the calls of other nodes about whole partitions (remote-replica.ts) from this node's own
 * replica. A request fails with WRONG_EPOCH, before anything is done, if the nodes disagree on the
 * replicas of the partition.
 */
import { noBytes } from '../../base/bytes.ts'
import { messageBytesMax } from '../../base/codec.ts'
import { SunwiseError } from '../../base/errors.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import { resyncGenerationIn } from '../../engine/shard/command-codec.ts'
import type { Callback } from '../../model/requests.ts'
import { wrongEpoch } from '../request-errors.ts'
import type { Acceptor } from './acceptor.ts'
import type { LocalShards } from './local-shards.ts'
import {
  encodePartitionMessage,
  type PartitionRequest,
  type PartitionResponse,
  partitionFailure,
  type SummaryRequest,
} from './partition-messages.ts'
import type { ReplicaCall } from './replica.ts'
import type { ReplicaMap } from './replica-map.ts'
import type { Replicas } from './replicas.ts'

export type ReplicaServerOptions = {
  readonly promisedTerms: Pick<Acceptor, 'highestOf'>
  /** Returns a random number that changes with each start of the node. */
  readonly bootId: () => number
  readonly replicas: Pick<Replicas, 'own'>
  readonly localShards: Pick<LocalShards, 'compare'>
  /** Called if another node needs a partition that lost data here. Its resync then starts at once. */
  readonly repairFirst: (partition: number) => void
  /** Whether a transfer is filling the partition on this node. */
  readonly isCopying: (partition: number) => boolean
  /** Returns how many times this node dropped or resynced a partition in this process run. */
  readonly resetsOf: (partition: number) => number
  /** See `AttestResponse`. */
  readonly handedOverEpoch: () => number
  readonly replicaMap: () => ReplicaMap
  readonly send: (node: string, bytes: Uint8Array) => boolean
}

/**
 * A response leaves out the summaries beyond this size. Their caller requests them again. The other
 * half of a message is left for the fields that are not counted.
 */
const summariesBytesMax = messageBytesMax / 2

export class ReplicaServer {
  readonly #options: ReplicaServerOptions

  constructor(options: ReplicaServerOptions) {
    this.#options = options
  }

  receive(from: string, message: PartitionRequest): void {
    const call = { purpose: message.purpose ?? 'client', timeoutMs: message.timeoutMs } as const
    if (message.type === 'attest') this.#attest(from, message, call)
    else if (message.type === 'summarize') this.#summarize(from, message, call)
    else this.#compare(from, message, call)
  }

  /** Returns why this node does not serve a request for a partition, or undefined if it does. */
  #refusal(message: PartitionRequest, partition: number): SunwiseError | undefined {
    const replicaMap = this.#options.replicaMap()
    return replicaMap.accepts(message, partition) && replicaMap.holds(partition) ? undefined : wrongEpoch()
  }

  #attest(from: string, message: PartitionRequest<'attest'>, call: ReplicaCall): void {
    this.#options.replicas.own.attest(message.partitions, call, (error, all) => {
      if (all === undefined) return this.#fail(from, message, error!)
      // No bytes mean that this node cannot attest the partition. So one partition that has moved
      // does not fail the request for the others.
      const attested = message.partitions.map((each, index) =>
        this.#refusal(message, each) ? noBytes : all.attested[index]!,
      )
      const handedOverEpoch = this.#options.handedOverEpoch()
      this.#respond(from, { ...this.#headOf(message), type: 'attestResponse', attested, handedOverEpoch })
    })
  }

  /**
   * Returns why this node does not compare a partition now. It refuses while a transfer fills the
   * partition, because each table that arrives would need a new hash tree. A resyncing caller is
   * served anyway: the transfer may be waiting for that resync, and neither would ever end.
   */
  #whyNotCompared(message: PartitionRequest, { partition, isResyncing }: SummaryRequest): SunwiseError | undefined {
    const isFilling = !isResyncing && this.#options.isCopying(partition)
    return this.#refusal(message, partition) ?? (isFilling ? notCompared(partition) : undefined)
  }

  #summarize(from: string, message: PartitionRequest<'summarize'>, call: ReplicaCall): void {
    const { replicas, repairFirst, promisedTerms } = this.#options
    const requests = message.requests.filter((request) => this.#whyNotCompared(message, request) === undefined)
    for (const { partition } of requests) if (replicas.own.isResyncing(partition)) repairFirst(partition)
    const runs = new Map(requests.map(({ partition }) => [partition, this.#runOf(partition)]))
    replicas.own.summarize(requests, call, (_error, all = []) => {
      let bytes = 0
      const summaries = all.flatMap((summary) => {
        const { partition, generation, stable, dotSet } = summary
        const run = this.#runOf(partition)
        bytes += stable.length + dotSet.length
        // The boot id of a partition changes whenever this node may have lost data of it. If the
        // partition was reset during the query, its old summary must not get the new id, or the
        // peer would take the lost keys for deleted.
        if (run !== runs.get(partition) || bytes > summariesBytesMax) return []
        return { ...summary, bootId: (run + generation) >>> 0, promised: promisedTerms.highestOf(partition) }
      })
      this.#respond(from, { ...this.#headOf(message), type: 'summarizeResponse', summaries })
    })
  }

  /**
   * The boot id is read after the tree. If data was lost since the peer got the dot set, it then
   * differs, and the peer does not treat the missing keys as deleted.
   */
  #compare(from: string, message: PartitionRequest<'compare'>, call: ReplicaCall): void {
    const refusal = this.#whyNotCompared(message, message)
    if (refusal !== undefined) return this.#fail(from, message, refusal)
    this.#options.replicas.own.compare(message, call, (error, response) => {
      if (response === undefined) return this.#fail(from, message, error!)
      this.bootIdOf(message.partition, message.timeoutMs, (failed, bootId) => {
        if (bootId === undefined) this.#fail(from, message, failed!)
        else this.#respond(from, { ...this.#headOf(message), type: 'compareResponse', ...response, bootId })
      })
    })
  }

  /**
   * Computes `bootId` from `#runOf`, and from the shard's `generation`, which identifies the data
   * loss that the partition is recovering from. Fails with NOT_READY if `#runOf` changes during the
   * query, because the shard's response may predate the change.
   */
  bootIdOf(partition: number, timeoutMs: number, done: Callback<number>): void {
    const run = this.#runOf(partition)
    this.#options.localShards.compare(CompareVerb.resync, partition, noBytes, timeoutMs, (error, bytes) => {
      if (bytes === undefined) done(error, undefined)
      else if (this.#runOf(partition) !== run) done(notCompared(partition), undefined)
      else done(undefined, (run + resyncGenerationIn(bytes)) >>> 0)
    })
  }

  /** Returns a number that changes when this node or a shard starts, and when the partition is dropped or resynced. */
  #runOf(partition: number): number {
    const { bootId, resetsOf } = this.#options
    // The large odd factor keeps one more reset from cancelling out a small change of the
    // generation, which the callers add.
    return (bootId() + Math.imul(resetsOf(partition), 0x9e37_79b1)) >>> 0
  }

  /** Returns the head of a response. */
  #headOf({ requestId }: PartitionRequest) {
    return { requestId, epoch: this.#options.replicaMap().epoch }
  }

  #fail(to: string, { requestId }: PartitionRequest, error: SunwiseError): void {
    this.#respond(to, partitionFailure(requestId, this.#options.replicaMap().epoch, error))
  }

  /** Sends a response. If the send queue is too full for its data, a short failure may still fit. */
  #respond(to: string, message: PartitionResponse): void {
    if (this.#options.send(to, encodePartitionMessage(message)) || message.type === 'failure') return
    this.#respond(to, partitionFailure(message.requestId, message.epoch, { code: 'OVERLOADED', outcome: 'none' }))
  }
}

export function notCompared(partition: number): SunwiseError {
  const message = `Partition ${partition} may have lost data and must be repaired first`
  return new SunwiseError('NOT_READY', message, { outcome: 'none' })
}
