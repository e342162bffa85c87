/** A request of a client connection (connection.ts), whatever its protocol. */
import { anonymous } from '../cluster/topology/requester.ts'
import type { Output } from './output.ts'

/** The `orderKey` of a request that runs after all earlier requests, and before all later ones. */
export const alone = -1
/** The `orderKey` of a request that waits for no other, such as one that is refused. */
export const unordered = -2

/** A request from its parsing until its reply is in the output. Then the object is reused. */
export abstract class PipelinedRequest {
  // The protocol sets these fields before it calls `add`.

  /** A natural number, `alone` or `unordered`. A collision only costs concurrency. */
  orderKey = unordered
  /** Requests of one `orderKey` run together if they have the same kind here. */
  sharedKind: string | undefined = undefined
  /** Whether it starts only after the input was parsed, so that later requests can join it. */
  awaitsNeighbours = false
  /** Whether it takes microseconds to start, so that the turn's time need not be checked after it. */
  isCheap = false
  mayHaveLargeReply = false
  bytes = 0
  /** What it counts in `Admission.requests`. */
  weight = 0

  // The connection, its `RequestOrder` and its `ReplyQueue` set these fields.

  state: 'waiting' | 'ready' | 'running' | 'finished' = 'finished'
  /** Whether it could not start when it was parsed. */
  hasWaited = false
  user: string = anonymous.name
  /** The next request of the connection, and the next one that is ready. */
  next: this | undefined = undefined
  nextReady: this | undefined = undefined
  /** The neighbours in its chain of the hash table. */
  earlier: this | undefined = undefined
  later: this | undefined = undefined
  /** Holds the reply while earlier requests are unfinished. */
  reply: Output | undefined = undefined

  /**
   * Starts the request. It must lead to one call of `finish`, possibly at once. It is also called
   * after the socket has closed, and must then only finish.
   */
  abstract run(): void

  /** Returns the next unfinished request with the same `orderKey`. */
  get successor(): this | undefined {
    let other = this.later
    while (other !== undefined && other.orderKey !== this.orderKey) other = other.later
    return other
  }

  get predecessor(): this | undefined {
    let other = this.earlier
    while (other !== undefined && other.orderKey !== this.orderKey) other = other.earlier
    return other
  }
}
