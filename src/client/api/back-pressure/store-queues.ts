/**
 * The queues of one store, and the bound on their memory.
 *
 * Each bucket has its own queues, so a strong bucket without a quorum delays no other bucket. So
 * does each consistency level, because `r: 'all'` fails while a node is down, and other levels do
 * not. Reads do not wait for writes, and the writes of a key keep their order over all levels.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import { sleep } from '../../../os/real-time.ts'
import type { MaybePromise } from '../maybe-async.ts'
import { SeparateCalls } from '../read-modify-write/separate-calls.ts'
import { CallQueue, type QueueGroup } from './call-queue.ts'
import { awakeNow } from './time-limit.ts'
import { KeyOrder } from './waiting-call.ts'

/** The levels that a call names. They have not been checked yet. */
export type Levels = { readonly r?: unknown; readonly w?: unknown }

export type LevelQueues = {
  readonly writes: CallQueue
  readonly gets: CallQueue
  /** For reads of many keys: lists, and batches and transactions without a write. */
  readonly scans: CallQueue
}

/** Fewer reads may start at once, because the size of their values is not known. */
const burstSizes = { writes: 256, reads: 64 } as const
/** The memory of a waiting call without its keys and values: its promises, closures and options. */
const callBytes = 1024
/** Idle queues are dropped whenever this many further buckets were used. */
const idleBucketsMax = 1024

/** More than all valid pairs of `r` and `w`. Calls with further ones use the queues of the default. */
const levelsMax = 256

class BucketQueues {
  readonly #group: QueueGroup
  readonly #isUrgent: boolean
  readonly #order = new KeyOrder()
  readonly #byLevels = new Map<string, LevelQueues>()
  readonly #default: LevelQueues

  constructor(group: QueueGroup, isUrgent: boolean) {
    this.#group = group
    this.#isUrgent = isUrgent
    this.#default = this.#create('')
  }

  get all(): CallQueue[] {
    return [...this.#byLevels.values()].flatMap((queues) => Object.values(queues))
  }

  get hasWrites(): boolean {
    return this.#byLevels.values().some(({ writes }) => writes.hasCalls)
  }

  at({ r, w }: Levels): LevelQueues {
    if (r === undefined && w === undefined) return this.#default
    const name = `${String(r)} ${String(w)}`
    return this.#byLevels.get(name) ?? (this.#byLevels.size < levelsMax ? this.#create(name) : this.#default)
  }

  #create(name: string): LevelQueues {
    const ofReads = { burstSize: burstSizes.reads, isUrgent: this.#isUrgent }
    const queues = {
      writes: new CallQueue(this.#group, { ...ofReads, burstSize: burstSizes.writes, order: this.#order }),
      gets: new CallQueue(this.#group, ofReads),
      scans: new CallQueue(this.#group, ofReads),
    }
    this.#byLevels.set(name, queues)
    return queues
  }
}

export class StoreQueues implements QueueGroup {
  busyQueues = 0
  servedAtMs = 0
  /** Number of calls that may write, and may be between two of their requests. */
  longCalls = 0
  readonly #byName = new Map<string, BucketQueues>()
  #created = 0
  #bytes = 0
  #isClosed = false
  /** The longest time limit that a call has had. */
  #limitMsMax: number = Limits.timeoutMsDefault

  /**
   * Returns the queues with this name, for a call with these levels and this time limit. Do not keep
   * them while they are idle.
   */
  of(name: string, isUrgent: boolean, levels: Levels, timeoutMs: number | undefined): LevelQueues {
    if (timeoutMs !== undefined && timeoutMs > this.#limitMsMax) this.#limitMsMax = timeoutMs
    return (this.#byName.get(name) ?? this.#create(name, isUrgent)).at(levels)
  }

  /**
   * Call this before a call starts. While `close` waits for a transaction or an update, its function
   * may still make calls, because it may have to run again. @throws CLOSED
   */
  checkOpen(): void {
    if (this.#isClosed && !(this.longCalls > 0 && SeparateCalls.isInRun))
      throw new SunwiseError('CLOSED', 'The store is closed')
  }

  /** Runs a call that `close` must wait for even while it has no request in a queue. Rejects with CLOSED. */
  async keepOpen<Result>(call: () => MaybePromise<Result>): Promise<Result> {
    this.checkOpen()
    this.longCalls++
    try {
      return await call()
    } finally {
      this.longCalls--
    }
  }

  reserve(bytes: number): void {
    if (this.#bytes + callBytes + bytes > Limits.waitingCallsBytesMax) {
      const message =
        `Cannot queue the call: the waiting calls of this store use ${Math.round(this.#bytes / 2 ** 20)} MiB. ` +
        'Await some of them first, or pass all operations to one call of batch, which sends them in parts'
      throw new SunwiseError('OVERLOADED', message)
    }
    this.#bytes += callBytes + bytes
  }

  release(bytes: number): void {
    this.#bytes -= callBytes + bytes
  }

  /**
   * Refuses further calls. Runs `closeStore` as soon as all writes have ended, which may be at once.
   * With `servesReads`, the reads that wait are sent first too.
   *
   * A call that leaves a queue gets its whole default limit, so a dead store would cost two limits.
   * Therefore the wait also ends when the store has served nothing for one.
   */
  async close(closeStore: () => Promise<void> | void, { servesReads = false } = {}): Promise<void> {
    this.#isClosed = true
    const beganMs = awakeNow()
    const isBusy = (queues: BucketQueues): boolean =>
      queues.hasWrites || (servesReads && queues.all.some((queue) => queue.hasWaitingCalls))
    while (this.longCalls > 0 || this.#byName.values().some(isBusy)) {
      if (awakeNow() - Math.max(beganMs, this.servedAtMs) >= this.#limitMsMax) break
      await sleep(5)
    }
    await closeStore()
  }

  #create(name: string, isUrgent: boolean): BucketQueues {
    if (++this.#created % idleBucketsMax === 0) {
      for (const [other, queues] of this.#byName) {
        if (queues.all.every((queue) => queue.isIdle)) this.#byName.delete(other)
      }
    }
    const queues = new BucketQueues(this, isUrgent)
    this.#byName.set(name, queues)
    return queues
  }
}
