/**
 * Implements `Replica` (replica.ts) with the shards of this node, for its own coordinator and for
 * its peers. It also stores the promise of a term before a `prepare` reads its key, keeps hints as
 * a fallback, and makes lists for repair wait for the repair budget. A **promise** binds the
 * replica to refuse the leaders of lower terms, and `prepare` is the read with which a new leader
 * asks for it.
 */
import { keyText, noBytes } from '../../base/bytes.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import { type Durability, DurabilityNumber } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { type Handler, RequestFlag, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import type { ReplicaListRequest } from '../../engine/shard/list-codec.ts'
import { portableBytesAt } from '../../engine/storage/portable-record.ts'
import type { Clock } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import type { Acceptor } from './acceptor.ts'
import type { StoredPage } from './local-lists.ts'
import type { LocalShards } from './local-shards.ts'
import { OwnTrees } from './own-trees.ts'
import type { AttestResponse, CompareRequest, CompareResponse, Summary, SummaryRequest } from './partition-messages.ts'
import { type HintSink, type ReadBudget, Replica, type ReplicaCall } from './replica.ts'

export type OwnReplicaOptions = {
  readonly clock: Clock
  readonly localShards: Pick<LocalShards, 'submit' | 'list' | 'compare' | 'isResyncing'>
  /** These three are undefined outside of a cluster, where no call needs them. */
  readonly budget?: ReadBudget
  readonly hints?: Pick<HintSink, 'keep'>
  readonly promisedTerms?: Pick<Acceptor, 'learn' | 'admit' | 'hasPromised' | 'promise'>
}

export class OwnReplica extends Replica {
  protected readonly isRemote = false
  readonly #shards: OwnReplicaOptions['localShards']
  readonly #hints: OwnReplicaOptions['hints']
  readonly #promisedTerms: OwnReplicaOptions['promisedTerms']
  readonly #budget: OwnReplicaOptions['budget']
  readonly #trees: OwnTrees | undefined

  constructor({ clock, localShards, hints, promisedTerms, budget }: OwnReplicaOptions) {
    super(clock)
    this.#shards = localShards
    this.#hints = hints
    this.#promisedTerms = promisedTerms
    this.#budget = budget
    this.#trees = budget && new OwnTrees(clock, localShards, budget)
  }

  /** Returns whether a partition lost data that is not restored yet. */
  isResyncing(partition: number): boolean {
    return this.#shards.isResyncing(partition)
  }

  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const { kind } = frame
    if (kind === FrameKind.prepare) return this.#prepare(frame, handler, token)
    if (kind === FrameKind.replicate && frame.has(RequestFlag.hint)) return this.#keepHint(frame, handler, token)
    if (kind === FrameKind.read && frame.hasTerm) this.#promisedTerms!.learn(frame.partition, frame.term)
    this.#shards.submit(frame, handler, token)
  }

  /**
   * Reads a key once the request's term is promised durably. If a restart could erase the promise,
   * a former leader could still get a write accepted that the new leader has not seen.
   */
  #prepare(frame: RequestFrame, handler: Handler, token: number): void {
    const promisedTerms = this.#promisedTerms!
    const { partition, term } = frame
    const refusal = promisedTerms.admit(partition, term)
    if (refusal !== undefined) return handler.onResult(refusal, token)
    if (promisedTerms.hasPromised(partition, term)) this.#shards.submit(frame, handler, token)
    else this.#promiseFirst(new RequestFrame().copy(frame), handler, token)
  }

  #promiseFirst(frame: RequestFrame, handler: Handler, token: number): void {
    this.#promisedTerms!.promise(frame.partition, frame.term, (error) => {
      if (error === undefined) this.#shards.submit(frame, handler, token)
      else handler.onResult(withOutcome(error, 'none'), token)
      frame.release()
    })
  }

  /** Stores a hint as a fallback. The body is the record, followed by the name of its target. */
  #keepHint({ bucketId, key, body, durability }: RequestFrame, handler: Handler, token: number): void {
    const end = portableBytesAt(body, 0)
    if (!(end < body.length))
      return handler.onResult(new SunwiseError('UNPROCESSABLE', 'The hint names no replica'), token)
    this.#hints!.keep(
      keyText(body.subarray(end)),
      bucketId,
      key.slice(),
      body.slice(0, end),
      durabilityOfNumber(durability),
      (error, isDurable) =>
        handler.onResult(error ?? new ResponseFrame().create(isDurable ? ResponseFlag.durable : 0, 0), token),
    )
  }

  page(request: ReplicaListRequest, { purpose, timeoutMs }: ReplicaCall, done: Callback<StoredPage>): void {
    if (purpose !== 'repair') return this.#shards.list(request, timeoutMs, done)
    const { partitions, bucketId, after, limit, bytesMax, borrows } = request
    const chunk = {
      partitions,
      bucketId,
      prefix: noBytes,
      after,
      limit,
      bytesMax,
      borrows,
      withValues: true,
      isChunk: true,
    }
    this.#budget!.read(
      timeoutMs,
      (charge) =>
        this.#shards.list(chunk, timeoutMs, (error, page) => {
          charge(page?.entries.length ?? error!)
          done(error, page)
        }),
      (tooLate) => done(tooLate, undefined),
    )
  }

  summarize(requests: readonly SummaryRequest[], { timeoutMs }: ReplicaCall, done: Callback<readonly Summary[]>): void {
    this.#trees!.summarize(requests, timeoutMs, (summaries) => done(undefined, summaries))
  }

  compare(request: CompareRequest, { timeoutMs }: ReplicaCall, done: Callback<CompareResponse>): void {
    this.#trees!.compare(request, timeoutMs, done)
  }

  attest(partitions: readonly number[], { timeoutMs }: ReplicaCall, done: Callback<AttestResponse>): void {
    const attested: Uint8Array[] = partitions.map(() => noBytes)
    let left = partitions.length
    for (const [index, partition] of partitions.entries()) {
      this.#shards.compare(CompareVerb.attest, partition, noBytes, timeoutMs, (_error, bytes) => {
        // This thread may know of a loss of data before the shard does. The shard would then attest
        // writes that it no longer has.
        if (bytes !== undefined && !this.isResyncing(partition)) attested[index] = bytes
        // replica-server.ts sets the real `handedOverEpoch` in responses to other nodes.
        if (--left === 0) done(undefined, { attested, handedOverEpoch: 0 })
      })
    }
  }
}

function durabilityOfNumber(number: number): Durability {
  if (number === DurabilityNumber.sync) return 'sync'
  return number === DurabilityNumber.os ? 'os' : 'interval'
}
