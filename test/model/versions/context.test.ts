import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SipHash } from '../../../src/base/hashing/siphash.ts'
import { BucketLimits, Limits } from '../../../src/config.ts'
import {
  type Context,
  type ContextEntry,
  type ContextFault,
  contextBytes,
  contextEntriesMax,
  contextVectorOf,
  decodeContext,
  encodeSeen,
  seenBytes,
  signContext,
} from '../../../src/model/versions/context.ts'
import type { Stamp } from '../../../src/model/versions/stamp.ts'
import {
  type ActorTable,
  counterMax,
  emptyVersionSet,
  join,
  type Seen,
  type Vector,
  type VectorEntry,
} from '../../../src/model/versions/version-set.ts'
import { fromHex, toHex } from '../../support/bytes.ts'
import { fc } from '../../support/property.ts'
import { dotsOf, update, versionOf } from './sets.ts'

const siphash = new SipHash(Uint8Array.from({ length: 16 }, (_, index) => index))
const key = new TextEncoder().encode('user:42')
const partition = 1023
const bucketId = 7

/** The ids of indices 0 to 2 are not in index order. */
const actors: ActorTable = {
  highOf: (index) => [0x80000000, 1, 1][index] ?? 2,
  lowOf: (index) => [0x11223344, 0xffffffff, 2][index] ?? index,
}
const vector: Vector = [
  { actor: 0, counter: 1 },
  { actor: 1, counter: 2 ** 40 + 5 },
  { actor: 2, counter: counterMax },
]
const entries: ContextEntry[] = [
  { high: 1, low: 2, counter: counterMax },
  { high: 1, low: 0xffffffff, counter: 2 ** 40 + 5 },
  { high: 0x80000000, low: 0x11223344, counter: 1 },
]

const lastBlindStamp = { timeUs: 2 ** 50 + 3, id: 2 ** 53 - 1 }

const seenOf = (vector: Vector, dot?: VectorEntry, lastBlindStamp?: Stamp): Seen => ({ vector, lastBlindStamp, dot })
const contextOf = (vector: ContextEntry[], dot?: ContextEntry, lastBlindStamp?: Stamp): Context => ({
  vector,
  lastBlindStamp,
  dot,
})

function encoded(returned: Vector, dot?: VectorEntry, lastBlindStamp?: Stamp, table = actors): Uint8Array {
  const into = new Uint8Array(Limits.contextBytesMax)
  const seen = seenOf(returned, dot, lastBlindStamp)
  encodeSeen(into, 0, partition, seen, table)
  signContext(siphash, into, seenBytes(seen), bucketId, key, 0, key.length)
  return into.slice(0, contextBytes(returned.length, into[0]))
}

function decodedAs(
  token: Uint8Array,
  change: { hash?: SipHash; partition?: number; bucketId?: number; key?: Uint8Array } = {},
): Context | ContextFault {
  const requested = { hash: siphash, partition, bucketId, key, ...change }
  return decodeContext(requested.hash, token, requested.bucketId, requested.key, requested.partition)
}

test('encodeSeen() writes a stable format, sorted by actor id', () => {
  const expected = [
    '01 ff03 0300',
    '02000000 01000000 ffffffff ffff',
    'ffffffff 01000000 05000000 0001',
    '44332211 00000080 01000000 0000',
    '1b34463077f70939',
  ]
  assert.equal(toHex(encoded(vector)), expected.join('').replaceAll(' ', ''))
  assert.equal(toHex(encoded([])), '01ff030000a8d09aa9a8903fde')
})

test('encodeSeen() writes a dot before the vector', () => {
  const dot = { actor: 0, counter: 2 ** 40 + 9 }
  const expected = ['05 ff03 0100', '44332211 00000080 09000000 0001', '02000000 01000000 ffffffff ffff']
  const token = encoded(vector.slice(2), dot)
  assert.equal(toHex(token.subarray(0, -8)), expected.join('').replaceAll(' ', ''))
  assert.equal(toHex(token.subarray(-8)), 'ee0e30178c08c037')
  const returnedDot = { high: 0x80000000, low: 0x11223344, counter: 2 ** 40 + 9 }
  assert.deepEqual(decodedAs(token), contextOf(entries.slice(0, 1), returnedDot))
  assert.deepEqual(decodedAs(encoded([], dot)), contextOf([], returnedDot))
  // The actor of the dot may also be in the vector.
  assert.deepEqual(decodedAs(encoded(vector, dot)), contextOf(entries, returnedDot))
})

