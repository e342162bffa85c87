/** Turns rows into the request frame of a load (cluster/bulk/bulk-loads.ts), with one stamp for all. */

import { emptyOutcome, encodeBulkLoad, readOutcome } from '../../cluster/bulk/bulk-codec.ts'
import { storeTimeOffsetMsOf } from '../../cluster/time/store-clock.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { BulkOutcome, Callback, ParsedRow, ResolvedBucket } from '../../model/requests.ts'
import { noId } from '../../model/versions/stamp.ts'
import { type RouterParts, settingsHashOf } from '../router/client-request.ts'
import { noWriteOptions } from '../router/mutations.ts'

export function requestBulkLoad(
  { clock, member, mutations, service, bulkLoads = service }: RouterParts,
  bucket: ResolvedBucket,
  rows: readonly ParsedRow[],
  timeoutMs: number,
  done: Callback<BulkOutcome>,
): void {
  // A single node orders writes itself, so its stamps only tell the time.
  const stamp =
    member === undefined
      ? { timeUs: 1000 * Math.floor(clock.epochMs()), id: noId }
      : mutations.stampOf(noWriteOptions, undefined)
  const frame = encodeBulkLoad(bucket.id, rows, stamp, storeTimeOffsetMsOf(clock))
  const nowMs = clock.monotonicMs()
  frame.began = nowMs
  frame.deadline = Math.ceil(nowMs + timeoutMs)
  frame.settingsHash = settingsHashOf(bucket)
  const handler = handlerOf((result) => {
    if (!(result instanceof ResponseFrame)) return done(result, undefined)
    const outcome = emptyOutcome()
    readOutcome(result, outcome)
    done(undefined, outcome)
  })
  bulkLoads.submit(frame, handler, 0)
  frame.release()
}
