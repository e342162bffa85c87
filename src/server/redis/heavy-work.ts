/**
 * Queues the expensive Redis commands of one thread, so that one user cannot delay all others with
 * them.
 *
 * The cost of a command is known only when it runs. So it first runs with a small work limit
 * (`RedisLimits.lightWorkUnitsMax`). If it exceeds that limit, it changes nothing, and waits here
 * to run again with the full limit. Each user has at most one heavy command in progress. However
 * many a user sends, the queue of a shard or a leader therefore holds only one from each thread,
 * and other requests wait behind no more than that.
 */
import { setImmediate, setTimeout } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import { RedisLimits } from '../../config.ts'
import { WorkMeter } from '../../model/redis/work.ts'
import type { ClientSignal } from '../../model/requests.ts'
import { FairQueue } from '../fair-queue.ts'

/**
 * The pause after a heavy command, as a share of its duration. Another client's request needs
 * several iterations of the event loop, and should not wait for a heavy command in each.
 */
const pauseShare = 1 / 4
const pauseMsMax = 100

/** The fields of `RedisClient` (client.ts) that this file needs. */
type Sender = { readonly signal: ClientSignal; readonly caller: { readonly name: string } | undefined }

export class HeavyWork {
  /** The queue needs no limit of its own, because each connection limits its unfinished commands. */
  readonly #queue = new FairQueue({ userCapacity: 1 })
  #latestStart: Promise<void> = Promise.resolve()

  /** Calls `work` after the earlier heavy work of the client's user. Rejects with ABORTED if the client has gone. */
  run<Result>(client: Sender, work: () => Result | Promise<Result>): Promise<Result> {
    const { promise, resolve, reject } = Promise.withResolvers<Result>()
    const workIfConnected = async (): Promise<Result> => {
      if (!client.signal.aborted) return work()
      throw new SunwiseError('ABORTED', 'The client has closed its connection', { outcome: 'none' })
    }
    void this.#queue.run(client.caller?.name ?? '', async () => {
      // Start at most one heavy command per iteration of the event loop. Otherwise the commands of
      // many users could run back to back, and block the thread for the sum of their times.
      this.#latestStart = this.#latestStart.then(() => setImmediate())
      await this.#latestStart
      const startMs = performance.now()
      await workIfConnected().then(resolve, reject)
      const pauseMs = Math.min(pauseMsMax, pauseShare * (performance.now() - startMs))
      if (pauseMs >= 1) await setTimeout(pauseMs)
    })
    return promise
  }

  /**
   * Runs `compute` at once with the light work limit. If it exceeds that limit, runs it again as
   * heavy work. It must therefore have no side effects.
   */
  compute<Result>(client: Sender, compute: (work: WorkMeter) => Result): Result | Promise<Result> {
    const light = new WorkMeter(RedisLimits.lightWorkUnitsMax)
    try {
      return compute(light)
    } catch (thrown) {
      if (!light.isExhausted) throw thrown
      return this.run(client, () => compute(new WorkMeter()))
    }
  }
}
