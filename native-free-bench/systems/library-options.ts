/** Options that Sunwise and the other libraries share, so that a case gives all the same work. */
import type { YcsbOptions } from '../load/ycsb.ts'

export type LibraryOptions = {
  readonly directory: string
  readonly roundMs: number
  /** Number of records that are loaded before the first round. */
  readonly keys: number
  readonly valueBytes?: number
}

export type ConcurrentOptions = LibraryOptions & { readonly inFlight: number }

export type PutOptions = ConcurrentOptions & {
  /** Whether a put resolves only when it is on disk. Otherwise it has reached the kernel. */
  readonly isSynced: boolean
}

export type LibraryYcsbOptions = LibraryOptions & YcsbOptions

/** For data that is larger than the memory of the store. */
export type TableOptions = LibraryOptions & { readonly memoryBytes: number }

export type RandomReadOptions = TableOptions & {
  readonly reads: number
  readonly valueBytes: number
  readonly inFlight: number
}
