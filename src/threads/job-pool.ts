/**
 * Implements `Jobs` with piscina. Flushes have their own thread, because writers wait for them.
 * They never queue behind a compaction, which may take seconds. Ingests use the same thread,
 * because flushes wait for them. The chunks of transfers have threads of their own too. Threads
 * start with the first job and end after a while without jobs.
 */
import type { Piscina } from 'piscina'
import { SunwiseError } from '../base/errors.ts'
import type { Jobs } from '../env.ts'
import { packageRequire } from '../os/package-require.ts'
import { setTimeout, within } from '../os/real-time.ts'
import { isShortage } from '../os/resource-limits.ts'
import { moduleUrl, workerOptions } from '../os/worker-options.ts'
import type { JobRate } from './compaction-throttle.ts'
import { JobControl, type JobResult, type JobTask } from './job-task.ts'
import { errorOf } from './thread-errors.ts'

/** Maximum number of jobs that wait or run. Further ones get OVERLOADED and are retried. */
const jobsMax = 256

/**
 * Time after which a thread without jobs ends. A new thread must compile the code of its jobs
 * again, so a thread should outlast the pause between two flushes under moderate writes.
 */
const idleMs = 60_000
/** Time that cancelled jobs have to stop. */
const closeMs = 2_000
/** Pause before the next attempt after a thread could not start. */
const threadIdleMs = 1_000

/** The jobs of a lane share its threads, and wait for no others. */
type Lane = 'urgent' | 'transfers' | 'background'
const lanes: Readonly<Record<string, Lane>> = { flush: 'urgent', ingest: 'urgent', chunk: 'transfers' }

export class JobPool implements Jobs {
  readonly #directory: JobTask['directory']
  readonly #compactionThreads: number
  readonly #control = new SharedArrayBuffer(12)
  readonly #pools = new Map<Lane, Promise<Piscina>>()
  readonly #running = new Set<Promise<void>>()
  #isClosed = false

  /** `directory` is the root of the jobs' disk. */
  constructor(directory: JobTask['directory'], compactionThreads = 1) {
    this.#compactionThreads = compactionThreads
    this.#directory = directory
  }

  run(kind: string, input: unknown, done: (error: SunwiseError | undefined, output: unknown) => void): void {
    if (this.#isClosed) return done(new SunwiseError('CLOSED', 'The node is stopping'), undefined)
    if (this.#running.size >= jobsMax) {
      return done(
        new SunwiseError('OVERLOADED', `Cannot queue job "${kind}": ${jobsMax} jobs are already pending`),
        undefined,
      )
    }
    const lane = lanes[kind] ?? 'background'
    const isThrottled = lane !== 'urgent'
    const pool = this.#pools.get(lane) ?? makePool(lane === 'background' ? this.#compactionThreads : 1)
    this.#pools.set(lane, pool)
    const task: JobTask = { kind, input, directory: this.#directory, control: this.#control, isThrottled }
    const result: Promise<JobResult> = pool.then((threads) => threads.run(task, { name: 'runJob' }))
    const running = result.then(
      ({ error, output }) => done(error && errorOf(error), output),
      (cause: unknown) => {
        const code = this.#codeOfLostJob(cause)
        done(new SunwiseError(code, `Job "${kind}" got no response: ${String(cause)}`, { cause }), undefined)
      },
    )
    this.#running.add(running)
    void running.finally(() => this.#running.delete(running))
  }

  #codeOfLostJob(cause: unknown): SunwiseError['code'] {
    if (this.#isClosed) return 'CLOSED'
    return isShortage(cause) ? 'OVERLOADED' : 'INTERNAL'
  }

  /** Sets the rate of each thread that runs throttled jobs. */
  setRate({ bytesPerSecond, pauses }: JobRate): void {
    const control = new Int32Array(this.#control)
    Atomics.store(control, JobControl.kibPerSecond, Math.ceil(bytesPerSecond / 1024))
    Atomics.store(control, JobControl.isHurried, pauses ? 0 : 1)
  }

  /** Cancels running jobs and ends the threads. */
  async close(): Promise<void> {
    this.#isClosed = true
    const control = new Int32Array(this.#control)
    Atomics.store(control, JobControl.cancelled, 1)
    Atomics.notify(control, JobControl.cancelled)
    await within(closeMs, Promise.all(this.#running))
    await Promise.all(this.#pools.values().map(async (pool) => (await pool).destroy()))
  }
}

/** Loads piscina with the first job. A short-lived store runs no jobs. */
async function makePool(maxThreads: number): Promise<Piscina> {
  const { Piscina }: typeof import('piscina') = packageRequire()('piscina')
  const pool = new Piscina({
    filename: moduleUrl('job-worker', import.meta.url).href,
    ...workerOptions(),
    minThreads: 0,
    maxThreads,
    idleTimeout: idleMs,
    maxQueue: jobsMax,
    concurrentTasksPerWorker: 1,
    // Jobs keep their data in buffers, so a third of the usual young generation is enough.
    resourceLimits: { maxYoungGenerationSizeMb: 4 },
  })
  startThreadsAgain(pool)
  return pool
}

/**
 * Starts a thread again after one failed to start, for example without free file descriptors. The
 * pool starts threads only when it gets a new job, so queued jobs could otherwise wait forever.
 */
function startThreadsAgain(pool: Piscina): void {
  let isDue = false
  let earlier: AbortController | undefined
  pool.on('error', () => {
    if (isDue) return
    isDue = true
    setTimeout(() => {
      isDue = false
      earlier?.abort()
      const own = new AbortController()
      earlier = own
      const ended = (): void => {
        if (earlier === own) earlier = undefined
      }
      pool.run(undefined, { name: 'runNothing', signal: own.signal }).then(ended, ended)
    }, threadIdleMs).unref()
  })
}
