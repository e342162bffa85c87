/** Applies the shard commands that act on whole partitions: track, drop and compare. */
import { SunwiseError } from '../../base/errors.ts'
import { frameIdAt } from '../frames/frame.ts'
import { ResponseFrame } from '../frames/response-frame.ts'
import type { ShardStore } from '../storage/store.ts'
import { CompareVerb } from './command.ts'
import { comparePartitionAt, comparePayloadAt, compareVerbAt, readPartitions, readTrackFlag } from './command-codec.ts'
import { PartitionCompare } from './partition-compare.ts'
import type { ShardResponses } from './shard-responses.ts'

type Refuse = (thread: number, requestId: number, error: SunwiseError) => void

export class PartitionCommands {
  readonly #store: ShardStore
  readonly #responses: ShardResponses
  readonly #refuse: Refuse
  readonly #compare: PartitionCompare
  /** Track commands that wait until their dot sets are in the log. */
  readonly #tracking: {
    readonly thread: number
    readonly requestId: number
    readonly partitions: readonly number[]
  }[] = []

  constructor(store: ShardStore, responses: ShardResponses, epochMs: () => number, refuse: Refuse) {
    this.#store = store
    this.#responses = responses
    this.#refuse = refuse
    this.#compare = new PartitionCompare(store, epochMs)
  }

  track(thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const { areEmpty, needResync } = readTrackFlag(u8, start)
    const partitions = readPartitions(u8, i32, start)
    const requestId = frameIdAt(i32, start) >>> 0
    // Tracking gives the partitions dot sets, because they have other replicas from now on.
    if (this.#store.partitions.track(partitions, areEmpty, needResync))
      this.#tracking.push({ thread, requestId, partitions })
    else this.#refuseForNow(thread, requestId)
  }

  /**
   * Responds to the waiting track commands. Call it after the log was written: a failed write
   * undoes the new dot sets, and an earlier response would report partitions as tracked that are
   * not.
   */
  respondToTrack(): void {
    if (this.#tracking.length === 0) return
    for (const { thread, requestId, partitions } of this.#tracking.splice(0)) {
      this.#respond(thread, requestId, this.#store.partitions.areTracked(partitions))
    }
  }

  drop(thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const isDone = this.#store.partitions.drop(readPartitions(u8, i32, start))
    this.#respond(thread, frameIdAt(i32, start) >>> 0, isDone)
  }

  #respond(thread: number, requestId: number, isDone: boolean): void {
    if (isDone) this.#responses.whenPublished(thread, requestId, new ResponseFrame().createEmpty())
    else this.#refuseForNow(thread, requestId)
  }

  /**
   * Refuses a command that the store could not finish yet, for example because the log has no space
   * or a drop is not synced. The sender must then repeat the command.
   */
  #refuseForNow(thread: number, requestId: number): void {
    const refusal =
      this.#store.failure ?? new SunwiseError('OVERLOADED', 'The commit log has not caught up yet; try again')
    this.#refuse(thread, requestId, refusal)
  }

  compare(thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    const requestId = frameIdAt(i32, start) >>> 0
    const verb = compareVerbAt(u8, start)
    const partition = comparePartitionAt(u8, start)
    const view = comparePayloadAt(u8, start)
    // An ingest copies its chunk at once.
    const payload = verb === CompareVerb.addChunk ? view : view.slice()
    this.#compare.query(verb, partition, payload, (error, result) => {
      if (error === undefined) this.#responses.send(thread, requestId, new ResponseFrame().createWith(0, result))
      else this.#refuse(thread, requestId, error)
    })
  }
}
