/** Converts stored bytes back to what the application gave. value-encoding.ts does the opposite. */
import { SunwiseError } from '../../base/errors.ts'
import { DefaultType } from '../../model/versions/content-types.ts'
import { parseCounter } from '../../model/versions/counter.ts'
import { quotedKey, textOfBytes } from './key-bytes.ts'
import type { StoredDigits } from './numbers/stored-digits.ts'
import type { Key, StoredValue } from './store.ts'

const jsonTypes = /^[^;]*[/+]json\s*(;|$)/i
/** Text without a charset, or with one that UTF-8 includes. */
const textTypes = /^text\/(?!.*charset=(?!"?(utf-?8|us-ascii)\b))/i

/** Returns whether a value is JSON, text or bytes, according to its content type. */
export function formOfStored({ contentType, value }: StoredValue): keyof typeof DefaultType {
  if (contentType === DefaultType.json || jsonTypes.test(contentType)) return 'json'
  return textTypes.test(contentType) && textOfBytes(value) !== undefined ? 'text' : 'bytes'
}

/**
 * Returns what `put` was given: a JSON value, a string, or a copy of the bytes. With `digits`, a
 * long integer is a bigint.
 *
 * @throws CONFLICT if the value is not the JSON that its content type says, and INTEGER_OVERFLOW
 *   for a counter that a number would round
 */
export function decodeValue(stored: StoredValue, key: Key, digits?: StoredDigits): unknown {
  const form = formOfStored(stored)
  if (form === 'bytes') return new Uint8Array(stored.value)
  const text = stored.text()
  if (form === 'text') return text
  if (digits === undefined && String(Number(text)) !== text && parseCounter(text) !== undefined) {
    const message = `${cannotDecode(key)}: a number would round ${text}. Read it with get and text()`
    throw new SunwiseError('INTEGER_OVERFLOW', message)
  }
  return parseStored(stored, key, digits, text)
}

const cannotDecode = (key: Key): string => `Cannot decode the value of ${quotedKey(key)}`

const cures = {
  json: 'Replace it with put',
  text: 'A string is stored without quotes, so read it with text() or content',
  bytes: 'Read its bytes from value or content',
} as const

/** Parses the text of a value as JSON, whatever its content type. @throws CONFLICT */
export function parseStored(stored: StoredValue, key: Key, digits?: StoredDigits, text = stored.text()): unknown {
  try {
    return digits === undefined ? JSON.parse(text) : digits.parse(key, text)
  } catch (cause) {
    const message = `${cannotDecode(key)}: its type is ${stored.contentType}, and it is not JSON. ${cures[formOfStored(stored)]}`
    throw new SunwiseError('CONFLICT', message, { cause })
  }
}
