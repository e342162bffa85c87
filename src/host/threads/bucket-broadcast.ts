/**
 * Sends the bucket table to all threads. A change of buckets gets a response only when every
 * serving worker has the new table. A worker with the old table would show deleted data, and accept
 * writes that no reader finds. The front end receives its messages in order, so it gets the table
 * before the response.
 */
import type { Bucket } from '../../replication/requests.ts'
import type { ToThread } from './messages.ts'

/**
 * A worker and the version of its bucket table. A worker that is not up takes the table before it
 * serves. A crashed worker no longer counts.
 */
type Listener = { readonly isUp: boolean; readonly bucketsTaken: number }

export class BucketBroadcast {
  readonly #listeners: readonly Listener[]
  readonly #broadcast: (message: ToThread) => void
  readonly #waiting: { readonly version: number; readonly resolve: () => void }[] = []
  #version = 0

  constructor(listeners: readonly Listener[], broadcast: (message: ToThread) => void) {
    this.#listeners = listeners
    this.#broadcast = broadcast
  }

  /** Version of the latest table. */
  get version(): number {
    return this.#version
  }

  /** Sends a new table. Resolves when every serving worker uses it. */
  broadcast(buckets: readonly Bucket[], bucketsBelow: number): Promise<void> {
    const version = ++this.#version
    this.#broadcast({ type: 'buckets', version, buckets, bucketsBelow })
    return new Promise((resolve) => {
      this.#waiting.push({ version, resolve })
      this.settle()
    })
  }

  /** Called when a worker has taken a table or has ended. */
  settle(): void {
    const serving = this.#listeners.filter(({ isUp }) => isUp)
    const taken = Math.min(this.#version, ...serving.map(({ bucketsTaken }) => bucketsTaken))
    while (this.#waiting.length > 0 && this.#waiting[0]!.version <= taken) this.#waiting.shift()!.resolve()
  }
}
