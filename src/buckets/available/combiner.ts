/**
 * Combines blind puts and deletes of one key in a cluster (buckets/router/write-queues.ts). The
 * last one would replace the others at once, so only it is stored.
 *
 * A delete reports whether the key had a value. In `put, delete, delete`, that follows for each
 * delete from the write before it. For a delete at the beginning, only the replicas know it, and
 * they say it only if the write that they store is a delete. So no put joins such a delete.
 */
import { RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { summarizeReplaced } from '../../engine/frames/write-summary.ts'
import { MutationKinds } from '../../model/versions/mutation.ts'
import { decodeMutation, mutationCodeAt } from '../../model/versions/mutation-codec.ts'
import type { Combiner } from '../router/write-queues.ts'

const summary = new ResponseFrame()

const isDelete = ({ u8, bodyStart }: RequestFrame): boolean =>
  mutationCodeAt(u8, bodyStart) === MutationKinds.delete.code

/** The summary of the last write would not do, because its context would let this client replace an unseen value. */
function summaryOfReplaced(write: RequestFrame): Uint8Array {
  const { stamp, expiresAtMs } = decodeMutation(write.body)!
  return summarizeReplaced(summary, write, stamp!, !isDelete(write), expiresAtMs).body.slice()
}

/** Whether `write` leaves a value that has not expired at the time of `next`. */
function leavesValueFor(write: RequestFrame, next: RequestFrame): boolean {
  if (isDelete(write)) return false
  const { expiresAtMs } = decodeMutation(write.body)!
  return expiresAtMs === 0 || 1000 * expiresAtMs > decodeMutation(next.body)!.stamp!.timeUs
}

export const blindWriteCombiner: Combiner = {
  takes: () => true,
  mayJoin: (first, write) => !isDelete(first) || isDelete(write),
  combine: (writes) => new RequestFrame().copy(writes.at(-1)!),
  split: (response, writes) => [...writes.slice(0, -1).map(summaryOfReplaced), response.body],

  flagsOf({ flags }, write, previous) {
    if (previous === undefined && isDelete(write)) return flags
    const hadValue = isDelete(write) && leavesValueFor(previous!, write)
    return hadValue ? flags | ResponseFlag.hadValue : flags & ~ResponseFlag.hadValue
  },
}
