/**
 * How a serving thread reaches all serving threads of the cluster, itself included. A message
 * arrives at most once, and those of one thread arrive in order. Nothing is stored.
 * threads/thread-broadcasts.ts implements it.
 */
import type { Callback } from '../replication/requests.ts'

/** Each kind has its own listeners. At most 32. */
export const BroadcastKind = { pubsub: 0, scripts: 1, scanCursors: 2 } as const
export type BroadcastKind = (typeof BroadcastKind)[keyof typeof BroadcastKind]

/** A message or a response. */
export type Parts = readonly Uint8Array[]

/** Handles a message and returns the response. The message is valid only during the call. */
export type BroadcastListener = (message: Parts) => Parts

export type Broadcasts = {
  /** Sets the listener of this thread. It gets all messages of the kind from now on. */
  listen(kind: BroadcastKind, listener: BroadcastListener | undefined): void
  /**
   * Sends a message to the kind's listeners in the cluster. Calls `done`, possibly at once, with the
   * parts of all responses from the `awaited` scope. A thread or member that is silent is left out.
   * Fails with REQUEST_TOO_LARGE, RESPONSE_LIMIT or OVERLOADED.
   */
  send(kind: BroadcastKind, message: Parts, awaited: 'node' | 'cluster', done: Callback<Parts>): void
}
