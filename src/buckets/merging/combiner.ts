/** Combines the edits of one key into one `edit` request (replication/router/write-queues.ts). */
import { noBytes } from '../../base/bytes.ts'
import { RequestFrame } from '../../frames/request-frame.ts'
import type { Combiner } from '../../replication/router/write-queues.ts'
import { noIdentity } from '../../versions/merging/edit.ts'
import { editsInMutation, joinEdits, outcomeEnd, valueBytesMaxInMutation } from '../../versions/merging/edit-codec.ts'
import { bareMutation } from '../../versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../versions/mutation-codec.ts'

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
