/** Combines the edits of one key into one `edit` request (buckets/router/write-queues.ts). */
import { noBytes } from '../../base/bytes.ts'
import { RequestFrame } from '../../engine/frames/request-frame.ts'
import { noIdentity } from '../../model/versions/merging/edit.ts'
import {
  editsInMutation,
  joinEdits,
  outcomeEnd,
  valueBytesMaxInMutation,
} from '../../model/versions/merging/edit-codec.ts'
import { bareMutation } from '../../model/versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../model/versions/mutation-codec.ts'
import type { Combiner } from '../router/write-queues.ts'

/** Returns a view of the encoded edits in a request of a router. */
export function editsIn({ u8, bodyStart }: RequestFrame): Uint8Array {
  return editsInMutation(u8, bodyStart)
}

export const editCombiner: Combiner = {
  takes: () => true,

  combine(writes) {
    const first = writes[0]!
    const last = writes.at(-1)!
    const valueBytesMax = valueBytesMaxInMutation(last.u8, last.bodyStart)
    const mutation = bareMutation('edit', joinEdits(valueBytesMax, noIdentity, noBytes, writes.map(editsIn)))
    const frame = new RequestFrame().derive(first, first.kind, first.flags, mutationBytes(mutation))
    writeMutation(frame.u8, frame.bodyStart, mutation)
    frame.editCount = writes.length
    return frame
  },

  split({ body }, writes) {
    let end = 0
    return writes.map(() => {
      const start = end
      end = outcomeEnd(body, start)
      return body.subarray(start, end)
    })
  },
}
