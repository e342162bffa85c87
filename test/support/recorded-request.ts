import type { RecordedRequest } from '../../src/server/load/load-format.ts'

type Fields = {
  bucketId?: number
  user?: string
  keys?: readonly (string | Uint8Array)[]
  isRead?: boolean
  queueMs?: number
}

/** Returns a request for the counters. Without `bucketId`, it is for no bucket. */
export function recordedRequest({
  bucketId,
  user = '',
  keys = [],
  isRead = true,
  queueMs = 0,
}: Fields = {}): RecordedRequest {
  return {
    bucket: bucketId === undefined ? undefined : { id: bucketId },
    user,
    keyCount: keys.length,
    keyAt: (index) => Buffer.from(keys[index]!),
    readsAt: () => isRead,
    extraMs: 0,
    details: () => ({ queueMs, client: '[1234:5678:9abc:def0:1234:5678:9abc:def0]:65535' }),
  }
}
