/**
 * Validates the key, value and options of a client's request before any work is done. These limits
 * apply to all kinds of buckets. Each check returns the error for the client, or undefined.
 */

import { equalBytes } from '../base/bytes.ts'
import { isExpiryMs } from '../base/duration.ts'
import { SunwiseError } from '../base/errors.ts'
import { plainETag } from '../base/etag.ts'
import { Limits } from '../config.ts'
import type {
  BoundOptions,
  ETag,
  ListRequestOptions,
  QuorumLevel,
  ReadOptions,
  ResolvedBucket,
  WriteRequestOptions,
} from '../model/requests.ts'
import { slotOfTag } from '../model/slots.ts'
import type { Ballot } from '../model/versions/ballot.ts'
import { withoutIndex } from '../model/versions/collection-format.ts'
import { contentTypeCodeOf, contentTypeSpelledOut, mergingContentType } from '../model/versions/content-types.ts'
import { etagOfText } from '../model/versions/strong/key-metadata.ts'
import { checkLevel } from './quorum.ts'

const boundNames = ['gt', 'gte', 'lt', 'lte'] as const

export function checkRead(
  bucket: ResolvedBucket,
  key: Uint8Array,
  { r, timeoutMs }: ReadOptions,
): SunwiseError | undefined {
  return checkKey(key) ?? checkCall(r, bucket, 'r', timeoutMs)
}

export function checkWrite(
  bucket: ResolvedBucket,
  key: Uint8Array,
  value: Uint8Array,
  options: WriteRequestOptions,
): SunwiseError | undefined {
  return (
    // The limit applies to the value as clients see it, without the index of a hash or a set.
    checkValue(bucket, withoutIndex(options.contentType, value)) ??
    checkKey(key) ??
    checkCall(options.w, bucket, 'w', options.timeoutMs) ??
    checkContentType(options.contentType ?? '') ??
    checkTtl(options) ??
    checkIfMatch(options.ifMatch)
  )
}

function checkValue(bucket: ResolvedBucket, value: Uint8Array): SunwiseError | undefined {
  if (value.length <= bucket.valueBytesMax) return undefined
  const message = `Cannot store a value of ${value.length} bytes: bucket "${bucket.name}" takes at most ${bucket.valueBytesMax}`
  return new SunwiseError('VALUE_TOO_LARGE', message, { extra: { limit: bucket.valueBytesMax } })
}

export function checkList(bucket: ResolvedBucket, options: ListRequestOptions): SunwiseError | undefined {
  const { r, timeoutMs, limit, prefix } = options
  return (
    checkCall(r, bucket, 'r', timeoutMs) ??
    (options.counts === true ? undefined : checkListLimit(limit)) ??
    (prefix && checkListPrefix(prefix)) ??
    (isRangeList(options) ? checkRange(options) : undefined)
  )
}

/** Returns whether a list relies on the order of its keys. */
export const isRangeList = (options: BoundOptions & Pick<ListRequestOptions, 'reverse'>): boolean =>
  options.reverse === true || boundNames.some((name) => options[name] !== undefined)

function checkRange(options: ListRequestOptions): SunwiseError | undefined {
  const { prefix } = options
  if (prefix === undefined || slotOfTag(prefix, 0, prefix.length) < 0) {
    const message =
      'Cannot use bounds or reverse the order: only keys with the same tag, a name in braces, are sorted. ' +
      'Name them like "{user:42}:order:7", and give a prefix that has the whole tag, like "{user:42}"'
    return new SunwiseError('BAD_REQUEST', message)
  }
  // The tag ends at the first "}" after the first "{".
  const tagEnd = prefix.indexOf(0x7d, prefix.indexOf(0x7b)) + 1
  for (const name of boundNames) {
    const bound = options[name]
    if (bound === undefined) continue
    if (bound.length > Limits.keyBytesMax) return checkKey(bound)
    // A bound without the tag would select all keys or none.
    if (bound.length >= tagEnd && equalBytes(bound, 0, prefix, 0, tagEnd)) continue
    const message = `Cannot use this ${name}: give a whole key, which begins with the prefix's tag`
    return new SunwiseError('BAD_KEY', message)
  }
  return undefined
}

