/**
 * Combines blind puts of one key in a cluster (buckets/router/write-queues.ts). The last one
 * would replace the others at once, so only it is stored.
 */
import { RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { summarizeReplaced } from '../../engine/frames/write-summary.ts'
import { decodeMutation } from '../../model/versions/mutation-codec.ts'
import type { Combiner } from '../router/write-queues.ts'

const summary = new ResponseFrame()

/** The summary of the last put would not do, because its context would let this client replace an unseen value. */
function summaryOfReplaced(write: RequestFrame): Uint8Array {
  const { stamp, expiresAtMs } = decodeMutation(write.body)!
  return summarizeReplaced(summary, write, stamp!, expiresAtMs).body.slice()
}

export const blindPutCombiner: Combiner = {
  takes: () => true,
  combine: (writes) => new RequestFrame().copy(writes.at(-1)!),
  split: (response, writes) => [...writes.slice(0, -1).map(summaryOfReplaced), response.body],
}
