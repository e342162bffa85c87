/**
 * Lets the heavy commands of one thread take turns.
 *
 * The work of a command is known only when it runs. So it first runs with a small limit
 * (`Limits.redisLightWorkUnitsMax`). If that is too little, it has changed nothing, and waits here
 * to run again with the full limit. Each user has one heavy command in progress. So however many a
 * user sends, the queue of a shard or a leader holds only one from each thread, and other requests
 * pass.
 */
import { setImmediate } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { WorkMeter } from '../../redis/work.ts'
import type { ClientSignal } from '../../replication/requests.ts'

/**
 * The pause after a heavy command, as a share of its duration. Another client's request needs several
 * iterations of the event loop, and should not wait for a heavy command in each.
 */
const pauseShare = 1 / 4
const pauseMsMax = 100

/** The fields of `Client` (client.ts) that this file needs. */
type Sender = { readonly signal: ClientSignal; readonly caller: { readonly name: string } | undefined }

export class HeavyWork {
  /**
   * For each user, a promise that resolves when the user's latest heavy command has ended. The
   * connections limit how many commands wait.
   */
  readonly #latest = new Map<string, Promise<void>>()
  #latestStart: Promise<void> = Promise.resolve()

  /** Calls `work` after the earlier heavy work of the client's user. Rejects with ABORTED if the client has gone. */
  async run<Result>(client: Sender, work: () => Result | Promise<Result>): Promise<Result> {
    const user = client.caller?.name ?? ''
    const earlier = this.#latest.get(user)
    const ended = Promise.withResolvers<void>()
    this.#latest.set(user, ended.promise)
    await earlier
    // Each start has an iteration of the event loop to itself, however many users there are.
    this.#latestStart = this.#latestStart.then(() => setImmediate())
    await this.#latestStart
    const startMs = performance.now()
    try {
      if (!client.signal.aborted) return await work()
      throw new SunwiseError('ABORTED', 'The client has closed its connection', { outcome: 'none' })
    } finally {
      const release = (): void => {
        if (this.#latest.get(user) === ended.promise) this.#latest.delete(user)
        ended.resolve()
      }
      const pauseMs = Math.min(pauseMsMax, pauseShare * (performance.now() - startMs))
      if (pauseMs < 1) release()
      else setTimeout(release, pauseMs)
    }
  }

  /** Runs a function without side effects: at once if it is light, and else again in its turn. */
  compute<Result>(client: Sender, compute: (work: WorkMeter) => Result): Result | Promise<Result> {
    const light = new WorkMeter(Limits.redisLightWorkUnitsMax)
    try {
      return compute(light)
    } catch (thrown) {
      if (!light.isExhausted) throw thrown
      return this.run(client, () => compute(new WorkMeter()))
    }
  }
}
