/** Validates requests before any work is done. No I/O. */

import { isExpiryMs } from '../base/duration.ts'
import { type ErrorCode, ErrorTable, SunwiseError } from '../base/errors.ts'
import { plainETag } from '../base/etag.ts'
import { Limits } from '../config.ts'
import type { Digest } from '../versions/version-set.ts'
import { digestOfText } from '../versions/version-set.ts'
import { checkLevel } from './quorum.ts'
import type { Bucket, ETag, ListOptions, QuorumLevel, ReadOptions, WriteOptions } from './requests.ts'

export function checkRead(bucket: Bucket, key: Uint8Array, { r, timeoutMs }: ReadOptions): SunwiseError | undefined {
  return checkKey(key) ?? checkCall(r, bucket, 'r', timeoutMs)
}

export function checkWrite(
  bucket: Bucket,
  key: Uint8Array,
  value: Uint8Array,
  options: WriteOptions,
): SunwiseError | undefined {
  return (
    checkValue(bucket, value) ??
    checkKey(key) ??
    checkCall(options.w, bucket, 'w', options.timeoutMs) ??
    checkContentType(options.contentType ?? '') ??
    checkTtl(options) ??
    checkIfMatch(options.ifMatch)
  )
}

export function checkValue(bucket: Bucket, value: Uint8Array): SunwiseError | undefined {
  if (value.length <= bucket.valueBytesMax) return undefined
  const message = `Cannot store a value of ${value.length} bytes: bucket "${bucket.name}" takes at most ${bucket.valueBytesMax}`
  return new SunwiseError('VALUE_TOO_LARGE', message, { extra: { limit: bucket.valueBytesMax } })
}

export function checkList(bucket: Bucket, { r, timeoutMs, limit, prefix }: ListOptions): SunwiseError | undefined {
  return checkCall(r, bucket, 'r', timeoutMs) ?? checkListLimit(limit) ?? (prefix && checkListPrefix(prefix))
}

export function checkKey(key: Uint8Array): SunwiseError | undefined {
  if (key.length >= 1 && key.length <= Limits.keyBytesMax) return undefined
  return new SunwiseError('BAD_KEY', `Cannot use a key of ${key.length} bytes: it must have 1 to ${Limits.keyBytesMax}`)
}

/** Untyped callers may pass strings, which compare like numbers but do not add like them. */
function isDuration(durationMs: number, maxMs: number): boolean {
  return typeof durationMs === 'number' && durationMs > 0 && durationMs <= maxMs
}

/** Checks a timeout, and a quorum level against the bucket's `n`. */
function checkCall(
  level: QuorumLevel | undefined,
  { n }: Bucket,
  name: 'r' | 'w',
  timeoutMs: number | undefined,
): SunwiseError | undefined {
  return checkTimeout(timeoutMs) ?? checkLevel(level ?? 'one', n, n, name)
}

export function checkTimeout(timeoutMs: number | undefined): SunwiseError | undefined {
  if (timeoutMs === undefined || isDuration(timeoutMs, Limits.timeoutMsMax)) return undefined
  const message = `Cannot use a timeout of ${timeoutMs} ms: it must be above 0 and at most ${Limits.timeoutMsMax}`
  return new SunwiseError('BAD_TIMEOUT', message)
}

/** Checks the number of operations in a batch. */
export function checkBatch(operations: number): SunwiseError | undefined {
  if (operations <= Limits.batchOperationsMax) return undefined
  const message = `Cannot run a batch of ${operations} operations: the limit is ${Limits.batchOperationsMax}`
  return new SunwiseError('REQUEST_TOO_LARGE', message)
}

/** Checks the page size of a list. */
function checkListLimit(limit: number): SunwiseError | undefined {
  if (Number.isInteger(limit) && limit >= 1 && limit <= Limits.listLimitMax) return undefined
  const message = `Cannot list with limit ${limit}: it must be an integer from 1 to ${Limits.listLimitMax}`
  return new SunwiseError('UNPROCESSABLE', message)
}

function checkListPrefix(prefix: Uint8Array): SunwiseError | undefined {
  if (prefix.length <= Limits.keyBytesMax) return undefined
  return new SunwiseError('BAD_KEY', `Cannot list with a prefix of ${prefix.length} bytes: no key is that long`)
}

/**
 * Allows visible ASCII and spaces, as in an HTTP header, so that the type can be sent back in one.
 */
function checkContentType(contentType: string): SunwiseError | undefined {
  let isPlain = contentType.length <= Limits.contentTypeBytesMax && contentType.trim() === contentType
  for (let index = 0; index < contentType.length && isPlain; index++) {
    const code = contentType.charCodeAt(index)
    isPlain = code >= 0x20 && code < 0x7f
  }
  if (isPlain) return undefined
  const message = `Cannot store the content type "${contentType.slice(0, 64)}": it must be visible ASCII of at most ${Limits.contentTypeBytesMax} bytes, without spaces at its ends`
  return new SunwiseError('BAD_REQUEST', message)
}

/** Checks a time to live. */
function checkTtl({ ttlMs, expiresAtMs }: WriteOptions): SunwiseError | undefined {
  if (ttlMs !== undefined && expiresAtMs !== undefined) {
    return new SunwiseError('BAD_TTL', 'Cannot use both ttl and expiresAtMs; give one of them')
  }
  if (expiresAtMs !== undefined && !isExpiryMs(expiresAtMs)) {
    return new SunwiseError('BAD_TTL', `Cannot use the expiry ${expiresAtMs}: it must be whole milliseconds since 1970`)
  }
  if (ttlMs === undefined || ttlMs === Infinity || isDuration(ttlMs, Limits.ttlMsMax)) return undefined
  return new SunwiseError(
    'BAD_TTL',
    `Cannot use a time to live of ${ttlMs} ms: it must be above 0 and at most ${Limits.ttlMsMax}`,
  )
}

/** Checks the length of an If-Match list. A truncated list would refuse allowed writes. */
function checkIfMatch(ifMatch: readonly ETag[] | '*' | undefined): SunwiseError | undefined {
  if (ifMatch === undefined || ifMatch === '*' || ifMatch.length <= Limits.ifMatchETagsMax) return undefined
  const message = `Cannot use an If-Match list of ${ifMatch.length} ETags: the limit is ${Limits.ifMatchETagsMax}`
  return new SunwiseError('BAD_REQUEST', message)
}

/** Parses a checked If-Match list. Drops ETags of another format, since they match nothing. */
export function parseETags(ifMatch: readonly ETag[] | '*' | undefined): readonly Digest[] | '*' | undefined {
  if (ifMatch === undefined || ifMatch === '*') return ifMatch
  return ifMatch.flatMap((etag) => digestOfText(plainETag(etag)) ?? [])
}

/** Returns the message for an error that a shard or another node reported by its code alone. */
export function messageOf(code: ErrorCode): string {
  if (code === 'PRECONDITION_FAILED') return 'The key has changed, or it has a value already; read it again'
  if (code === 'TABLE_CORRUPT')
    return (
      'A table file is damaged; "sunwise verify" shows which. A cluster repairs it from other replicas. ' +
      'On a single node, restore a backup, or drop the damaged data with "sunwise start --salvage"'
    )
  return ErrorTable[code].title
}

/** The error for a cursor that was modified or belongs to another list. */
export function badCursor(): SunwiseError {
  const advice = 'send it unchanged, with the same bucket, prefix and values as for the first page'
  return new SunwiseError('BAD_CURSOR', `The cursor does not belong to this list: ${advice}`)
}
