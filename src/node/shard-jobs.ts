/**
 * Runs the flushes and compactions of all shards on the job threads, at a rate that spares
 * requests.
 */
import { ControlWord } from '../engine/storage/shard-memory.ts'
import { ViewWord } from '../engine/storage/tables/reads/table-view.ts'
import type { DiskMonitor } from '../os/disk/disk-monitor.ts'
import type { PinnedDirectory } from '../os/disk/pinned-directory.ts'
import { settled } from '../os/settled.ts'
import { CompactionThrottle } from '../threads/compaction-throttle.ts'
import { JobPool } from '../threads/job-pool.ts'
import type { ShardWorker } from '../threads/shard-supervisor.ts'

export class ShardJobs {
  readonly #pool: JobPool
  readonly #jobEnded: DiskMonitor['jobEnded']
  readonly #throttle = new CompactionThrottle()
  /** The number of slow table reads of all shards, at the latest call of `adjustRate`. */
  #slowReads = 0

  constructor(directory: PinnedDirectory, compactionThreads: number, jobEnded: DiskMonitor['jobEnded']) {
    this.#pool = new JobPool(directory, compactionThreads)
    this.#jobEnded = jobEnded
  }

  run(kind: string, input: unknown): Promise<unknown> {
    return settled((done) =>
      this.#pool.run(kind, input, (error, output) => {
        this.#jobEnded(error)
        done(error, output)
      }),
    )
  }

  /** Sets the rate of jobs according to how much they delay the requests of these shards. */
  adjustRate(shards: readonly ShardWorker[]): void {
    let debt = 0
    let lateMs = 0
    let slowReads = 0
    for (const { memory, isUp } of shards) {
      if (!isUp) continue
      const control = new Int32Array(memory.control)
      debt = Math.max(debt, Atomics.load(control, ControlWord.debtPermille) / 1000)
      lateMs = Math.max(lateMs, Atomics.load(control, ControlWord.lateUs) / 1000)
      slowReads += Atomics.load(new Int32Array(memory.tables.control), ViewWord.slowReads)
    }
    // A restarted shard counts from 0 again.
    const since = Math.max(0, slowReads - this.#slowReads)
    this.#slowReads = slowReads
    this.#pool.setRate(this.#throttle.next({ debt, slowReads: since, lateMs }))
  }

  close(): Promise<void> {
    return this.#pool.close()
  }
}
