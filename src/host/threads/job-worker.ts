/**
 * Runs in a thread of the job pool. It runs one job at a time and may block on the disk. It gives
 * way to the threads that serve requests: it has a lower priority, works in short bursts, and has a
 * rate limit. A flush has no rate limit, because writers wait for it.
 */
import { readlinkSync } from 'node:fs'
import { setPriority } from 'node:os'
import { SunwiseError } from '../../base/errors.ts'
import { ReusedMemory } from '../../base/work-memory.ts'
import { Limits } from '../../config.ts'
import type { JobWorld } from '../../env.ts'
import { HostDisk } from '../os/disk.ts'
import { JobBursts } from './job-pace.ts'
import { jobTable } from './job-table.ts'
import { JobControl, type JobResult, type JobTask } from './job-task.ts'

const niceness = 10
const memory = new ReusedMemory(Limits.jobMemoryBytes)
let hasGivenWay = false

/** Lowers the priority of this thread. Only Linux has priorities per thread. */
function giveWay(): void {
  if (hasGivenWay) return
  hasGivenWay = true
  try {
    const thread = Number(readlinkSync('/proc/thread-self').split('/').at(-1))
    if (Number.isSafeInteger(thread)) setPriority(thread, niceness)
  } catch {
    // On other systems, or without permission, jobs compete with the other threads.
  }
}

/** Runs a task. The pool calls this function by its name. */
export function runJob(task: JobTask): JobResult {
  giveWay()
  const job = jobTable[task.kind]
  if (job === undefined)
    return { error: { code: 'INTERNAL', message: `There is no job "${task.kind}"` }, output: undefined }
  try {
    return { error: undefined, output: job(task.input as never, worldOf(task)) }
  } catch (error) {
    if (error instanceof SunwiseError) {
      return { error: { code: error.code, message: error.message }, output: undefined }
    }
    const message = error instanceof Error ? (error.stack ?? error.message) : String(error)
    return {
      error: { code: 'INTERNAL', message: `Job "${task.kind}" failed unexpectedly: ${message}` },
      output: undefined,
    }
  } finally {
    memory.end()
  }
}

/** An empty job that only makes the pool start a thread. */
export function runNothing(): void {}

function worldOf({ directory, control, isPaced }: JobTask): JobWorld {
  const words = new Int32Array(control)
  const bursts = new JobBursts(isPaced, performance.now())
  return {
    disk: new HostDisk(directory),
    memory,
    pace: (bytes) => {
      const bytesPerSecond = Atomics.load(words, JobControl.kibPerSecond) * 1024
      const rests = Atomics.load(words, JobControl.isHurried) === 0
      const restMs = bursts.restMs(bytes, performance.now(), { bytesPerSecond, rests })
      if (restMs === 0) return
      // Cancelling the job ends this wait.
      Atomics.wait(words, JobControl.cancelled, 0, restMs)
      bursts.resume(performance.now())
    },
    get isCancelled() {
      return Atomics.load(words, JobControl.cancelled) === 1
    },
  }
}
