/** Starts a compaction and follows it to its end, for the library, the client and the command line. */
import { SunwiseError } from '../../base/errors.ts'
import { type CompactionCall, type CompactionFailure, compactionError } from '../../model/compaction.ts'
import { setTimeout } from '../../os/real-time.ts'
import { bucketSegment } from './key-bytes.ts'
import { optionsOf } from './option-checks.ts'
import type { CompactOptions, CompactProgress, CompactResult } from './store.ts'

const pollMs = 100

type Compaction = CompactProgress &
  CompactResult & { readonly state: 'running' | 'succeeded' | 'failed'; readonly error?: CompactionFailure | undefined }

export async function runCompaction(
  send: (call: CompactionCall) => Promise<Compaction>,
  options: CompactOptions,
): Promise<CompactResult> {
  optionsOf.compact.check(options)
  const { bucket, signal, onProgress } = options
  if (bucket !== undefined) bucketSegment(bucket)
  if (onProgress !== undefined && typeof onProgress !== 'function')
    throw new SunwiseError('BAD_REQUEST', 'Cannot use onProgress: it must be a function')
  const checkSignal = (): void => {
    if (signal?.aborted)
      throw new SunwiseError('ABORTED', 'The compaction was cancelled', { outcome: 'none', cause: signal.reason })
  }
  checkSignal()
  let compaction = await send({ verb: 'start', bucket })
  const { id } = compaction
  while (compaction.state === 'running') {
    try {
      const { step, partitions, partitionsTotal } = compaction
      onProgress?.({ id, step, partitions, partitionsTotal })
      await new Promise<void>((resolve) => setTimeout(resolve, pollMs))
      checkSignal()
    } catch (error) {
      await send({ verb: 'cancel', id }).catch(() => {})
      throw error
    }
    compaction = await send({ verb: 'get', id })
  }
  const { error, bytesBefore, bytesAfter, evicted, salvaged } = compaction
  if (error !== undefined) throw compactionError(error)
  return { bytesBefore, bytesAfter, evicted, salvaged }
}
