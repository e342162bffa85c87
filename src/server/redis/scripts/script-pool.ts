/**
 * Runs the scripts of one serving thread in a pool of worker threads. The pool starts with the
 * first script.
 *
 * Nothing within Lua can interrupt a pattern match that backtracks, so the thread of a script that
 * runs too long is terminated. The script's time is counted in timer ticks instead of by the clock.
 * Otherwise a pause of the process would make a fast script exceed its limit.
 */
import type { Piscina } from 'piscina'
import { SunwiseError } from '../../../base/errors.ts'
import { Limits, RedisLimits } from '../../../config.ts'
import { moduleUrl, workerOptions } from '../../../os/worker-options.ts'
import type { Missing, ScriptTask, TaskResult } from './task.ts'

/** The index of the job that ran too long. The results of all jobs of its task are lost. */
export type Stopped = { readonly stopped: number }

const tickMs = 50
/** All threads but one end after this time without a script. */
const idleMs = 10_000
const emptyTask: ScriptTask = { owner: '', jobs: [], contents: new Map(), seed: 0, nowMs: 0, valueBytesMax: 0 }

export class ScriptPool {
  #threads: Promise<Piscina> | undefined
  #started: Promise<unknown> | undefined

  /** Resolves when a thread has loaded Lua, so that no slot is locked while Lua loads. */
  start(): Promise<unknown> {
    this.#started ??= this.run(emptyTask)
    return this.#started
  }

  /** Rejects with a SunwiseError if no thread takes the task in time, or its thread fails. */
  async run(task: ScriptTask): Promise<TaskResult | Missing | Stopped> {
    this.#threads ??= makePool()
    const threads = await this.#threads
    const running = new Int32Array(new SharedArrayBuffer(4))
    const abort = new AbortController()
    let job = 0
    let jobMs = 0
    const timer = setInterval(() => {
      const current = Atomics.load(running, 0)
      jobMs = (current === job ? jobMs : 0) + tickMs
      job = current
      // `job` is the index of the running job plus 1. It is 0 while no job runs, as when the task
      // waits for a thread. That wait has the longer limit of a request.
      if (jobMs <= (job === 0 ? Limits.timeoutMsDefault : RedisLimits.scriptMsMax)) return
      clearInterval(timer)
      abort.abort()
    }, tickMs)
    try {
      return await threads.run({ ...task, running }, { name: 'runTask', signal: abort.signal })
    } catch (cause) {
      // The failed thread may have been the only one, so `start` must wait for a new thread.
      this.#started = undefined
      if (abort.signal.aborted && job > 0) return { stopped: job - 1 }
      if (abort.signal.aborted) throw new SunwiseError('OVERLOADED', 'No thread was free for the script; try again')
      throw new SunwiseError('INTERNAL', 'The thread of the script has failed', { outcome: 'none', cause })
    } finally {
      clearInterval(timer)
    }
  }
}

async function makePool(): Promise<Piscina> {
  const { Piscina } = await import('piscina')
  const pool = new Piscina({
    filename: moduleUrl('script-worker', import.meta.url).href,
    name: 'runTask',
    ...workerOptions(),
    minThreads: 1,
    maxThreads: RedisLimits.scriptThreadsMax,
    idleTimeout: idleMs,
    resourceLimits: { maxYoungGenerationSizeMb: 4, maxOldGenerationSizeMb: 256 },
  })
  // The pool emits this error if a thread cannot start, and an unhandled one would crash the
  // serving thread. It is safe to ignore: the next task starts another thread, and waiting tasks
  // have a deadline.
  pool.on('error', () => {})
  return pool
}
