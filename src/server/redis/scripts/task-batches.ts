/**
 * Shares the threads of the script pool among users, and sends each user's tasks in batches, because
 * a trip to a thread costs as much as several short scripts.
 *
 * Say 40 rate limits on different slots arrive together. They go to one thread as one batch, and
 * those that arrive meanwhile form the next. If one script turns out to be slow, the pool cuts its
 * batch, and the others run again on a second thread. That is safe, because a task only computes.
 * Slow scripts also make the batches smaller, down to one task, so that they use several threads.
 */
import { RedisLimits } from '../../../config.ts'
import { FairQueue } from '../../fair-queue.ts'
import type { ScriptPool, TaskOutcome } from './script-pool.ts'
import type { ScriptTask } from './task.ts'

const batchTasksMax = 64
/** A batch takes no further task once it has this many bytes of values and arguments. */
const batchBytesMax = 256 * 1024

/** Returns the task when a thread is free, or undefined if it is no longer wanted. It may be called again. */
type Prepare = () => ScriptTask | undefined
type Entry = { readonly prepare: Prepare; readonly resolve: (outcome: TaskOutcome | undefined) => void }

/** The tasks of one user. */
type UserTasks = {
  readonly user: string
  readonly waiting: Entry[]
  /** Number of batches that run, and are expected back soon. */
  running: number
  /** Whether the next batch waits for its start, or for a thread. */
  isDue: boolean
  /** Maximum number of tasks in the next batch. */
  size: number
}

export class TaskBatches {
  readonly #pool: Pick<ScriptPool, 'run'>
  readonly #threads = new FairQueue({ capacity: RedisLimits.scriptThreadsMax })
  /** The users that have tasks. The runner limits their number. */
  readonly #users = new Map<string, UserTasks>()

  constructor(pool: Pick<ScriptPool, 'run'>) {
    this.#pool = pool
  }

  /** Resolves with undefined if `prepare` has returned that. */
  run(user: string, prepare: Prepare): Promise<TaskOutcome | undefined> {
    const tasks = this.#users.get(user) ?? { user, waiting: [], running: 0, isDue: false, size: batchTasksMax }
    this.#users.set(user, tasks)
    return new Promise((resolve) => {
      tasks.waiting.push({ prepare, resolve })
      this.#schedule(tasks)
    })
  }

  /** Like `run`, for a task that needs so much memory that it is read only when it has a thread. */
  runAlone(user: string, prepare: () => Promise<ScriptTask | undefined>): Promise<TaskOutcome | undefined> {
    return this.#threads.run(user, async () => {
      const task = await prepare()
      return task && (await this.#pool.run([task]))[0]
    })
  }

  #schedule(tasks: UserTasks): void {
    const { user, waiting, running, isDue, size } = tasks
    if (isDue || waiting.length < (running === 0 ? 1 : size)) return
    tasks.isDue = true
    // The other tasks of this turn of the event loop join the batch.
    setImmediate(() => void this.#threads.run(user, () => this.#runBatch(tasks)))
  }

  async #runBatch(tasks: UserTasks): Promise<void> {
    const batch = takeBatch(tasks)
    tasks.isDue = false
    tasks.running++
    this.#schedule(tasks)
    let isCut = false
    const outcomes =
      batch.length === 0
        ? []
        : await this.#pool.run(
            batch.map(({ task }) => task),
            (kept) => {
              isCut = true
              this.#release(tasks, batch.toSpliced(kept, 1), 1)
            },
          )
    const left = batch.filter((_, index) => outcomes[index] === undefined)
    const size = left.length > 0 ? batch.length - left.length : Math.min(2 * tasks.size, batchTasksMax)
    if (!isCut) this.#release(tasks, left, size)
    for (const [index, outcome] of outcomes.entries()) if (outcome !== undefined) batch[index]!.resolve(outcome)
  }

  /** Stops waiting for a batch, and takes back its tasks that have no outcome. */
  #release(tasks: UserTasks, left: readonly Entry[], size: number): void {
    tasks.waiting.unshift(...left)
    tasks.size = size
    tasks.running--
    this.#schedule(tasks)
    if (tasks.running === 0 && !tasks.isDue) this.#users.delete(tasks.user)
  }
}

function takeBatch({ waiting, size }: UserTasks): (Entry & { readonly task: ScriptTask })[] {
  const batch: (Entry & { readonly task: ScriptTask })[] = []
  for (let bytes = 0; waiting.length > 0 && batch.length < size && bytes < batchBytesMax; ) {
    const { prepare, resolve } = waiting.shift()!
    const task = prepare()
    if (task === undefined) resolve(undefined)
    else {
      batch.push({ prepare, resolve, task })
      bytes += bytesOf(task)
    }
  }
  return batch
}

function bytesOf({ jobs, contents }: ScriptTask): number {
  let bytes = 0
  for (const content of contents.values()) bytes += content?.value.length ?? 0
  for (const { calls } of jobs)
    for (const call of calls) for (const arg of 'script' in call ? call.args : call) bytes += arg.length
  return bytes
}
