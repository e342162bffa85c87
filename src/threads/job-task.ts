/** Tasks of the job pool, as the node thread and the pool threads exchange them. */
import type { PinnedDirectory } from '../os/disk/pinned-directory.ts'
import type { ErrorMessage } from './messages.ts'

/** Words of the memory that the pool shares with its jobs. */
export const JobControl = {
  /** 1: the job is cancelled. */
  cancelled: 0,
  /** Maximum KiB per second that a throttled job reads and writes. 0: no limit. */
  kibPerSecond: 1,
  /** 1: throttled jobs work without pauses. */
  isHurried: 2,
} as const

export type JobTask = {
  readonly kind: string
  readonly input: unknown
  /** Root of the job's disk. */
  readonly directory: string | PinnedDirectory
  readonly control: SharedArrayBuffer
  /** False if writers wait for the job, so that it has no rate limit. */
  readonly isThrottled: boolean
}

export type JobResult = { readonly error: ErrorMessage | undefined; readonly output: unknown }
