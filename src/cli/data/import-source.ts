/** What `import` reads from: a file (file-source.ts) or a Redis server (redis-source.ts). */
import type { ProgressState } from '../progress.ts'
import type { FileInput } from './file-input.ts'
import type { ParsedRecord } from './import-record.ts'
import type { ImporterOptions } from './importer.ts'

/** Why a key of Redis, or something else that Redis stores, is not copied. */
export type SkipReason =
  | `type ${string}`
  | 'HyperLogLog'
  | 'hash with expiring fields'
  | 'value too large'
  | 'key too long'
  | 'empty key'
  | 'expiry too late'
  | 'other database'
  | 'function'
  | 'search index'

/** One item of a source. The text of a problem says where it is. */
export type SourceItem =
  | ParsedRecord
  /** A key of Redis that vanished while it was read. */
  | { readonly kind: 'expired' }
  | { readonly kind: 'skipped'; readonly reason: SkipReason; readonly key: Uint8Array }
  /** An item that an earlier import has stored. */
  | { readonly kind: 'done'; readonly key: Uint8Array | undefined }

export type ImportSource = AsyncDisposable & {
  readonly importerOptions: Pick<ImporterOptions, 'bucket' | 'isRestore'>
  /** Whether the keys come from fields that need not be unique. */
  readonly mayRepeatKeys?: boolean
  /** The numbers of things that `read` does not visit, although the user may expect them. */
  readonly skipped?: ReadonlyMap<SkipReason, number>
  /** Passes each item to `take`, and waits for it. Ends early when `signal` aborts. */
  read(take: (ordinal: number, item: SourceItem) => Promise<void>, signal: AbortSignal): Promise<void>
  /** Returns how much has been read. Without a count, the progress shows the stored records. */
  progress(): Pick<ProgressState, 'bytes' | 'bytesTotal'> & Partial<ProgressState>
  /** Says what may surprise the user, although nothing is lost. */
  warnings?(): readonly string[]
  /** Returns the name of a record for a message. */
  nameOf(ordinal: number, key: Uint8Array): string
  /** Says how to complete an import that has settled all items up to `ordinal`. */
  resumeAdvice(ordinal: number): string
}

/** The content of a file, in one of its formats. */
export type FileRecords = Required<Pick<ImportSource, 'mayRepeatKeys' | 'warnings'>> & {
  /** Yields the records in chunks. The text of a problem says where it is. Call it once. */
  records(): AsyncIterable<readonly ParsedRecord[]>
}

export type OpenFile = FileRecords & Pick<FileInput, 'progress' | 'interrupt' | typeof Symbol.asyncDispose>
