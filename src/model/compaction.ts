/** The requests about a manual compaction (`sunwise compact`), which a single node serves too. */
import { type ErrorCode, ErrorTable, SunwiseError } from '../base/errors.ts'

export type CompactionCall =
  | { readonly verb: 'start'; readonly bucket: string | undefined }
  | { readonly verb: 'get' | 'cancel'; readonly id: string }

export type CompactionFailure = { readonly code: string; readonly message: string }

/** Returns the error of a compaction that has failed. It has changed no value. */
export function compactionError({ code, message }: CompactionFailure): SunwiseError {
  const known = Object.hasOwn(ErrorTable, code) ? (code as ErrorCode) : 'INTERNAL'
  return new SunwiseError(known, message, { outcome: 'none' })
}

/** No member begins a stage before all have finished the one before. A single node has only the last. */
export const compactionStages = ['prepare', 'hints', 'repair', 'merge', 'shards'] as const
export type CompactionStage = (typeof compactionStages)[number]

/** What a compaction is doing in each of its steps. */
export const compactionStepLabels = {
  prepare: 'preparing',
  hints: 'delivering hints',
  repair: 'repairing',
  merge: 'merging siblings',
  flush: 'flushing logs',
  tables: 'rewriting tables',
  responses: 'waiting for stored responses to expire',
  files: 'clearing old files',
} as const
