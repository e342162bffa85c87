/**
 * Serves the entries of other nodes (peer-batches.ts) from this node's own replica, or as a leader.
 * An entry fails with WRONG_EPOCH, before anything is done, if the nodes disagree on who holds its key.
 */
import { SunwiseError } from '../../base/errors.ts'
import type { ReceivedBatch } from '../../batch/batch.ts'
import { EntryFlag, type KeyEntry, type Service } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { nobody, Operation, OperationPool } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { recordHasMetadata, recordHeaderBytes } from '../../storage/record.ts'
import { hasPosition } from '../masks.ts'
import { bucketNotHere, isTransient, tooLate, wrongEpoch } from '../request-errors.ts'
import type { Acceptor } from './acceptor.ts'
import type { HintCredit } from './hint-credit.ts'
import type { PeerBatches } from './peer-batches.ts'
import { notCompared, type ReplicaServer } from './replica-server.ts'
import type { Replicas } from './replicas.ts'
import type { Routes } from './routes.ts'
import type { Routing } from './routing.ts'

export type EntryServerOptions = {
  readonly clock: Clock
  readonly routing: () => Routing
  readonly routes: Routes
  readonly replicas: Pick<Replicas, 'own'>
  readonly batches: Pick<PeerBatches, 'respond'>
  readonly promises: Pick<Acceptor, 'admit'>
  /** Runs `apply` and `takeOver` entries (buckets/strong/leader.ts). */
  readonly leader: Service
  /** Runs entries with the flag `relay` (../coordinator/replications.ts). */
  readonly relays: Service
  readonly server: Pick<ReplicaServer, 'bootIdOf'>
  /** Limits the hints that this node accepts from others. */
  readonly credit: HintCredit
  /** Called if another node needs a partition that lost data here. It is then compared at once. */
  readonly repairFirst: (partition: number) => void
  /** Learns of partitions with a key that is too large for this node. */
  readonly oversized?: { record(partition: number): void }
  /**
   * Returns whether a deleted bucket had this id. A bucket that this node has not learned of yet is
   * served like any other.
   */
  readonly isRetiredBucket: (id: number) => boolean
}

const ignored = new Result().create(ResultFlag.durable, 0)

/** An entry of a peer. Its bytes stay in the batch, so they are valid only in `begin`. */
class PeerEntry extends Operation {
  readonly #options: EntryServerOptions
  peer = ''
  /** Why the entry is not served. */
  refusal: SunwiseError | undefined = undefined
  #id = 0
  #partition = 0
  /** The term of a leader's record, or 0. */
  #term = 0
  #isRepairRead = false
  #timeoutMs = 0
  #endHandoff: ((isFine: boolean) => number) | undefined = undefined

  constructor(options: EntryServerOptions) {
    super()
    this.#options = options
  }

