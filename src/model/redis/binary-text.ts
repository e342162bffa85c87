/**
 * Keys, values and arguments of Redis commands are **binary text**: strings with one character for
 * each byte. They compare, slice and key a `Map` like any string, and lose no byte.
 */

import { keyText } from '../../base/bytes.ts'
import { pooledBytes } from '../../base/memory/byte-pool.ts'

export const textOf: (bytes: Uint8Array) => string = keyText

/** Converts binary text to bytes. The result is pooled memory (base/memory/byte-pool.ts). */
export function toBytes(text: string): Uint8Array {
  const bytes = pooledBytes(text.length)
  for (let index = 0; index < text.length; index++) bytes[index] = text.charCodeAt(index)
  return bytes
}