export function checkKey(key: Uint8Array): SunwiseError | undefined {
  if (key.length >= 1 && key.length <= Limits.keyBytesMax) return undefined
  const message = `Cannot use a key of ${key.length} bytes: it must have 1 to ${Limits.keyBytesMax}`
  return new SunwiseError('BAD_KEY', message, { extra: key.length === 0 ? { bytesMin: 1 } : undefined })
}

/**
 * Checks the type too, because a JavaScript caller may pass the string "5". That would pass the
 * comparisons, but adding it to the current time would concatenate the two.
 */
function isDuration(durationMs: number, maxMs: number): boolean {
  return typeof durationMs === 'number' && durationMs > 0 && durationMs <= maxMs
}

/** Checks a timeout, and a quorum level against the replication factor. */
function checkCall(
  level: QuorumLevel | undefined,
  { replicationFactor }: ResolvedBucket,
  name: 'r' | 'w',
  timeoutMs: number | undefined,
): SunwiseError | undefined {
  return checkTimeout(timeoutMs) ?? checkLevel(level ?? 'one', replicationFactor, replicationFactor, name)
}

export function checkTimeout(timeoutMs: number | undefined): SunwiseError | undefined {
  if (timeoutMs === undefined || isDuration(timeoutMs, Limits.timeoutMsMax)) return undefined
  const message = `Cannot use a timeout of ${timeoutMs} ms: it must be above 0 and at most ${Limits.timeoutMsMax}`
  return new SunwiseError('BAD_TIMEOUT', message)
}

/** Checks the number of operations in a client's batch. */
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

/** Allows visible ASCII and spaces, as in an HTTP header, so that the type can be sent back in one. */
function checkContentType(contentType: string): SunwiseError | undefined {
  // This type marks the internal state of a key in a merging bucket, which no client may write.
  if (contentType === mergingContentType)
    return new SunwiseError('BAD_REQUEST', `Cannot store the content type "${contentType}": it is reserved`)
  // A well-known type is stored as a code. Only a type that is stored as text needs the check.
  if (contentTypeCodeOf(contentType) !== contentTypeSpelledOut) return undefined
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
function checkTtl({ ttlMs, expiresAtMs }: WriteRequestOptions): SunwiseError | undefined {
  if (ttlMs !== undefined && expiresAtMs !== undefined) {
    return new SunwiseError('BAD_TTL', 'Cannot use both ttl and expiresAtMs; give one of them')
  }
  if (expiresAtMs !== undefined && !isExpiryMs(expiresAtMs)) {
    const rule = 'it must be whole milliseconds since 1970, for a time between the years 1973 and 2286'
    return new SunwiseError('BAD_TTL', `Cannot use the expiry ${expiresAtMs}: ${rule}`)
  }
  if (ttlMs === undefined || ttlMs === Infinity || isDuration(ttlMs, Limits.ttlMsMax)) return undefined
  const message = `Cannot use a time to live of ${ttlMs} ms: it must be above 0 and at most ${Limits.ttlMsMax}`
  return new SunwiseError('BAD_TTL', message)
}

/**
 * Checks the length of an If-Match list. A longer list is refused and not truncated, because the
 * write would then fail although one of the dropped ETags matches.
 */
function checkIfMatch(ifMatch: readonly ETag[] | '*' | undefined): SunwiseError | undefined {
  if (ifMatch === undefined || ifMatch === '*' || ifMatch.length <= Limits.ifMatchETagsMax) return undefined
  const message = `Cannot use an If-Match list of ${ifMatch.length} ETags: the limit is ${Limits.ifMatchETagsMax}`
  return new SunwiseError('BAD_REQUEST', message)
}

/** Parses a checked If-Match list. Drops ETags of another format, since they match nothing. */
export function parseETags(ifMatch: readonly ETag[] | '*' | undefined): readonly Ballot[] | '*' | undefined {
  if (ifMatch === undefined || ifMatch === '*') return ifMatch
  return ifMatch.map((etag) => etagOfText(etag) ?? etagOfText(plainETag(etag))).filter((etag) => etag !== undefined)
}

/** The error for a cursor that was modified or belongs to another list. */
export function badCursor(): SunwiseError {
  const advice = 'send it unchanged, with the same bucket, prefix, range and values as for the first page'
  return new SunwiseError('BAD_CURSOR', `The cursor does not belong to this list: ${advice}`)
}
