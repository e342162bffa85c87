/**
 * Shows a serving thread which job of a batch a script thread is running, and lets it take back the
 * other tasks. It has two words of shared memory:
 *
 *   task       the index of the current task, or -1 once the batch is cut
 *   position   0 while no job runs, and else 1 + the job's index + `jobsMax` * the task's index
 */

/** A script thread begins no further task of a batch after this time, and a job that takes it cuts its batch. */
export const batchMsMax = 4
/** Maximum number of jobs in one task. */
export const jobsMax = 256

const Word = { task: 0, position: 1 } as const

export class BatchProgress {
  readonly words: Int32Array

  constructor(words: Int32Array = new Int32Array(new SharedArrayBuffer(8))) {
    this.words = words
  }

  /** Returns the index of the job at a position, if one was running. */
  static jobAt(position: number): number | undefined {
    return position === 0 ? undefined : (position - 1) % jobsMax
  }

  // For the serving thread.

  /** Call it before each batch, while the script thread is idle. */
  reset(): void {
    Atomics.store(this.words, Word.task, 0)
  }

  /** Differs for each job of the batch. */
  get position(): number {
    return Atomics.load(this.words, Word.position)
  }

  /** Keeps the script thread from beginning another task, and returns the index of its last one. Call it once. */
  cut(): number {
    return Atomics.exchange(this.words, Word.task, -1)
  }

  // For the script thread.

  /** Moves on from the task before. Returns false if the batch is cut. */
  beginTask(task: number): boolean {
    return Atomics.compareExchange(this.words, Word.task, task - 1, task) === task - 1
  }

  beginJob(task: number, job: number): void {
    Atomics.store(this.words, Word.position, 1 + job + jobsMax * task)
  }

  endJob(): void {
    Atomics.store(this.words, Word.position, 0)
  }
}
