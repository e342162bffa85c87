/**
 * Coordinates bulk loads. A **bulk load** writes a sorted page of new keys into an available
 * bucket, as a table on each replica, by the same ingest as a transfer. It takes the steps of a
 * blind put:
 *
 *   1. One replica of each partition assigns the dots, and stores the keys that it does not hold
 *      yet.
 *   2. All other replicas, in every site, get those keys with their dots.
 *
 * So a bulk load that fails halfway leaves what failed puts would leave, and exchanges repair that.
 * engine/storage/partitions/bulk-ingest.ts has the rules for the dots.
 *
 * A bulk load succeeds only if all replicas have synced it within one epoch. It has no levels,
 * hints or retries, because after any failure its caller puts the rows (buckets/row-writes.ts). Nor
 * has it a second pass. Instead it reports the keys that any replica held, and its caller puts
 * those. That replaces a value with a context, and a tombstone from a fast clock, which a stamp
 * alone does not.
 */
import { keyText } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { forAll } from '../../base/for-all.ts'
import { RepairLimits } from '../../config.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { type Handler, RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { assignDots, type EntryRange } from '../../engine/storage/bulk-entries.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import type { Crc32, Done } from '../../env.ts'
import type { DotRange } from '../../model/versions/dot-set.ts'
import { idOfHash } from '../../model/versions/stamp.ts'
import { nodesOf } from '../quorum.ts'
import type { ReplicaMap } from '../replica/replica-map.ts'
import type { PageChunk } from '../replica/shard-ingest.ts'
import { type BulkStep, decodeBulkLoad, emptyOutcome, encodeOutcome, encodeStep, readOutcome } from './bulk-codec.ts'
import { BulkReceiver, type BulkReceiverOptions, cannotLoad } from './bulk-receiver.ts'

export type BulkLoadsOptions = BulkReceiverOptions & {
  readonly self: string
  readonly crc32: Crc32
  readonly replicas: { of(node: string): Service }
}

/** The bytes of a bulk load in flight to one replica. The requests of clients queue behind them. */
const windowBytes = 2 * RepairLimits.transferChunkBytesMax

export class BulkLoads implements Service {
  readonly receiver: BulkReceiver
  readonly #options: BulkLoadsOptions
  /** Each has a copy of its page. Bulk loads beyond `ingestsMax` are refused. */
  #running = 0

  constructor(options: BulkLoadsOptions) {
    this.#options = options
    this.receiver = new BulkReceiver(options)
  }

  get pendingCount(): number {
    return this.#running
  }

  /** Runs the `load` frame of a router. */
  submit(frame: RequestFrame, handler: Handler, token: number): void {
    if (this.#running >= RepairLimits.ingestsMax) return handler.onResult(cannotLoad('too many loads run'), token)
    this.#running++
    const copy = new RequestFrame().copy(frame)
    const load = new BulkLoad(this.#options, this.receiver, copy)
    load.run((error) => {
      this.#running--
      copy.release()
      handler.onResult(error ?? encodeOutcome({ ...load.outcome, ranges: [] }), token)
    })
  }
}

class BulkLoad {
  readonly outcome = emptyOutcome()
  readonly #options: BulkLoadsOptions
  readonly #receiver: Service
  readonly #frame: RequestFrame
  readonly #replicaMap: ReplicaMap
  readonly #stampMs: number
  readonly #entryRanges: readonly EntryRange[]
  /** The replicas of each partition, beginning with the one that assigns the dots. */
  readonly #replicas: ReadonlyMap<number, readonly string[]>

  constructor(options: BulkLoadsOptions, receiver: Service, frame: RequestFrame) {
    this.#options = options
    this.#receiver = receiver
    this.#frame = frame
    this.#replicaMap = options.replicaMap()
    const { stampMs, entryRanges } = decodeBulkLoad(frame.body)
    this.#stampMs = stampMs
    this.#entryRanges = entryRanges
    this.#replicas = new Map(entryRanges.map(({ partition }) => [partition, this.#replicasOf(partition)]))
  }

  #replicasOf(partition: number): readonly string[] {
    const { self } = this.#options
    return this.#replicaMap
      .readersOf(partition, 'everySite')
      .toSorted((a, b) => Number(b === self) - Number(a === self))
  }

  run(done: Done): void {
    const refusal = this.#refusal()
    if (refusal !== undefined) return done(refusal)
    this.#storeOn('first', this.#entryRanges, (error) => {
      if (error !== undefined) return done(error)
      const { ranges } = this.outcome
      if (ranges.length !== this.#replicas.size) return done(cannotLoad('a replica has assigned no dots'))
      assignDots(this.#frame.body, this.#entryRanges, ranges)
      const stored = this.#entryRanges.map((entryRange) => this.#withoutHeldKeys(entryRange))
      this.#storeOn('others', stored, done)
    })
  }

  #refusal(): SunwiseError | undefined {
    const replicaMap = this.#replicaMap
    for (const [partition, replicas] of this.#replicas) {
      for (const node of nodesOf(replicaMap.writersOf(partition, 'everySite'))) {
        if (!replicas.includes(node)) return cannotLoad('their partition is moving')
        if (!replicaMap.isAlive(node) || replicaMap.speedOf(node) === 'stalled') return cannotLoad('a replica is down')
      }
    }
    return undefined
  }

