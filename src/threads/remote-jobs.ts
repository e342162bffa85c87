/**
 * Jobs and table commits of a shard worker. They run on the node thread, which owns the job pool
 * and the catalog, and are requested by messages.
 */
import type { SunwiseError } from '../base/errors.ts'
import type { CatalogEdit, Jobs } from '../env.ts'
import type { ErrorMessage, FromThread } from './messages.ts'
import { errorOf } from './thread-errors.ts'

type JobDone = (error: SunwiseError | undefined, output: unknown) => void
type CommitDone = (error: SunwiseError | undefined, orphans: readonly string[]) => void

export class RemoteJobs implements Jobs {
  readonly #post: (message: FromThread) => void
  readonly #jobs = new Map<number, JobDone>()
  readonly #commits = new Map<number, CommitDone>()
  #nextId = 1

  constructor(post: (message: FromThread) => void) {
    this.#post = post
  }

  run(kind: string, input: unknown, done: JobDone): void {
    const id = this.#nextId++
    this.#jobs.set(id, done)
    this.#post({ type: 'job', id, kind, input })
  }

  commit(edits: readonly CatalogEdit[], unnamed: readonly string[], done: CommitDone): void {
    const id = this.#nextId++
    this.#commits.set(id, done)
    this.#post({ type: 'tableCommit', id, edits, unnamed })
  }

  jobDone(id: number, error: ErrorMessage | undefined, output: unknown): void {
    const done = this.#jobs.get(id)
    this.#jobs.delete(id)
    done?.(error && errorOf(error), output)
  }

  committed(id: number, error: ErrorMessage | undefined, orphans: readonly string[]): void {
    const done = this.#commits.get(id)
    this.#commits.delete(id)
    done?.(error && errorOf(error), orphans)
  }
}
