/**
 * The queues of one store, and the bound on their memory.
 *
 * Each bucket has its own queues, so a strong bucket without a quorum delays no other bucket. All
 * writes of a bucket share one queue, which keeps the order of each key's writes. Reads do not wait
 * for them.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import { sleep } from '../../../os/real-time.ts'
import { CallQueue, type QueueGroup } from './call-queue.ts'

export type BucketQueues = {
  readonly writes: CallQueue
  readonly gets: CallQueue
  /** For reads of many keys: lists, and batches and transactions without a write. */
  readonly scans: CallQueue
}

/** Reads begin with a smaller window, because the size of their values is not known. */
const initialSizes = { writes: 256, reads: 64 } as const
/** The memory of a waiting call without its keys and values: its promises, closures and options. */
const callBytes = 1024
/** Idle queues are dropped whenever this many further buckets were used. */
const idleBucketsMax = 1024

export class StoreQueues implements QueueGroup {
  busyQueues = 0
  readonly #byName = new Map<string, BucketQueues>()
  #created = 0
  #bytes = 0
  #isClosed = false

  /** Returns the queues with this name. Do not keep them while they are idle. @throws CLOSED */
  of(name: string): BucketQueues {
    if (this.#isClosed) throw new SunwiseError('CLOSED', 'The store is closed')
    return this.#byName.get(name) ?? this.#create(name)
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

  /** Refuses further calls. Runs `closeStore` as soon as no call waits, which may be at once. */
  async close(closeStore: () => Promise<void>): Promise<void> {
    this.#isClosed = true
    for (const queues of this.#byName.values()) {
      while (Object.values(queues).some((queue) => queue.hasWaitingCalls)) await sleep(5)
    }
    await closeStore()
  }

  #create(name: string): BucketQueues {
    if (++this.#created % idleBucketsMax === 0) {
      for (const [other, queues] of this.#byName) {
        if (Object.values(queues).every((queue) => queue.isIdle)) this.#byName.delete(other)
      }
    }
    const queues = {
      writes: new CallQueue(this, initialSizes.writes),
      gets: new CallQueue(this, initialSizes.reads),
      scans: new CallQueue(this, initialSizes.reads),
    }
    this.#byName.set(name, queues)
    return queues
  }
}
