/**
 * Implements `Replica` with messages to another node. Each request carries this node's epoch and
 * the partition's minEpoch, the oldest epoch at which it may be served. So the other node can
 * refuse it if their topologies are too far apart. Every error is a `CallError` (peer-calls.ts).
 */

import { Limits } from '../../config.ts'
import type { Handler, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { ReplicaListRequest } from '../../engine/shard/list-codec.ts'
import { decodePage, encodeList } from '../../engine/shard/list-codec.ts'
import type { Clock } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import type { Acceptor } from './acceptor.ts'
import type { StoredPage } from './local-lists.ts'
import type { LocalShards } from './local-shards.ts'
import type { AttestResponse, CompareRequest, CompareResponse, Summary, SummaryRequest } from './partition-messages.ts'
import { type PeerCalls, refusedBy } from './peer-calls.ts'
import type { PeerPackets } from './peer-packets.ts'
import { Replica, type ReplicaCall } from './replica.ts'
import type { ReplicaMap } from './replica-map.ts'

export type RemoteReplicaOptions = {
  readonly clock: Clock
  readonly packets: Pick<PeerPackets, 'submit'>
  readonly calls: Pick<PeerCalls, 'request'>
  readonly replicaMap: () => Pick<ReplicaMap, 'epoch' | 'epochsAt'>
  readonly promisedTerms: Pick<Acceptor, 'adopt'>
  readonly localShards: Pick<LocalShards, 'isResyncing'>
}

export class RemoteReplica extends Replica {
  protected readonly isRemote = true
  readonly #node: string
  readonly #options: RemoteReplicaOptions

  constructor(node: string, options: RemoteReplicaOptions) {
    super(options.clock)
    this.#node = node
    this.#options = options
  }

  submit(frame: RequestFrame, handler: Handler, token: number): void {
    this.#options.packets.submit(this.#node, frame, handler, token)
  }

  page(request: ReplicaListRequest, call: ReplicaCall, done: Callback<StoredPage>): void {
    this.call(encodeList(request), call, (result) => {
      if (!(result instanceof ResponseFrame)) return done(result, undefined)
      const page = decodePage(result, request.borrows)
      // `end` becomes the key at which the next request starts, so it must not be longer than a
      // key.
      if ((page.end?.length ?? 0) > Limits.keyBytesMax)
        return done(refusedBy(this.#node, { code: 'INTERNAL', outcome: 'none' }), undefined)
      const isDurable = result.has(ResponseFlag.durable)
      done(undefined, { ...page, isDurable, isCongested: result.has(ResponseFlag.congested) })
    })
  }

  /**
   * Also restores promises: the terms below which this replica refuses leaders. If this node has
   * lost the data of a partition, it has lost its promises too, and could accept records from a
   * deposed leader. So it stores the peer's highest term before it uses the peer's summary. If that
   * fails, the summary is left out, so that the resync cannot end without the promise.
   */
  summarize(requests: readonly SummaryRequest[], call: ReplicaCall, done: Callback<readonly Summary[]>): void {
    const { calls, localShards, promisedTerms } = this.#options
    const partitions = requests.map(({ partition }) => partition)
    const message = { ...this.#headOf(partitions, call), type: 'summarize', requests } as const
    calls.request(this.#node, message, call, (error, response) => {
      if (response === undefined) return done(error, undefined)
      const summaries: Summary[] = []
      // The extra 1 is for the last `settle`, which ends the call even if there are no summaries.
      let left = response.summaries.length + 1
      const settle = (summary?: Summary): void => {
        if (summary !== undefined) summaries.push(summary)
        if (--left === 0) done(undefined, summaries)
      }
      for (const summary of response.summaries) {
        const { partition, promised } = summary
        if (!localShards.isResyncing(partition)) settle(summary)
        else promisedTerms.adopt(partition, promised, (failure) => settle(failure === undefined ? summary : undefined))
      }
      settle()
    })
  }

  compare(request: CompareRequest, call: ReplicaCall, done: Callback<CompareResponse>): void {
    const message = { ...request, ...this.#headOf([request.partition], call), type: 'compare' } as const
    this.#options.calls.request(this.#node, message, call, done)
  }

  attest(partitions: readonly number[], call: ReplicaCall, done: Callback<AttestResponse>): void {
    const message = { ...this.#headOf(partitions, call), type: 'attest', partitions } as const
    this.#options.calls.request(this.#node, message, call, done)
  }

  #headOf(partitions: readonly number[], { timeoutMs }: ReplicaCall) {
    const replicaMap = this.#options.replicaMap()
    const minEpoch = partitions.reduce((highest, each) => Math.max(highest, replicaMap.epochsAt(each).minEpoch), 0)
    return { epoch: replicaMap.epoch, minEpoch, timeoutMs }
  }
}
