/** Turns a read that replicas cannot settle into a request that is ordered with the key's writes. */
import type { KeyEntry } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { bareMutation } from '../../versions/mutation.ts'
import { requestBytes, writeRequest } from '../../versions/strong/request-codec.ts'

const noBytes = new Uint8Array(0)
const request = { writer: undefined, operations: [{ key: noBytes, mutation: bareMutation('get') }] }

/** Changes a `read` entry that owns its buffer into an `apply` entry. */
export function toStrongGet(entry: KeyEntry): KeyEntry {
  entry.resizeBody(requestBytes(request, noBytes))
  writeRequest(entry.u8, entry.bodyStart, request, noBytes)
  entry.kind = FrameKind.apply
  entry.flags = entry.level = entry.term = 0
  return entry
}
