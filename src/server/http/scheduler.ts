/**
 * Serves the connections that became ready in one iteration of the event loop together. First all
 * start their requests, then all write their responses.
 *
 * A system call evicts much of the processor's caches and branch history. A request that is served
 * between its own read and write therefore takes longer than one that follows another request.
 */

export type ScheduledConnection = {
  /** Belongs to the scheduler. */
  isScheduled: boolean
  /** Starts the requests of the fast path that have arrived. */
  startRequests(): void
  /** Writes the responses that are ready, and proceeds with any other request. */
  advance(): void
}

export class Scheduler {
  /** Has each connection at most once. */
  #ready: ScheduledConnection[] = []

  /** Serves a connection at the end of this iteration. */
  add(connection: ScheduledConnection): void {
    if (connection.isScheduled) return
    connection.isScheduled = true
    if (this.#ready.push(connection) === 1) setImmediate(this.#startAll)
    // In a callback of its own, so that Node's streams finish their work before the next connection.
    setImmediate(advance, connection)
  }

  readonly #startAll = (): void => {
    const ready = this.#ready
    this.#ready = []
    for (const connection of ready) connection.startRequests()
  }
}

function advance(connection: ScheduledConnection): void {
  connection.isScheduled = false
  connection.advance()
}
