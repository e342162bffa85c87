/**
 * A replica's side of bulk loads (bulk-loads.ts). It passes the chunks to one ingest in each of their
 * shards, and commits these when the coordinator has sent all.
 */
import { ByteWriter, keyText } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { forAll } from '../../base/for-all.ts'
import { RepairLimits } from '../../config.ts'
import type { Handler, RequestFrame, Service } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { decodeRanges, encodeRanges } from '../../engine/storage/bulk-entries.ts'
import type { Clock, Done, Random } from '../../env.ts'
import type { BulkOutcome } from '../../model/requests.ts'
import type { Congestion } from '../replica/congestion.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type { Replica } from '../replica/replica.ts'
import type { ReplicaMap } from '../replica/replica-map.ts'
import { ShardIngest, type UnmergedEntry } from '../replica/shard-ingest.ts'
import { wrongEpoch } from '../request-errors.ts'
import { type BulkChunk, type BulkCommit, decodeStep, emptyOutcome, encodeOutcome } from './bulk-codec.ts'
import { rowsPageBytes } from './rows.ts'

export type BulkReceiverOptions = {
  readonly clock: Clock
  readonly random: Random
  readonly replicaMap: () => ReplicaMap
  readonly replicas: { readonly own: Pick<Replica, 'merge'> }
  readonly localShards: Pick<LocalShards, 'compare' | 'touch' | 'shardOf' | 'isResyncing'>
  /** Undefined on a single node. */
  readonly congestion?: Pick<Congestion, 'recordChunk'>
}

type IncomingBulkLoad = {
  readonly deadlineMs: number
  /** By shard. */
  readonly ingests: Map<number, ShardIngest>
  readonly partitions: Set<number>
  frames: number
  bytes: number
}

/** Further bulk loads are refused, and so are larger ones. Entries are somewhat larger than their rows. */
const incomingMax = 2 * RepairLimits.ingestsMax
const loadBytesMax = 2 * rowsPageBytes
/** Transfers count their ingests from 1. */
const ingestIdMin = 2 ** 31

const noFlags = 0
const accepted = new ResponseFrame().create(noFlags, 0)

export const cannotLoad = (why: string): SunwiseError =>
  new SunwiseError('NOT_READY', `Cannot load the rows: ${why}; put them instead`, { outcome: 'unknown' })

export class BulkReceiver implements Service {
  readonly #options: BulkReceiverOptions
  /** The bulk loads whose commit has not arrived, by id. */
  readonly #incoming = new Map<number, IncomingBulkLoad>()

  constructor(options: BulkReceiverOptions) {
    this.#options = options
  }

  submit(frame: RequestFrame, handler: Handler, token: number): void {
    const step = decodeStep(frame.body)
    if (step === undefined) return handler.onResult(new SunwiseError('UNPROCESSABLE', 'The load is malformed'), token)
    const { id, index } = step
    const load = this.#incoming.get(id) ?? (index === 0 ? this.#begin(id, frame) : undefined)
    if (load === undefined) return handler.onResult(cannotLoad('the replica is busy, or has dropped them'), token)
    const fail = (error: SunwiseError): void => {
      this.#discard(id, load)
      handler.onResult(error, token)
    }
    if (index !== load.frames++) return fail(cannotLoad('a chunk was lost or repeated'))
    if ('entries' in step)
      return this.#add(load, frame, step, (error) =>
        error === undefined ? handler.onResult(accepted, token) : fail(error),
      )
    this.#incoming.delete(id)
    const outcome = emptyOutcome()
    this.#commit(load, step, outcome, (error) =>
      error === undefined ? handler.onResult(encodeOutcome(outcome), token) : fail(error),
    )
  }

  /** Frees the chunks of the bulk loads whose coordinator has given up. */
  tick(nowMs: number): void {
    for (const [id, load] of this.#incoming) if (nowMs > load.deadlineMs) this.#discard(id, load)
  }

  #begin(id: number, frame: RequestFrame): IncomingBulkLoad | undefined {
    if (this.#incoming.size >= incomingMax) return undefined
    const deadlineMs = frame.deadlineMs(this.#options.clock.monotonicMs())
    return this.#incoming
      .set(id, { deadlineMs, ingests: new Map(), partitions: new Set(), frames: 0, bytes: 0 })
      .get(id)
  }

  #add(load: IncomingBulkLoad, { bucketId, partition, bytes }: RequestFrame, chunk: BulkChunk, done: Done): void {
    const { localShards, random } = this.#options
    load.bytes += bytes
    if (load.bytes > loadBytesMax) return done(cannotLoad('they are too large'))
    const shard = localShards.shardOf(partition)
    const ingest =
      load.ingests.get(shard) ?? new ShardIngest(localShards, ingestIdMin + (random.u32() >>> 1), this.#leftMs(load))
    load.ingests.set(shard, ingest)
    load.partitions.add(partition)
    ingest.add(bucketId, { ...chunk, partition }, done)
  }

  #commit(load: IncomingBulkLoad, commit: BulkCommit, outcome: BulkOutcome, done: Done): void {
    const { congestion, clock } = this.#options
    const refusal = this.#refusal(load, commit)
    if (refusal !== undefined) return done(refusal)
    forAll(
      load.ingests.keys(),
      (shard, stored) => this.#commitShard(load, shard, commit, outcome, stored),
      (error) => {
        outcome.isCongested = congestion?.recordChunk(clock.monotonicMs()) === true
        // Check again: a move that has begun meanwhile may have copied the partition without the table.
        done(error ?? this.#refusal(load, commit))
      },
    )
  }

  #refusal({ partitions }: IncomingBulkLoad, { epoch, ranges }: BulkCommit): SunwiseError | undefined {
    const { replicaMap, localShards } = this.#options
    if (replicaMap().epoch !== epoch) return wrongEpoch()
    if (partitions.values().some((each) => localShards.isResyncing(each))) return cannotLoad('the replica lacks data')
    const differing = partitions.symmetricDifference(new Set(ranges.map(({ partition }) => partition)))
    return ranges.length > 0 && differing.size > 0 ? cannotLoad('their dots are for other partitions') : undefined
  }

  #commitShard(
    load: IncomingBulkLoad,
    shard: number,
    { stampMs, ranges }: BulkCommit,
    outcome: BulkOutcome,
    done: Done,
  ): void {
    const { localShards, replicas } = this.#options
    const ingest = load.ingests.get(shard)!
    const take = (entry: UnmergedEntry, taken: Done): void => {
      outcome.heldKeys.add(keyText(entry.key))
      // The first replica drops such an entry. The others get only those that it has stored.
      if (ranges.length === 0) return taken(undefined)
      replicas.own.merge({ ...entry, durability: 'sync' }, { purpose: 'client', timeoutMs: this.#leftMs(load) }, taken)
    }
    const args = new ByteWriter()
    args.u64(stampMs)
    args.raw(encodeRanges(ranges.filter(({ partition }) => localShards.shardOf(partition) === shard)))
    ingest.commit('load', args.written, (error, assigned) => {
      if (assigned === undefined) return done(error)
      outcome.ranges.push(...(decodeRanges(assigned) ?? []))
      ingest.drain(take, done)
    })
  }

  #discard(id: number, { ingests }: IncomingBulkLoad): void {
    this.#incoming.delete(id)
    for (const ingest of ingests.values()) ingest.discard()
  }

  #leftMs({ deadlineMs }: IncomingBulkLoad): number {
    return Math.max(1, Math.ceil(deadlineMs - this.#options.clock.monotonicMs()))
  }
}
