/**
 * The interface through which a serving thread sends a message to all serving threads of the
 * cluster, itself included. Redis pub/sub, the script cache and SCAN cursors use it.
 *
 * A message arrives at most once, and the messages of one thread arrive in order. Nothing is
 * stored. threads/thread-broadcasts.ts implements it.
 */
import type { Callback } from '../model/requests.ts'

/** Each kind of message has its own listeners. There can be at most 32 kinds. */
export const BroadcastKind = { pubsub: 0, scripts: 1, scanCursors: 2, subscriberCounts: 3 } as const
export type BroadcastKind = (typeof BroadcastKind)[keyof typeof BroadcastKind]

/** A message or a response. */
export type Parts = readonly Uint8Array[]

/** Handles a message and returns the response. The message is valid only during the call. */
export type BroadcastListener = (message: Parts) => Parts

export type Broadcasts = {
  /** Sets the listener of this thread. It gets all messages of the kind from now on. */
  listen(kind: BroadcastKind, listener: BroadcastListener | undefined): void
  /**
   * Sends a message to the kind's listeners in the whole cluster. Calls `done`, possibly at once,
   * with the concatenated responses of this node's threads or of all threads, as `awaited` says. A
   * thread or member that does not respond in time is left out. Fails with REQUEST_TOO_LARGE,
   * RESPONSE_LIMIT or OVERLOADED.
   */
  send(kind: BroadcastKind, message: Parts, awaited: 'node' | 'cluster', done: Callback<Parts>): void
}
