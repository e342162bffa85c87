/** Builds the portable records of one key, as replicas send them. */
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { emptyVersionSet, type Version } from '../../../src/model/versions/version-set.ts'

export const actors = new ActorRegistry()
const actor = actors.indexOf(1, 1)

/** Returns the record after write number `counter`, which replaces all earlier ones. */
export function recordOfWrite(counter: number, changes: Partial<Version> = {}): Uint8Array {
  const value = Uint8Array.of(counter)
  const version = {
    actor,
    counter,
    tombstone: false,
    expiresAtMs: 0,
    stamp: { timeUs: counter, id: counter },
    isBlind: false,
    contentType: 'text/plain',
  }
  const set = { ...emptyVersionSet, versions: [{ ...version, value, ...changes }], vector: [{ actor, counter }] }
  return encodeSet(set, actors).slice()
}