  /**
   * Removes the entries that the first replica has dropped. Its dot set covers them, so they count
   * as deleted. On another replica, such an entry would first replace the key's value, and then
   * vanish.
   */
  #withoutHeldKeys(entryRange: EntryRange): EntryRange {
    const { heldKeys } = this.outcome
    if (heldKeys.size === 0) return entryRange
    const { body } = this.#frame
    let end = entryRange.start
    for (const entry = new EntryReader(body, entryRange.start, entryRange.end); entry.next(); ) {
      if (heldKeys.has(keyText(entry.key))) continue
      body.copyWithin(end, entry.start, entry.end)
      end += entry.end - entry.start
    }
    return { ...entryRange, end }
  }

  #storeOn(which: 'first' | 'others', entryRanges: readonly EntryRange[], done: Done): void {
    const { body } = this.#frame
    const byNode = new Map<string, PageChunk[]>()
    for (const { partition, start, end } of entryRanges) {
      const [first, ...others] = this.#replicas.get(partition)!
      const chunk = { partition, entries: body.subarray(start, end), checksum: this.#options.crc32(body, start, end) }
      for (const node of which === 'first' ? [first!] : others) {
        if (!byNode.has(node)) byNode.set(node, [])
        byNode.get(node)!.push(chunk)
      }
    }
    const ranges = which === 'first' ? [] : this.outcome.ranges
    forAll(byNode, ([node, chunks], stored) => this.#storeAt(node, chunks, ranges, stored), done)
  }

  #storeAt(node: string, chunks: readonly PageChunk[], allRanges: readonly DotRange[], done: Done): void {
    const { random } = this.#options
    const id = idOfHash({ low: random.u32(), high: random.u32() })
    const partitions = new Set(chunks.map(({ partition }) => partition))
    const ranges = allRanges.filter(({ partition }) => partitions.has(partition))
    const commit = { id, index: chunks.length, epoch: this.#replicaMap.epoch, stampMs: this.#stampMs, ranges }
    let next = 0
    const sendWindow: Done = (error) => {
      if (error !== undefined) return done(error)
      if (next === chunks.length) return this.#send(node, chunks[0]!.partition, commit, done)
      const window: (PageChunk & BulkStep)[] = []
      for (let bytes = 0; next < chunks.length && bytes < windowBytes; bytes += chunks[next++]!.entries.length)
        window.push({ ...chunks[next]!, id, index: next })
      forAll(window, (step, sent) => this.#send(node, step.partition, step, sent), sendWindow)
    }
    sendWindow(undefined)
  }

  #send(node: string, partition: number, step: BulkStep, done: Done): void {
    const { self, replicas } = this.#options
    const handler = handlerOf((result) => {
      if (!(result instanceof ResponseFrame)) return done(result)
      done('entries' in step || readOutcome(result, this.outcome) ? undefined : cannotLoad('a response is malformed'))
    })
    const frame = encodeStep(this.#frame.bucketId, partition, step)
    frame.deadline = this.#frame.deadline
    const replica = node === self ? this.#receiver : replicas.of(node)
    replica.submit(frame, handler, 0)
    frame.release()
  }
}
