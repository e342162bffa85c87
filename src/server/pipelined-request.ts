/**
 * The base class of a request on a client connection (connection.ts). It holds the state with which
 * the connection orders requests and their replies, for all protocols.
 */
import { anonymous } from '../cluster/topology/requester.ts'
import type { Output } from './output.ts'

/** The `orderKey` of a request that runs after all earlier requests, and before all later ones. */
export const alone = -1
/** The `orderKey` of a request that waits for no other, such as one that is refused. */
export const unordered = -2

/** A request from its parsing until its reply is in the output. Then the object is reused. */
export abstract class PipelinedRequest {
  // The protocol sets these fields before it calls `add`.

  /**
   * Requests with the same value run in order. It is a hash of the key, `alone` or `unordered`. If
   * two keys have the same hash, their requests merely lose concurrency.
   */
  orderKey = unordered
  /** Consecutive requests with the same `orderKey` and the same kind run concurrently, such as two reads of a key. */
  sharedKind: string | undefined = undefined
  /**
   * Whether the request starts only after the available input is parsed, so that later requests can
   * be combined with it.
   */
  awaitsNeighbours = false
  /** Whether the request starts in microseconds, so that the connection need not read the clock after it. */
  isCheap = false
  mayHaveLargeReply = false
  bytes = 0
  /** The amount that the request reserves in `Admission.requests`. */
  weight = 0

  // The connection, its `RequestOrder` and its `ReplyQueue` set these fields.

  state: 'waiting' | 'ready' | 'running' | 'finished' = 'finished'
  /** Whether the request had to wait for an earlier one when it was parsed. */
  hasWaited = false
  user: string = anonymous.name
  /** The next request of the connection, and the next one that is ready. */
  next: this | undefined = undefined
  nextReady: this | undefined = undefined
  /** The request's neighbours in its chain of the hash table of `RequestOrder`. */
  earlier: this | undefined = undefined
  later: this | undefined = undefined
  /** Holds the reply while earlier requests are unfinished. */
  reply: Output | undefined = undefined
  /** Called once all earlier requests have their replies. */
  onFirst: (() => void) | undefined = undefined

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
