/**
 * How a Next.js handler outlasts an outage of the store.
 *
 * Each call to a stopped store waits for its time limit. So after a failure, requests skip the store,
 * and a probe in the background finds out when it is back. An entry that was not stored is only a
 * miss. But Next.js has already confirmed a revalidation to its caller, so that is repeated.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { SunwiseError } from '../../base/errors.ts'

const retryMs = 3_000
const pendingMax = 100_000
/** How many pending writes are repeated at a time. */
const repeatsMax = 64

/** A write that makes entries outdated. They may be served as stale until `deadlineMs`. */
export type PendingWrite = { readonly deadlineMs: number; readonly write: () => Promise<unknown> }

const partsOf = (error: unknown): Partial<SunwiseError> => error ?? {}

export class Outages {
  readonly #probe: () => Promise<unknown>
  /** The writes that the store has not confirmed, in the order of their latest attempts. */
  readonly #pending = new Map<string, PendingWrite>()
  #isSkipping = false
  #isRecovering = false
  /**
   * Runs calls to the store outside of the render's context. The store may read the time or a
   * random number, and Next.js aborts a prerender that does so.
   */
  readonly #outsideRender = AsyncLocalStorage.snapshot()

  /** `probe` is any read from the store. */
  constructor(probe: () => Promise<unknown>) {
    this.#probe = probe
  }

  pending(name: string): PendingWrite | undefined {
    return this.#pending.get(name)
  }

  /** Runs calls for a render, which must not fail with the store. Returns undefined if they fail or are skipped. */
  async attempt<Result>(verb: 'read' | 'write', call: () => Promise<Result>): Promise<Result | undefined> {
    if (this.#isSkipping) return undefined
    return await this.#outsideRender(() =>
      call().catch((error: unknown) => {
        this.#failed(`could not ${verb} an entry of the Next.js cache`, error)
        return undefined
      }),
    )
  }

  /**
   * Repeats a write until it succeeds, instead of any earlier one with that name. Waits at most for
   * the first attempt, and rejects if that shows a fault that will not end by itself.
   *
   * @throws OVERLOADED if too many writes are pending. This one is then dropped.
   */
  async persist(name: string, pending: PendingWrite): Promise<void> {
    if (this.#pending.size >= pendingMax && !this.#pending.has(name)) {
      const message = `A revalidation of Next.js is lost, because ${pendingMax} others wait for the store; restore the store`
      throw new SunwiseError('OVERLOADED', message)
    }
    this.#pending.set(name, pending)
    if (this.#isSkipping) return
    await this.#outsideRender(() =>
      this.#write(name, pending).catch((error: unknown) => {
        this.#failed('could not store a revalidation of Next.js, and will repeat it', error)
        if (partsOf(error).retryable === false) throw error
      }),
    )
  }

  async #write(name: string, pending: PendingWrite): Promise<void> {
    // It moves to the end, so that keys that always fail do not block the others.
    this.#pending.delete(name)
    this.#pending.set(name, pending)
    await pending.write()
    if (this.#pending.get(name) === pending) this.#pending.delete(name)
  }

  #failed(what: string, error: unknown): void {
    console.warn(`Sunwise ${what}: ${String(error)}`)
    const { retryable, code } = partsOf(error)
    // A store that refuses a request or lacks space responds at once, and may still serve the others.
    if (retryable !== false && code !== 'DISK_FULL') this.#isSkipping = true
    if (!this.#isRecovering) void this.#recover()
  }

  async #recover(): Promise<void> {
    this.#isRecovering = true
    while (this.#isSkipping || this.#pending.size > 0) {
      await new Promise((resolve) => setTimeout(resolve, retryMs).unref())
      try {
        await this.#probe()
        this.#isSkipping = false
        while (this.#pending.size > 0) {
          const oldest = this.#pending.entries().take(repeatsMax).toArray()
          await Promise.all(oldest.map(([name, pending]) => this.#write(name, pending)))
        }
      } catch (error) {
        console.warn(`Sunwise still fails for Next.js, with ${this.#pending.size} pending writes: ${String(error)}`)
        if (partsOf(error).code === 'CLOSED') break
      }
    }
    this.#isRecovering = false
  }
}
