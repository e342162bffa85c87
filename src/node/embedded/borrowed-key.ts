/** Encodes the keys of reads without allocating, because a read needs its key only until it returns. */
import type { Key } from '../../client/api/store.ts'
import { keyToBytes } from '../../client/api/to-bytes.ts'
import { Limits } from '../../config.ts'

const encoder = new TextEncoder()
const scratch = new Uint8Array(Limits.keyBytesMax)
/** The views of the start of `scratch`, by their length. Each is created on first use. */
const views = Array.from<Uint8Array | undefined>({ length: scratch.length + 1 })

/**
 * Returns the bytes of a key, which the next call may overwrite. Does not check the length.
 *
 * @throws BAD_KEY
 */
export function borrowedKeyBytes(key: Key): Uint8Array {
  if (typeof key !== 'string' || key.length > Limits.keyBytesMax) return keyToBytes(key)
  for (let index = 0; index < key.length; index++) {
    const code = key.charCodeAt(index)
    if (code >= 0x80) return encode(key)
    scratch[index] = code
  }
  return viewOf(key.length)
}

function encode(key: string): Uint8Array {
  const { read, written } = encoder.encodeInto(key, scratch)
  return read === key.length && key.isWellFormed() ? viewOf(written) : keyToBytes(key)
}

function viewOf(length: number): Uint8Array {
  views[length] ??= scratch.subarray(0, length)
  return views[length]
}
