/**
 * Remembers which passwords were verified, for all threads of a node, so that scrypt runs once for
 * each. The memory is shared:
 *
 *     0     the lock of passwords.ts
 *     8     a random key, 32 bytes
 *     40    `verifiedPasswordsMax` slots of 16 bytes: a fingerprint, or zeros
 *
 * A fingerprint is a keyed digest of the password and its stored hash, so the memory holds no
 * password. When a user's password changes, so does the stored hash, and the old entries match
 * nothing. No thread has to invalidate them. Threads write without a lock, because a half-written
 * slot also matches nothing, which only costs one more run of scrypt.
 */
import { createHmac, randomFillSync, timingSafeEqual } from 'node:crypto'

/**
 * Number of slots. A password takes one, and one more for each source that uses it. An evicted
 * password is checked again.
 */
const verifiedPasswordsMax = 16_384

const keyAt = 8
const slotsAt = 40
const slotBytes = 16
/** A fingerprint is in one of this many neighbouring slots. */
const probes = 8
const emptySlot = new Uint8Array(slotBytes)

/** Returns the memory that the authenticators of one node share. */
export function createLoginMemory(): SharedArrayBuffer {
  const memory = new SharedArrayBuffer(slotsAt + verifiedPasswordsMax * slotBytes)
  randomFillSync(new Uint8Array(memory, keyAt, slotsAt - keyAt))
  return memory
}

export class VerifiedPasswords {
  readonly hashLock: BigInt64Array
  readonly #memory: SharedArrayBuffer

  constructor(memory: SharedArrayBuffer) {
    this.#memory = memory
    this.hashLock = new BigInt64Array(memory, 0, 1)
  }

  fingerprintOf(...parts: readonly string[]): Buffer {
    const key = new Uint8Array(this.#memory, keyAt, slotsAt - keyAt)
    return createHmac('sha256', key).update(JSON.stringify(parts)).digest().subarray(0, slotBytes)
  }

  has(fingerprint: Buffer): boolean {
    return this.#slotsOf(fingerprint).some((slot) => timingSafeEqual(slot, fingerprint))
  }

  /** Replaces another entry if all slots of the fingerprint are in use. */
  add(fingerprint: Buffer): void {
    if (this.has(fingerprint)) return
    const slots = this.#slotsOf(fingerprint)
    const slot = slots.find((one) => timingSafeEqual(one, emptySlot)) ?? slots[fingerprint[4]! % probes]!
    slot.set(fingerprint)
  }

  #slotsOf(fingerprint: Buffer): Uint8Array[] {
    const first = fingerprint.readUInt32LE(0)
    return Array.from({ length: probes }, (_, probe) => {
      const slot = (first + probe) % verifiedPasswordsMax
      return new Uint8Array(this.#memory, slotsAt + slot * slotBytes, slotBytes)
    })
  }
}
