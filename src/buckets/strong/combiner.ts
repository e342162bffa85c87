/**
 * Combines the writes of one key into one `apply` request (buckets/router/write-queues.ts). Each
 * keeps its writer, so it may be repeated alone or with others, and still applies once.
 */
import { copyAligned, pad4 } from '../../base/bytes.ts'
import { RequestFrame } from '../../engine/frames/request-frame.ts'
import { isSingleRequest, markCombined, splitResponses } from '../../model/versions/strong/request-codec.ts'
import type { Combiner } from '../router/write-queues.ts'

export const strongCombiner: Combiner = {
  takes: ({ u8, bodyStart, bodyBytes }) => isSingleRequest(u8, bodyStart, bodyBytes),

  combine(writes) {
    const first = writes[0]!
    const bytes = writes.reduce((sum, { bodyBytes }) => sum + pad4(bodyBytes), 0)
    const frame = new RequestFrame().derive(first, first.kind, first.flags, bytes)
    let at = frame.bodyStart
    for (const { i32, bodyStart, bodyBytes } of writes) {
      copyAligned(i32, bodyStart, frame.i32, at, bodyBytes)
      at += pad4(bodyBytes)
    }
    markCombined(frame.u8, frame.bodyStart)
    return frame
  },

  split: ({ body }, { length }) => splitResponses(body, length),
}
