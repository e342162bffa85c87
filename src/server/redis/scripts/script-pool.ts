/**
 * Runs batches of tasks in a pool of worker threads. The pool starts with the first script.
 *
 * Nothing within Lua can interrupt a pattern match that backtracks, so the thread of a script that
 * runs too long is terminated. The script's time is counted in timer ticks instead of by the clock.
 * Otherwise a pause of the process would make a fast script exceed its limit.
 */
import type { Piscina } from 'piscina'
import { SunwiseError } from '../../../base/errors.ts'
import { Limits, RedisLimits } from '../../../config.ts'
import { moduleUrl, workerOptions } from '../../../os/worker-options.ts'
import { BatchProgress, batchMsMax } from './batch-progress.ts'
import type { Missing, ScriptTask, TaskResult } from './task.ts'

/** The index of the job that ran too long. The results of all jobs of its task are lost. */
export type Stopped = { readonly stopped: number }
/** The error says that no thread took the task in time, or that its thread has failed. */
export type TaskOutcome = TaskResult | Missing | Stopped | SunwiseError

/** The tick of a batch that has been cut, and only has to keep its time limit. */
const slowTickMs = 50
/** All threads but one end after this time without a script. */
const idleMs = 10_000

export class ScriptPool {
  #threads: Promise<Piscina> | undefined
  #started: Promise<unknown> | undefined

  /** Resolves when a thread has loaded Lua, so that no slot is locked while Lua loads. */
  start(): Promise<unknown> {
    this.#started ??= this.run([]).then(([failure]) => failure && Promise.reject(failure))
    return this.#started
  }

  /**
   * Runs tasks one after another on one thread. Returns the outcomes of at least one, each at the
   * index of its task. The other tasks have had no effect.
   *
   * If one job runs for a whole tick, the batch is cut: only that job's task will get an outcome.
   * `onCut` then gets its index at once, so that the caller can give the others to another thread.
   */
  async run(tasks: readonly ScriptTask[], onCut?: (kept: number) => void): Promise<(TaskOutcome | undefined)[]> {
    this.#threads ??= makePool()
    const threads = await this.#threads
    const progress = new BatchProgress()
    const abort = new AbortController()
    let tickMs = batchMsMax
    let position = 0
    let positionMs = 0
    let kept: number | undefined
    const tick = (): void => {
      const before = position
      position = progress.position
      positionMs = (position === before ? positionMs : 0) + tickMs
      // While no job runs, as when the batch waits for a thread, the longer limit of a request applies.
      const isRunning = BatchProgress.jobAt(position) !== undefined
      if (positionMs > (isRunning ? RedisLimits.scriptMsMax : Limits.timeoutMsDefault)) return abort.abort()
      if (isRunning && position === before && kept === undefined) {
        kept = progress.cut()
        tickMs = slowTickMs
        onCut?.(kept)
      }
      timer = setTimeout(tick, tickMs)
    }
    let timer = setTimeout(tick, tickMs)
    try {
      const batch = { tasks, progress: progress.words }
      const outcomes: (TaskResult | Missing)[] = await threads.run(batch, { name: 'runBatch', signal: abort.signal })
      return kept === undefined ? outcomes : only(kept, outcomes[kept]!)
    } catch (cause) {
      // The failed thread may have been the only one, so `start` must wait for a new thread.
      this.#started = undefined
      return only(kept ?? progress.cut(), failureOf(abort.signal.aborted, BatchProgress.jobAt(position), cause))
    } finally {
      clearTimeout(timer)
    }
  }
}

const only = (index: number, outcome: TaskOutcome): (TaskOutcome | undefined)[] => [...Array(index), outcome]

function failureOf(isAborted: boolean, job: number | undefined, cause: unknown): TaskOutcome {
  if (!isAborted) return new SunwiseError('INTERNAL', 'The thread of the script has failed', { outcome: 'none', cause })
  if (job !== undefined) return { stopped: job }
  return new SunwiseError('OVERLOADED', 'No thread was free for the script; try again')
}

async function makePool(): Promise<Piscina> {
  const { Piscina } = await import('piscina')
  const pool = new Piscina({
    filename: moduleUrl('script-worker', import.meta.url).href,
    name: 'runBatch',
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
