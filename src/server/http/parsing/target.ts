/**
 * Decodes keys and bucket names from request targets. A key is the rest of the path after the
 * bucket, percent-decoded from the raw target before any router changes it. A key can contain any
 * byte. `%2F` and `/` are the same byte, and `+` is a plus. `.` and `..` have no special meaning
 * here, but clients and proxies resolve them and merge slashes. Such keys must be sent as `key64`.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { quote } from '../../../base/suggestion.ts'
import { ClusterLimits, Limits } from '../../../config.ts'
import { bucketNameRule, isBucketName } from '../../../model/names.ts'
import { decodeBase64Url } from './base64.ts'

/** Error: a `%` without two hexadecimal digits after it. */
export const malformedPercent = -1
/**
 * Error: a character that must be encoded in a request target, which is non-ASCII, a control
 * character, a space or `#`.
 */
export const characterRefused = -2
/** Error: the decoded bytes do not fit. */
export const decodedTooLong = -3

/** Tells a key that is too long from other bad ones. */
const keyLimit = { extra: { bytesMax: Limits.keyBytesMax } }

function hexadecimalDigit(code: number): number {
  if (code >= 48 && code <= 57) return code - 48
  const lower = code | 32
  return lower >= 97 && lower <= 102 ? lower - 87 : -1
}

/**
 * Percent-decodes `text[start, end)` into `into`. Returns the number of bytes, or one of the three
 * negative errors above. Allocates nothing.
 */
export function decodePercent(text: string, start: number, end: number, into: Uint8Array): number {
  const capacity = into.length
  let bytes = 0
  for (let at = start; at < end; at++) {
    let code = text.charCodeAt(at)
    if (code === 0x25) {
      if (at + 2 >= end) return malformedPercent
      const high = hexadecimalDigit(text.charCodeAt(at + 1))
      const low = hexadecimalDigit(text.charCodeAt(at + 2))
      if (high < 0 || low < 0) return malformedPercent
      code = high * 16 + low
      at += 2
    } else if (code <= 0x20 || code >= 0x7f || code === 0x23) return characterRefused
    if (bytes === capacity) return decodedTooLong
    into[bytes++] = code
  }
  return bytes
}

/** Throws the error for a negative result of `decodePercent`. */
function refuseKey(fault: number): never {
  if (fault === malformedPercent) {
    throw new SunwiseError('BAD_KEY', 'The key has a % that is not followed by two hexadecimal digits; write % as %25')
  }
  if (fault === characterRefused) {
    throw new SunwiseError('BAD_KEY', 'The key holds a character that must be percent-encoded')
  }
  throw new SunwiseError('BAD_KEY', `The key is longer than ${Limits.keyBytesMax} bytes`, keyLimit)
}

/** Checks the length of a key in bytes. @throws SunwiseError `BAD_KEY` */
export function checkKeyBytes(bytes: number): void {
  if (bytes === 0) throw new SunwiseError('BAD_KEY', 'The key is empty')
  if (bytes > Limits.keyBytesMax) {
    throw new SunwiseError('BAD_KEY', `The key has ${bytes} bytes; the limit is ${Limits.keyBytesMax}`, keyLimit)
  }
}

/** Decodes the keys of one thread without allocating. It reuses one buffer, and one view of it for each key length. */
export class KeyDecoder {
  /** Large enough for the longest key as base64url. */
  readonly #scratch = new Uint8Array(2 * Limits.keyBytesMax)
  readonly #views: (Uint8Array | undefined)[] = new Array(Limits.keyBytesMax + 1).fill(undefined)

  /**
   * Decodes the key in `target[start, end)`. The next call overwrites the result, so a caller that
   * keeps the key must copy it. The router does so before it returns.
   * @throws SunwiseError `BAD_KEY`
   */
  decode(target: string, start: number, end: number): Uint8Array {
    const bytes = decodePercent(target, start, end, this.#scratch)
    if (bytes < 0) refuseKey(bytes)
    checkKeyBytes(bytes)
    this.#views[bytes] ??= this.#scratch.subarray(0, bytes)
    return this.#views[bytes]
  }

  /**
   * Decodes the base64url key in `target[start, end)` into new memory.
   * @throws SunwiseError `BAD_KEY`
   */
  decode64(target: string, start: number, end: number): Uint8Array {
    const bytes = decodePercent(target, start, end, this.#scratch)
    if (bytes < 0) refuseKey(bytes)
    const key = decodeBase64Url(Buffer.from(this.#scratch.subarray(0, bytes)).toString('latin1'))
    if (key === undefined) throw new SunwiseError('BAD_KEY', 'key64=1 says that the key is base64url, but it is not')
    checkKeyBytes(key.length)
    return key
  }
}

/**
 * Returns the bucket name in a raw path segment, which may be percent-encoded.
 * @throws SunwiseError `BAD_BUCKET`
 */
export function bucketNameOf(segment: string): string {
  let name = segment
  if (segment.includes('%')) {
    const scratch = new Uint8Array(ClusterLimits.bucketNameBytesMax + 1)
    const bytes = decodePercent(segment, 0, segment.length, scratch)
    name = bytes < 0 ? '' : Buffer.from(scratch.subarray(0, bytes)).toString('latin1')
  }
  if (isBucketName(name)) return name
  throw new SunwiseError('BAD_BUCKET', `The bucket name ${quote(segment)} is not ${bucketNameRule}`)
}

/**
 * Splits a target in absolute form (RFC 9112, 3.2.2), such as `http://db1:7070/v1/status`. Returns
 * undefined for other forms, and for a URL with a login, which RFC 9110 forbids.
 */
export function splitAbsoluteTarget(target: string): { readonly host: string; readonly target: string } | undefined {
  const [, host, rest = ''] = /^https?:\/\/([^/?#@]+)([/?].*)?$/i.exec(target) ?? []
  return host === undefined ? undefined : { host, target: rest.startsWith('/') ? rest : `/${rest}` }
}