test('decodeContext() returns the encoded vector with actor ids', () => {
  assert.deepEqual(decodedAs(encoded(vector)), contextOf(entries))
  assert.deepEqual(decodedAs(encoded([])), contextOf([]))
  const arbitraryVector = fc
    .uniqueArray(
      fc.record({ actor: fc.nat(30), counter: fc.integer({ min: 1, max: counterMax }) }, { noNullPrototype: true }),
      {
        selector: (entry) => entry.actor,
      },
    )
    .map((list) => list.sort((a, b) => a.actor - b.actor))
  fc.assert(
    fc.property(arbitraryVector, (given) => {
      const decoded = decodedAs(encoded(given))
      assert.ok(typeof decoded !== 'string')
      const back = decoded.vector.map(({ high, low, counter }) => {
        const actor = [...Array(31).keys()].find(
          (index) => actors.highOf(index) === high && actors.lowOf(index) === low,
        )
        return { actor: actor!, counter }
      })
      assert.deepEqual(
        back.sort((a, b) => a.actor - b.actor),
        given,
      )
    }),
  )
})

test('encodeSeen() and signing stay within the given byte ranges', () => {
  const into = new Uint8Array(100).fill(0xee)
  const padded = new Uint8Array(20).fill(0xdd)
  padded.set(key, 5)
  const bytes = contextBytes(vector.length)
  encodeSeen(into, 9, partition, seenOf(vector), actors)
  signContext(siphash, into.subarray(9), seenBytes(seenOf(vector)), bucketId, padded, 5, 5 + key.length)
  assert.deepEqual(into.slice(9, 9 + bytes), encoded(vector))
  assert.ok(into.every((byte, at) => (at >= 9 && at < 9 + bytes) || byte === 0xee))
  const decoded = decodeContext(siphash, into.subarray(9, 9 + bytes), bucketId, key, partition)
  assert.deepEqual(decoded, contextOf(entries))
})

test('encodeSeen() returns a token that does not depend on actor indices', () => {
  const reversed: ActorTable = {
    highOf: (index) => actors.highOf(2 - index),
    lowOf: (index) => actors.lowOf(2 - index),
  }
  const same = vector.map(({ actor, counter }) => ({ actor: 2 - actor, counter })).reverse()
  assert.deepEqual(encoded(same, undefined, undefined, reversed), encoded(vector))
})

test('decodeContext() accepts a token with the maximum number of actors', () => {
  const many = Array.from({ length: contextEntriesMax }, (_, index) => ({ actor: index + 1, counter: 1 }))
  const dot = { actor: 0, counter: 2 }
  const largest = encoded(many, dot, lastBlindStamp)
  assert.ok(largest.length <= Limits.contextBytesMax && largest.length > Limits.contextBytesMax - 14)
  assert.equal((decodedAs(largest) as Context).vector.length, contextEntriesMax)
})

test('decodeContext() refuses the token of another key, bucket, partition or cluster', () => {
  const token = encoded(vector)
  const other = new SipHash(new Uint8Array(16))
  assert.equal(decodedAs(token, { key: key.subarray(1) }), 'code')
  assert.equal(decodedAs(token, { key: Uint8Array.of(...key, 0) }), 'code')
  assert.equal(decodedAs(token, { key: new Uint8Array(0) }), 'code')
  assert.equal(decodedAs(token, { bucketId: 8 }), 'code')
  assert.equal(decodedAs(token, { partition: 1022 }), 'partition')
  assert.equal(decodedAs(token, { hash: other }), 'code')
  const swapped = { bucketId: 0x65737508, key: key.subarray(3) }
  assert.equal(decodedAs(token, swapped), 'code', 'the signature separates bucket id and key')
})

test('decodeContext() rejects truncated, extended and bit-flipped tokens', () => {
  const dot = { actor: 1, counter: 7 }
  for (const token of [
    encoded(vector),
    encoded(vector.slice(0, 1)),
    encoded([]),
    encoded(vector, dot, lastBlindStamp),
  ]) {
    for (let length = 0; length < token.length; length++) {
      assert.equal(decodedAs(token.subarray(0, length)), 'length', `cut to ${length}`)
    }
    for (let byte = 0; byte < 256; byte++) assert.equal(decodedAs(Uint8Array.of(...token, byte)), 'length')
    for (let bit = 0; bit < token.length * 8; bit++) {
      const damaged = token.slice()
      damaged[bit >>> 3]! ^= 1 << (bit & 7)
      const at = bit >>> 3
      const areFlags = [1, 3, 5, 7].includes(damaged[0]!)
      const fault = at === 0 && !areFlags ? 'flags' : at === 1 || at === 2 ? 'partition' : at < 5 ? 'length' : 'code'
      assert.equal(decodedAs(damaged), fault, `bit ${bit}`)
    }
  }
})

