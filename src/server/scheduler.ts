/**
 * Serves the connections that became ready in one iteration of the event loop together. First all
 * start their requests, then all write their responses.
 *
 * A system call evicts much of the processor's caches and branch history. A request that is served
 * between its own read and write therefore takes longer than one that follows another request.
 * Under low load, batching only adds latency, so connections are served immediately.
 */

/** Number of `serve` calls that skip batching after a batch with only one connection. */
const servedAtOnceMax = 16

export type ScheduledConnection = {
  /** Set and cleared by the scheduler. */
  isScheduled: boolean
  /** Starts the requests of the fast path that have arrived. */
  startRequests(): void
  /** Writes the responses that are ready, and proceeds with any other request. */
  advance(): void
}

export class Scheduler {
  /** Contains each connection at most once. */
  #ready: ScheduledConnection[] = []
  #servedAtOnceLeft = 0

  /** Serves a connection now if it is likely to be the only one, or else like `add`. */
  serve(connection: ScheduledConnection): void {
    if (this.#servedAtOnceLeft === 0 || this.#ready.length > 0) return this.add(connection)
    this.#servedAtOnceLeft--
    connection.advance()
  }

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
    this.#servedAtOnceLeft = ready.length === 1 ? servedAtOnceMax : 0
    for (const connection of ready) connection.startRequests()
  }
}

function advance(connection: ScheduledConnection): void {
  connection.isScheduled = false
  connection.advance()
}
