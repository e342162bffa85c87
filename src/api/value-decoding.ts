/** Converts stored bytes back to what the application gave. value-encoding.ts does the opposite. */
import { SunwiseError } from '../base/errors.ts'
import type { DefaultType } from '../versions/content-types.ts'
import { parseCounter } from '../versions/counter.ts'
import { quotedKey, textOfBytes } from './key-bytes.ts'
import type { Key, StoredValue } from './store.ts'

const jsonTypes = /^[^;]*[/+]json\s*(;|$)/i
/** Text without a charset, or with one that UTF-8 includes. */
const textTypes = /^text\/(?!.*charset=(?!"?(utf-?8|us-ascii)\b))/i

/** Returns whether a value is JSON, text or bytes, according to its content type. */
export function formOfStored({ contentType, value }: StoredValue): keyof typeof DefaultType {
  if (jsonTypes.test(contentType)) return 'json'
  return textTypes.test(contentType) && textOfBytes(value) !== undefined ? 'text' : 'bytes'
}

/**
 * Returns what `put` was given: a JSON value, a string, or a copy of the bytes.
 *
 * @throws CONFLICT if the value is not the JSON that its content type says, and INTEGER_OVERFLOW
 *   for a counter that a number would round
 */
export function decodeValue(stored: StoredValue, key: Key): unknown {
  const form = formOfStored(stored)
  if (form === 'bytes') return new Uint8Array(stored.value)
  const text = stored.text()
  if (form === 'text') return text
  const failed = (): string => `Cannot decode the value of ${quotedKey(key)}`
  if (parseCounter(text) !== undefined && String(Number(text)) !== text) {
    throw new SunwiseError('INTEGER_OVERFLOW', `${failed()}: a number would round ${text}. Read it with get and text()`)
  }
  try {
    return JSON.parse(text)
  } catch (cause) {
    const message = `${failed()}: its type is ${stored.contentType}, but it is not JSON. Replace it with put`
    throw new SunwiseError('CONFLICT', message, { cause })
  }
}
