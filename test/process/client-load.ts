/** Runs puts, gets and merges of a client during faults of its cluster, and checks the failures. */
import assert from 'node:assert/strict'
import { type Client, SunwiseError } from '../../src/client/connect.ts'
import { Load } from '../support/load.ts'

/** Returns a merge function that joins the words of all siblings and `word`, without duplicates. */
export const union =
  (word: string) =>
  (values: readonly string[]): string =>
    [...new Set([...values.flatMap((value) => value.split(' ')), word])].sort().join(' ')

type Failure = { readonly what: string; readonly error: SunwiseError; readonly afterMs: number }

/** Runs operations in concurrent lanes until it is stopped. */
export class ClientLoad implements AsyncDisposable {
  readonly #client: Client
  readonly #timeoutMs: number
  readonly #failures: Failure[] = []
  readonly #acknowledged = new Map<string, string>()
  readonly #load: Load
  done = 0

  /** `timeoutMs` is the timeout of `client`. */
  constructor(client: Client, timeoutMs: number, lanes: number) {
    this.#client = client
    this.#timeoutMs = timeoutMs
    this.#load = new Load(lanes, (lane, index) => this.#step(lane, index))
  }

  /** Descriptions of all failures so far. */
  get failed(): readonly string[] {
    return this.#failures.map(
      ({ what, error, afterMs }) =>
        `${what} after ${Math.round(afterMs)} ms: ${error.code} ${error.outcome} ${error.message}`,
    )
  }

  async #step(lane: number, index: number): Promise<void> {
    const [key, value] = [`lane ${lane} ${index}`, `value ${index}`]
    await this.#attempt(`put ${key}`, async () => {
      await this.#client.put(key, value)
      this.#acknowledged.set(key, value)
    })
    await this.#attempt(`get ${key}`, () => this.#client.get(key))
    await this.#attempt(`merge ${lane}`, () => this.#client.resolve(`set ${lane}`, union(`${index % 10}`)))
  }

  async #attempt(what: string, work: () => Promise<unknown>): Promise<void> {
    const startedAt = performance.now()
    try {
      await work()
      this.done++
    } catch (error) {
      assert.ok(error instanceof SunwiseError, String(error))
      this.#failures.push({ what, error, afterMs: performance.now() - startedAt })
    }
  }

  /** Stops the load if a test fails. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#load[Symbol.asyncDispose]()
  }

  /**
   * Stops the load, and returns the number of failures. Checks that each failure was unavoidable:
   * its outcome is unknown, or no time was left for another node. Checks that all acknowledged
   * writes can be read.
   */
  async finish(): Promise<number> {
    await this.#load.stop()
    for (const { what, error, afterMs } of this.#failures) {
      const couldNot = error.outcome === 'unknown' || afterMs > this.#timeoutMs / 2
      assert.ok(couldNot, `${what} failed after ${afterMs} ms: ${error.code} ${error.outcome} ${error.message}`)
    }
    const keys = [...this.#acknowledged.keys()]
    const entries = await Promise.all(keys.map((key) => this.#client.get(key, { timeoutMs: 60_000 })))
    const found = entries.map((entry) => entry?.text())
    assert.deepEqual(found, [...this.#acknowledged.values()])
    return this.#failures.length
  }
}
