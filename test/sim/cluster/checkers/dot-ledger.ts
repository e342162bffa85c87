/**
 * Records which write each dot names. A dot names one write of one key for ever, on all replicas.
 * If an actor issues a dot twice, other replicas drop the second write, because they believe that
 * they already had it.
 */

import { decodeSet } from '../../../../src/engine/storage/portable-record.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'

export class DotLedger {
  readonly #actors = new ActorRegistry()
  readonly #named = new Map<string, { readonly text: string; readonly expires: boolean }>()

  /** Number of dots seen so far. */
  get count(): number {
    return this.#named.size
  }

  /** Checks the encoded versions that a replica has of a key. Returns the problem, if any. */
  note(key: string, bytes: Uint8Array, bucketId = 1): string | undefined {
    const set = decodeSet(bytes, 0, bytes.length, this.#actors.indexOf)
    if (typeof set === 'string') return `a version set of ${key} cannot be read: ${set}`
    const partition = partitionOfKey(Buffer.from(key))
    for (const { actor, counter, tombstone, value, expiresAtMs } of set.versions) {
      const dot = `${partition}/${actor}.${counter}`
      const text = `${key} of bucket ${bucketId} ${tombstone ? 'deleted' : Buffer.from(value).toString('latin1').trimEnd()}`
      const before = this.#named.get(dot)
      // A value that has expired may become a tombstone with the same dot, on each replica at another time.
      const deleted = `${key} of bucket ${bucketId} deleted`
      const expires = expiresAtMs > 0
      if (before === undefined || (before.text === deleted && expires)) this.#named.set(dot, { text, expires })
      else if (tombstone && before.expires && before.text.startsWith(`${key} of bucket ${bucketId} `)) continue
      else if (before.text !== text) return `one dot for two writes: ${before.text}, and ${text}`
    }
    return undefined
  }
}
