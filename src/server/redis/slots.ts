/**
 * Computes the slots of keys that are binary text: strings with one character per byte.
 *
 * A slot is one of the 16,384 groups into which keys are hashed, as in Redis Cluster.
 */

import { Limits } from '../../config.ts'
import { slotOfKey } from '../../model/slots.ts'

const scratch = new Uint8Array(Limits.keyBytesMax)

/**
 * Returns the slot of a key. If the key is longer than the store allows, only its first bytes are
 * hashed. The store refuses such a key, so its slot does not matter.
 */
export function slotOf(key: string): number {
  const length = Math.min(key.length, scratch.length)
  for (let index = 0; index < length; index++) scratch[index] = key.charCodeAt(index)
  return slotOfKey(scratch, 0, length)
}

/** Returns the slot of all these keys. Undefined if there are none, or they have several. */
export function commonSlotOf(keys: readonly string[]): number | undefined {
  if (keys.length === 0) return undefined
  const slot = slotOf(keys[0]!)
  for (let index = 1; index < keys.length; index++) if (slotOf(keys[index]!) !== slot) return undefined
  return slot
}
