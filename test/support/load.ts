/** One step of a client. `count` numbers its steps from 0. The result `'done'` ends the client. */
export type BulkStep = (client: number, count: number) => Promise<unknown>

/** Runs concurrent clients, each one step after the other, until the load is stopped. */
export class Load implements AsyncDisposable {
  readonly #clients: readonly Promise<void>[]
  #isStopped = false

  constructor(clients: number, step: BulkStep) {
    this.#clients = Array.from({ length: clients }, async (_, client) => {
      for (let count = 0; !this.#isStopped; count++) if ((await step(client, count)) === 'done') return
    })
  }

  /** Resolves when each client has finished its last step. Rejects if a step threw. */
  async stop(): Promise<void> {
    this.#isStopped = true
    await Promise.all(this.#clients)
  }

  /** Stops the load of a test that has failed, without hiding the test's error. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    await Promise.allSettled(this.#clients)
  }
}