test('decodeContext() rejects oversized tokens and random bytes', () => {
  const long = new Uint8Array(contextBytes(contextEntriesMax + 3))
  long[0] = 1
  assert.ok(long.length > Limits.contextBytesMax)
  assert.equal(decodedAs(long), 'length')
  assert.equal(decodedAs(new Uint8Array(1_000_000)), 'length')
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), fc.nat(3), fc.boolean(), (random, count, isFramed) => {
      const bytes = isFramed ? new Uint8Array(contextBytes(count)) : random
      bytes.set(random.subarray(0, bytes.length))
      if (isFramed) bytes.set([1, partition & 0xff, partition >>> 8, count, 0])
      assert.equal(typeof decodedAs(bytes), 'string')
    }),
    { numRuns: 2000 },
  )
})

test('decodeContext() rejects correctly signed tokens that are not in canonical form', () => {
  const sign = (body: string): Uint8Array => {
    const token = new Uint8Array(body.length / 2 + 8)
    token.set(fromHex(body))
    siphash.start()
    siphash.updateU32(0x32585443)
    siphash.update(token, 0, token.length - 8)
    siphash.updateU32(bucketId)
    siphash.update(key, 0, key.length)
    siphash.finish()
    new DataView(token.buffer).setUint32(token.length - 8, siphash.low, true)
    new DataView(token.buffer).setUint32(token.length - 4, siphash.high, true)
    return token
  }
  const entryOf = (actor: string, counter = '010000000000'): string => `${actor}${counter}`
  const low = '0100000001000000'
  const high = '0000000002000000'
  assert.deepEqual(
    decodedAs(sign(`01ff030200${entryOf(low)}${entryOf(high)}`)),
    contextOf([
      { high: 1, low: 1, counter: 1 },
      { high: 2, low: 0, counter: 1 },
    ]),
  )
  assert.equal(decodedAs(sign(`01ff030200${entryOf(high)}${entryOf(low)}`)), 'form', 'not ascending')
  assert.equal(decodedAs(sign(`01ff030200${entryOf(low)}${entryOf(low)}`)), 'form', 'an actor twice')
  assert.equal(decodedAs(sign(`01ff030100${entryOf(low, '000000000000')}`)), 'form', 'a counter of 0')
  assert.equal(decodedAs(sign(`05ff030000${entryOf(low, '000000000000')}`)), 'form', 'a dot with a counter of 0')
})

test('encodeSeen() writes the last blind stamp before the dot', () => {
  const expected = [
    '07 ff03 0100',
    '03000000 00000400 ffffffff ffff1f00',
    '44332211 00000080 09000000 0000',
    '02000000 01000000 ffffffff ffff',
    '9fa31eb6c8d645ba',
  ]
  const token = encoded(vector.slice(2), { actor: 0, counter: 9 }, lastBlindStamp)
  assert.equal(toHex(token), expected.join('').replaceAll(' ', ''))
  assert.deepEqual(decodedAs(token), contextOf(entries.slice(0, 1), { ...entries[2]!, counter: 9 }, lastBlindStamp))
  assert.deepEqual(decodedAs(encoded(vector, undefined, lastBlindStamp)), contextOf(entries, undefined, lastBlindStamp))
})

test('The context of a key with a long history is bounded, and replaces exactly what was read', () => {
  const stale = update(emptyVersionSet, undefined, versionOf(1, 1))
  let read = stale
  for (let actor = 2; actor < 500; actor++) read = update(read, undefined, versionOf(actor, 1))
  read = update(read, [], versionOf(0, 1))
  const context = contextVectorOf(read)
  assert.ok(encoded(context).length <= Limits.contextBytesMax)
  const unseen = update(read, [], versionOf(499, 2))
  assert.deepEqual(dotsOf(update(unseen, context, versionOf(500, 1))), ['499.2', '500.1'])
  // A replica that missed the whole history ends with the same versions after a repair.
  assert.deepEqual(dotsOf(join(update(stale, context, versionOf(500, 1)), unseen)), ['499.2', '500.1'])
})

test('Siblings of more actors than a context holds are merged in two rounds', () => {
  let set = emptyVersionSet
  for (let actor = 0; actor < BucketLimits.siblingsMax; actor++) set = update(set, [], versionOf(actor, 1))
  for (const counter of [1, 2]) set = update(set, contextVectorOf(set), versionOf(500, counter))
  assert.deepEqual(dotsOf(set), ['500.2'])
})