  protected begin(): void {
    const { entry, peer } = this
    const { replicas, leader, relays, credit, clock } = this.#options
    const { kind } = entry
    const isRecord = kind === FrameKind.replicate
    this.#id = entry.id
    this.#partition = entry.partition
    this.#term = isRecord ? entry.term : 0
    this.#isRepairRead = kind === FrameKind.read && entry.has(EntryFlag.repair)
    if (this.#isRepairRead) this.#timeoutMs = (entry.deadline - clock.monotonicMs()) | 0
    this.#endHandoff = isRecord && entry.has(EntryFlag.handoff) ? credit.begin(peer) : undefined
    const refusal = this.refusal ?? (isRecord ? this.#whyNotMerged() : undefined)
    if (refusal !== undefined) return this.#send(refusal)
    if (kind === FrameKind.write || kind === FrameKind.edit) entry.flags |= EntryFlag.replicated
    if (isRecord && entry.has(EntryFlag.relay)) this.call(relays, entry)
    else this.call(kind === FrameKind.apply || kind === FrameKind.takeOver ? leader : replicas.own, entry)
  }

  #whyNotMerged(): Result | SunwiseError | undefined {
    const { entry } = this
    const { replicas, routes, repairFirst } = this.#options
    const partition = this.#partition
    if (this.#term > 0) return this.#whyNotAccepted()
    // The key of a late hint may have been deleted long ago. A resyncing replica cannot tell, so it
    // refuses the hint.
    if (entry.has(EntryFlag.handoff) && replicas.own.isResyncing(partition)) {
      repairFirst(partition)
      return notCompared(partition)
    }
    // Ignore strong records from a former replica. The move has copied every record that a majority
    // accepted. Any other record may be older than a tombstone that was purged since.
    if (entry.bodyBytes < recordHeaderBytes || !recordHasMetadata(entry.u8, entry.bodyStart)) return undefined
    const { nodes, writers } = routes.of(partition, 'everySite')
    return nodes.includes(this.peer) && hasPosition(writers, nodes.indexOf(this.peer)) ? undefined : ignored
  }

  #whyNotAccepted(): SunwiseError | undefined {
    const { replicas, promises } = this.#options
    const partition = this.#partition
    if (!replicas.own.isResyncing(partition)) return promises.admit(partition, this.#term)
    return new SunwiseError(
      'RESYNCING',
      `Partition ${partition} may have lost promises on this node and is being repaired`,
    )
  }

  protected receive(result: Result | SunwiseError): void {
    if (!(result instanceof Result)) {
      if (result.code === 'VERSION_SET_TOO_LARGE') this.#options.oversized?.record(this.#partition)
      this.#send(result)
    } else if (this.#isRepairRead) this.#addBootId(new Result().copy(result))
    // A later leader may have read the key before the record became visible, so the promise is checked
    // again. If that fails, the record still stays, like one that repair has brought.
    else this.#send((this.#term > 0 ? this.#whyNotAccepted() : undefined) ?? result)
  }

  #addBootId(result: Result): void {
    const { peer } = this
    const id = this.#id
    this.end()
    this.#options.server.bootIdOf(this.#partition, this.#timeoutMs, (error, bootId = 0) => {
      result.bootId = bootId
      this.#options.batches.respond(peer, id, error ?? result)
      result.release()
    })
  }

  #send(result: Result | SunwiseError): void {
    // A hint that was misrouted or came too early is not a sign of overload.
    const credit = this.#endHandoff?.(result instanceof Result || isTransient(result))
    this.end()
    this.#options.batches.respond(this.peer, this.#id, result, credit)
  }
}

export class EntryServer {
  readonly #options: EntryServerOptions
  readonly #entries: OperationPool<PeerEntry>

  constructor(options: EntryServerOptions) {
    this.#options = options
    this.#entries = new OperationPool(() => new PeerEntry(options))
  }

  /** Serves an entry of `batch`, and changes its bytes. `nowMs` is on the monotonic clock. */
  receive(peer: string, batch: ReceivedBatch, entry: KeyEntry, nowMs: number): void {
    const timeoutMs = batch.timeoutMsOf(entry)
    const operation = this.#entries.take()
    operation.peer = peer
    operation.refusal = this.#refusal(batch, entry, timeoutMs)
    entry.deadline = nowMs + timeoutMs
    operation.entry.moveTo(entry.u8, entry.i32, entry.start)
    operation.start(nobody, 0)
  }

  #refusal({ epoch, beganAtMs }: ReceivedBatch, entry: KeyEntry, timeoutMs: number): SunwiseError | undefined {
    const { routes, clock, isRetiredBucket } = this.#options
    const routing = this.#options.routing()
    const { partition, bucketId, minEpoch, kind } = entry
    const isHint = kind === FrameKind.replicate && entry.has(EntryFlag.hint)
    if (epoch !== routing.epoch && !routing.accepts({ epoch, minEpoch }, partition)) return wrongEpoch()
    if (!isHint && !routes.holds(partition)) return wrongEpoch()
    if (kind !== FrameKind.takeOver && isRetiredBucket(bucketId)) return bucketNotHere(bucketId, true)
    if (kind !== FrameKind.apply || entry.has(EntryFlag.ignoresClock)) return undefined
    // The batch may have waited during a pause, and the client may have written the key again.
    return clock.epochMs() > beganAtMs + timeoutMs + 2 * Limits.clockOffsetMsMax ? tooLate() : undefined
  }
}
