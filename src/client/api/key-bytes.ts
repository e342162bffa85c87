/**
 * Converts keys and values between bytes and text. Paths and JSON have them as text where that is
 * safe, and otherwise in base64. All conversions are lossless.
 */
import { isUtf8 } from 'node:buffer'
import { isPlainText } from '../../base/control-characters.ts'
import { SunwiseError } from '../../base/errors.ts'
import { quote } from '../../base/suggestion.ts'
import { Limits } from '../../config.ts'
import { bucketNameRule, isBucketName } from '../../model/names.ts'
import { keyToBytes as anyKeyToBytes, type BytesLike } from './to-bytes.ts'

/** Decodes `bytes` if they are UTF-8, else returns undefined. `Buffer.from(text)` restores `bytes`. */
export function textOfBytes(bytes: Uint8Array): string | undefined {
  // A strict TextDecoder would throw for each binary value, which costs more than sending the value.
  return isUtf8(bytes) ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString() : undefined
}

/** Returns the bytes of a key. @throws SunwiseError `BAD_KEY` if it is empty, too long or of a wrong type */
export function keyToBytes(key: string | BytesLike): Uint8Array {
  const bytes = anyKeyToBytes(key)
  if (bytes.length === 0 || bytes.length > Limits.keyBytesMax) {
    throw new SunwiseError('BAD_KEY', `The key has ${bytes.length} bytes; expected 1 to ${Limits.keyBytesMax}`)
  }
  return bytes
}

/** Returns a key for an error message. */
export const quotedKey = (key: string | BytesLike): string =>
  quote(typeof key === 'string' ? key : Buffer.from(anyKeyToBytes(key)).toString())

const plainSegment = /^[A-Za-z0-9_:-]+$/

/**
 * Returns a key as the last segment of a path, followed by `query`. Proxies decode escapes, resolve
 * dots, merge slashes and match file extensions, so percent-encoding does not protect a key. Keys
 * that none of this can affect stay readable in logs.
 * @throws SunwiseError `BAD_KEY`
 */
export function keyTarget(key: string | BytesLike, query = ''): string {
  const text = typeof key === 'string' ? key : Buffer.from(keyToBytes(key)).toString('latin1')
  if (text.length <= Limits.keyBytesMax && plainSegment.test(text)) return query === '' ? text : `${text}?${query}`
  return `${Buffer.from(keyToBytes(key)).toString('base64url')}?key64=1${query === '' ? '' : '&'}${query}`
}

/**
 * Returns a bucket name as a segment of a path. The server cannot do this check, because a proxy
 * may turn `a/../b` into the name of another bucket.
 * @throws SunwiseError `BAD_BUCKET`
 */
export function bucketSegment(name: string): string {
  if (isBucketName(name)) return name
  throw new SunwiseError('BAD_BUCKET', `The bucket name ${quote(String(name))} is not ${bucketNameRule}`)
}

/** Returns `{key}` if the key is UTF-8, else `{key64}` in base64url. */
export function keyMember(key: string | Uint8Array): Record<string, string> {
  const text = typeof key === 'string' ? key : textOfBytes(key)
  return text === undefined ? { key64: Buffer.from(key).toString('base64url') } : { key: text }
}

/** Returns `{value}` if the value is plain text in UTF-8, else `{value64}` in base64. */
export function valueMember(value: Uint8Array): Record<string, string> {
  const text = textOfBytes(value)
  return text !== undefined && isPlainText(text) ? { value: text } : { value64: Buffer.from(value).toString('base64') }
}
