/**
 * Converts keys and values between bytes and text. Paths and JSON have them as text where that is
 * safe, and otherwise in base64. All conversions are lossless.
 */
import { SunwiseError } from '../base/errors.ts'
import { isPlainText } from '../base/json-text.ts'
import { type BytesLike, bytesOfKey as bytesOfAnyKey } from '../base/to-bytes.ts'
import { Limits } from '../config.ts'

const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/**
 * Decodes `bytes` if they are UTF-8, else returns undefined. `Buffer.from(text)` restores `bytes`.
 */
export function textOfBytes(bytes: Uint8Array): string | undefined {
  try {
    return strictDecoder.decode(bytes)
  } catch {
    return undefined
  }
}

/**
 * Returns the bytes of a key. @throws SunwiseError `BAD_KEY` if it is empty, too long or of a wrong
 * type
 */
export function bytesOfKey(key: string | BytesLike): Uint8Array {
  const bytes = bytesOfAnyKey(key)
  if (bytes.length === 0 || bytes.length > Limits.keyBytesMax) {
    throw new SunwiseError('BAD_KEY', `The key has ${bytes.length} bytes; expected 1 to ${Limits.keyBytesMax}`)
  }
  return bytes
}

/**
 * Returns a key as the last segment of a path, and the parameter `key64` that goes with it. Proxies
 * decode escapes, resolve dots, merge slashes and match file extensions, so percent-encoding does
 * not protect a key. Keys that none of this can affect stay readable in logs.
 */
export function keySegment(key: Uint8Array): { readonly segment: string; readonly key64: 1 | undefined } {
  const bytes = Buffer.from(key)
  const text = bytes.toString('latin1')
  return /^[A-Za-z0-9_:-]+$/.test(text)
    ? { segment: text, key64: undefined }
    : { segment: bytes.toString('base64url'), key64: 1 }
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
