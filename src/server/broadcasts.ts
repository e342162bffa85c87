/**
 * How a serving thread reaches all serving threads of the cluster, itself included. A message
 * arrives at most once, and those of one thread arrive in order. Nothing is stored.
 * threads/thread-broadcasts.ts implements it.
 */
import type { Callback } from '../replication/requests.ts'

/** A message or a response. */
export type Parts = readonly Uint8Array[]

/** Handles a message and returns the response. The message is valid only during the call. */
export type BroadcastListener = (message: Parts) => Parts

export type Broadcasts = {
  /** Sets the listener of this thread. It gets all messages that any thread sends from now on. */
  listen(listener: BroadcastListener | undefined): void
  /**
   * Sends a message to all listeners of the cluster. Calls `done`, possibly at once, with the parts
   * of all responses from the `awaited` scope. A thread or member that is silent is left out.
   * Fails with REQUEST_TOO_LARGE, RESPONSE_LIMIT or OVERLOADED.
   */
  send(message: Parts, awaited: 'node' | 'cluster', done: Callback<Parts>): void
}
