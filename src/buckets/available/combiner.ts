/**
 * Combines blind puts of one key in a cluster (replication/router/write-queues.ts). The last one
 * would replace the others at once, so only it is stored.
 */
import { RequestFrame } from '../../frames/request-frame.ts'
import { ResponseFrame } from '../../frames/response-frame.ts'
import { summarizeReplaced } from '../../frames/write-summary.ts'
import type { Combiner } from '../../replication/router/write-queues.ts'
import { decodeMutation } from '../../versions/mutation-codec.ts'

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
