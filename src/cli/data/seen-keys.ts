/**
 * Detects repeated keys among millions. It stores 53 bits of each key's hash: with eight million
 * keys, the chance of a collision is 1 in 280. It stores at most `keysMax` keys, so the number of
 * repetitions found is a lower bound.
 */
import { KeyHash } from '../../base/key-hash.ts'

const firstSlots = 1 << 12
/** This many keys need a table of 128 MiB, at a load factor of one half. */
const keysMax = 1 << 23

export class SeenKeys {
  readonly #hash = new KeyHash({ low: 0x5eed, high: 0x1234 })
  /** An open-addressing hash table. 0 marks a free slot. */
  #slots = new Float64Array(firstSlots)
  #count = 0

  /** Adds a key. Returns true if it was added before. */
  note(key: Uint8Array): boolean {
    this.#hash.update(0, key, 0, key.length)
    const code = (this.#hash.high & 0x1f_ffff) * 2 ** 32 + (this.#hash.low >>> 0) || 1
    const slot = slotOf(this.#slots, code)
    if (this.#slots[slot] === code) return true
    if (this.#count === keysMax) return false
    this.#slots[slot] = code
    this.#count++
    if (this.#count * 2 > this.#slots.length) this.#grow()
    return false
  }

  #grow(): void {
    const slots = new Float64Array(2 * this.#slots.length)
    for (const code of this.#slots) if (code !== 0) slots[slotOf(slots, code)] = code
    this.#slots = slots
  }
}

/** Returns the slot of the code, or the free slot where it belongs. */
function slotOf(slots: Float64Array, code: number): number {
  let slot = code % slots.length
  while (slots[slot] !== 0 && slots[slot] !== code) slot = (slot + 1) % slots.length
  return slot
}
