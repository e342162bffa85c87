/**
 * Runs batches of tasks in a pool of worker threads. The pool starts with the first script.
 *
 * Nothing within Lua can interrupt a pattern match that backtracks, so the thread of a script that
 * runs too long is terminated. The script's time is counted in timer ticks instead of by the clock.
 * Otherwise a pause of the process would make a fast script exceed its limit.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { Limits, RedisLimits } from '../../../config.ts'
import { BatchProgress, batchMsMax } from './batch-progress.ts'
import { type ScriptThread, ScriptThreads } from './script-threads.ts'
import type { Missing, ScriptTask, TaskResult } from './task.ts'

/** The index of the job that ran too long. The results of all jobs of its task are lost. */
export type Stopped = { readonly stopped: number }
/** The error says that the task's thread has failed, or has not responded. */
export type TaskOutcome = TaskResult | Missing | Stopped | SunwiseError

/** The tick of a batch that has been cut, and only has to keep its time limit. */
const slowTickMs = 50

export class ScriptPool {
  readonly #threads = new ScriptThreads()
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
    let thread: ScriptThread
    try {
      thread = await this.#threads.borrow()
    } catch (cause) {
      this.#started = undefined
      return [threadFailure(cause)]
    }
    const { progress } = thread
    let isStopped = false
    let tickMs = batchMsMax
    let position = 0
    let positionMs = 0
    let kept: number | undefined
    const tick = (): void => {
      const before = position
      position = progress.position
      positionMs = (position === before ? positionMs : 0) + tickMs
      // While no job runs, as when an engine is created, the longer limit of a request applies.
      const isRunning = BatchProgress.jobAt(position) !== undefined
      isStopped = positionMs > (isRunning ? RedisLimits.scriptMsMax : Limits.timeoutMsDefault)
      if (isStopped) return thread.end()
      if (isRunning && position === before && kept === undefined) {
        kept = progress.cut()
        tickMs = slowTickMs
        onCut?.(kept)
      }
      timer = setTimeout(tick, tickMs)
    }
    let timer = setTimeout(tick, tickMs)
    try {
      const outcomes = await thread.run(tasks)
      return kept === undefined ? outcomes : only(kept, outcomes[kept]!)
    } catch (cause) {
      // The failed thread may have been the only one, so `start` must wait for a new thread.
      this.#started = undefined
      // The replacement loads Lua before the next script needs it. If it fails, that script starts another.
      if (isStopped) this.start().catch(() => {})
      return only(kept ?? progress.cut(), isStopped ? stopAt(position) : threadFailure(cause))
    } finally {
      clearTimeout(timer)
      this.#threads.giveBack(thread)
    }
  }
}

const only = (index: number, outcome: TaskOutcome): (TaskOutcome | undefined)[] => [...Array(index), outcome]

const threadFailure = (cause: unknown): SunwiseError =>
  new SunwiseError('INTERNAL', 'The thread of the script has failed', { outcome: 'none', cause })

function stopAt(position: number): TaskOutcome {
  const stopped = BatchProgress.jobAt(position)
  if (stopped !== undefined) return { stopped }
  return new SunwiseError('OVERLOADED', 'The thread for the script did not respond in time; try again')
}
