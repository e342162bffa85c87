import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KeyHash } from '../../../../../src/base/hashing/key-hash.ts'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { encodeRecord, sizeOfRecord } from '../../../../../src/engine/storage/record.ts'
import { LeafEntry } from '../../../../../src/engine/storage/tables/format/leaf-entry.ts'
import { ActorRegistry } from '../../../../../src/model/versions/actor-registry.ts'
import type { VersionSet } from '../../../../../src/model/versions/version-set.ts'

/** Returns the multiplicative inverse of an odd number modulo 2^32. */
function inverseOf(factor: number): number {
  let inverse = factor
  for (let step = 0; step < 5; step++) inverse = Math.imul(inverse, 2 - Math.imul(factor, inverse))
  return inverse
}

test('LeafEntry: hashes are invertible, so different dots of a key never collide', () => {
  const random = new SeededRandom('summands')
  const actors = new ActorRegistry()
  const entry = new LeafEntry()
  const hash = new KeyHash({ low: 0x5357_4e31, high: 0x7472_6565 })
  for (let round = 0; round < 1000; round++) {
    const key = Buffer.from(`key${random.below(50)}`)
    const actor = actors.indexOf(random.below(100), 1)
    const counter = 1 + random.below(1e9)
    const version = {
      actor,
      counter,
      tombstone: round % 2 === 0,
      expiresAtMs: 0,
      stamp: undefined,
      isBlind: false,
      contentType: '',
    }
    const set: VersionSet = {
      vector: [{ actor, counter }],
      versions: [{ ...version, value: new Uint8Array(0) }],
      lastBlindStamp: undefined,
      dedupIds: [],
    }
    const u8 = new Uint8Array((sizeOfRecord(set, key.length) + 7) & ~7)
    const i32 = new Int32Array(u8.buffer)
    encodeRecord(u8, i32, 0, 0, 1, key, 0, key.length, set)
    entry.setRecord(u8, i32, 0, actors).computeHash()
    hash.update(1, key, 0, key.length)
    const { low, high, digest } = entry
    const mixed = (low - Math.imul(high ^ (high >>> 13), 0x27d4_eb2f)) | 0
    const digestHigh = Math.imul(high, inverseOf(0xc2b2_ae35)) ^ mixed ^ (mixed >>> 15) ^ hash.high
    const digestLow = Math.imul(mixed - digestHigh, inverseOf(0x85eb_ca6b)) ^ hash.low
    assert.deepEqual([digestLow | 0, digestHigh | 0], [digest.low | 0, digest.high | 0])
  }
})
