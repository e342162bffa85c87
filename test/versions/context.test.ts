import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SipHash } from '../../src/base/siphash.ts'
import { Limits } from '../../src/config.ts'
import {
  type ContextEntry,
  type ContextFault,
  contextBytes,
  contextEntriesMax,
  contextTimeOf,
  contextTokenBytesMax,
  contextVectorOf,
  decodeContext,
  encodeContext,
} from '../../src/versions/context.ts'
import {
  type ActorTable,
  counterMax,
  sync,
  update,
  type Vector,
  type VectorEntry,
  type VersionSet,
} from '../../src/versions/version-set.ts'
import { fc } from '../support/property.ts'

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

function encoded(shown: Vector, dot?: VectorEntry): Uint8Array {
  const into = new Uint8Array(contextBytes(shown.length, dot === undefined ? 1 : 3))
  const requested = [partition, bucketId, key, 0, key.length] as const
  assert.equal(encodeContext(siphash, into, 0, ...requested, shown, actors, 0, dot), into.length)
  return into
}

function decodedAs(
  token: Uint8Array,
  change: { hash?: SipHash; partition?: number; bucketId?: number; key?: Uint8Array } = {},
): readonly ContextEntry[] | ContextFault {
  const requested = { hash: siphash, partition, bucketId, key, ...change }
  return decodeContext(
    requested.hash,
    token,
    0,
    token.length,
    requested.partition,
    requested.bucketId,
    requested.key,
    0,
    requested.key.length,
  )
}

test('encodeContext() writes a stable format, sorted by actor id', () => {
  const expected = [
    '01 ff03 0300',
    '02000000 01000000 ffffffff ffff',
    'ffffffff 01000000 05000000 0001',
    '44332211 00000080 01000000 0000',
    'd32d2e36a807bc7a',
  ]
  assert.equal(encoded(vector).toHex(), expected.join('').replaceAll(' ', ''))
  assert.equal(encoded([]).toHex(), '01ff030000fcae7d36356eae64')
})

test('encodeContext() writes a dot before the vector, in a variant of its own', () => {
  const dot = { actor: 0, counter: 2 ** 40 + 9 }
  const expected = ['03 ff03 0100', '44332211 00000080 09000000 0001', '02000000 01000000 ffffffff ffff']
  const token = encoded(vector.slice(2), dot)
  assert.equal(token.subarray(0, -8).toHex(), expected.join('').replaceAll(' ', ''))
  assert.equal(token.subarray(-8).toHex(), '8426357a6ec76b29')
  const shownDot = { high: 0x80000000, low: 0x11223344, counter: 2 ** 40 + 9, isDot: true }
  assert.deepEqual(decodedAs(token), [{ high: 1, low: 2, counter: counterMax }, shownDot])
  assert.deepEqual(decodedAs(encoded([], dot)), [shownDot])
  // The actor of the dot may also be in the vector.
  assert.deepEqual(decodedAs(encoded(vector, dot)), [...entries, shownDot])
})

test('decodeContext() returns the encoded vector with actor ids', () => {
  assert.deepEqual(decodedAs(encoded(vector)), entries)
  assert.deepEqual(decodedAs(encoded([])), [])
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
      const back = decoded.map(({ high, low, counter }) => {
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

test('encodeContext() and decodeContext() stay within the given byte ranges', () => {
  const into = new Uint8Array(100).fill(0xee)
  const padded = new Uint8Array(20).fill(0xdd)
  padded.set(key, 5)
  const bytes = encodeContext(siphash, into, 9, partition, bucketId, padded, 5, 5 + key.length, vector, actors)
  assert.deepEqual(into.slice(9, 9 + bytes), encoded(vector))
  assert.ok(into.every((byte, at) => (at >= 9 && at < 9 + bytes) || byte === 0xee))
  const decoded = decodeContext(siphash, into, 9, 9 + bytes, partition, bucketId, padded, 5, 5 + key.length)
  assert.deepEqual(decoded, entries)
})

test('encodeContext() returns a token that does not depend on actor indices', () => {
  const reversed: ActorTable = {
    highOf: (index) => actors.highOf(2 - index),
    lowOf: (index) => actors.lowOf(2 - index),
  }
  const same = vector.map(({ actor, counter }) => ({ actor: 2 - actor, counter })).reverse()
  const into = new Uint8Array(100)
  const bytes = encodeContext(siphash, into, 0, partition, bucketId, key, 0, key.length, same, reversed)
  assert.deepEqual(into.slice(0, bytes), encoded(vector))
})

test('encodeContext() writes nothing if the token does not fit or has too many actors', () => {
  const short = new Uint8Array(contextBytes(3) - 1)
  assert.equal(encodeContext(siphash, short, 0, partition, bucketId, key, 0, key.length, vector, actors), 0)
  assert.ok(short.every((byte) => byte === 0))
  const large = new Uint8Array(10_000)
  const many = Array.from({ length: contextEntriesMax + 1 }, (_, index) => ({ actor: index, counter: 1 }))
  assert.equal(
    encodeContext(
      siphash,
      large,
      0,
      partition,
      bucketId,
      key,
      0,
      key.length,
      [...many, { actor: 999, counter: 1 }],
      actors,
    ),
    0,
  )
  assert.ok(large.every((byte) => byte === 0))
  const dot = { actor: 0, counter: 2 }
  const requested = [partition, bucketId, key, 0, key.length] as const
  assert.equal(encodeContext(siphash, large, 0, ...requested, many, actors, 0, dot), 0)
  assert.ok(encoded(many.slice(1), dot).length <= contextTokenBytesMax)
  const largest = encoded(many.slice(1), dot)
  assert.ok(largest.length <= contextTokenBytesMax && largest.length > contextTokenBytesMax - 14)
  assert.equal(decodedAs(largest).length, contextEntriesMax + 1)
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
  for (const token of [encoded(vector), encoded(vector.slice(0, 1)), encoded([]), encoded(vector, dot)]) {
    for (let length = 0; length < token.length; length++) {
      assert.equal(decodedAs(token.subarray(0, length)), 'length', `cut to ${length}`)
    }
    for (let byte = 0; byte < 256; byte++) assert.equal(decodedAs(Uint8Array.of(...token, byte)), 'length')
    for (let bit = 0; bit < token.length * 8; bit++) {
      const damaged = token.slice()
      damaged[bit >>> 3]! ^= 1 << (bit & 7)
      const at = bit >>> 3
      const isVariant = damaged[0]! >= 1 && damaged[0]! <= 3
      const fault = at === 0 && !isVariant ? 'variant' : at === 1 || at === 2 ? 'partition' : at < 5 ? 'length' : 'code'
      assert.equal(decodedAs(damaged), fault, `bit ${bit}`)
    }
  }
})

test('decodeContext() rejects oversized tokens and random bytes', () => {
  assert.equal(contextTokenBytesMax, Limits.contextBytesMax)
  const long = new Uint8Array(contextBytes(contextEntriesMax + 2))
  long[0] = 1
  assert.ok(long.length > contextTokenBytesMax)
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
    token.setFromHex(body)
    siphash.start()
    siphash.updateU32(0x31585443)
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
  assert.deepEqual(decodedAs(sign(`01ff030200${entryOf(low)}${entryOf(high)}`)), [
    { high: 1, low: 1, counter: 1 },
    { high: 2, low: 0, counter: 1 },
  ])
  assert.equal(decodedAs(sign(`01ff030200${entryOf(high)}${entryOf(low)}`)), 'form', 'not ascending')
  assert.equal(decodedAs(sign(`01ff030200${entryOf(low)}${entryOf(low)}`)), 'form', 'an actor twice')
  assert.equal(decodedAs(sign(`01ff030100${entryOf(low, '000000000000')}`)), 'form', 'a counter of 0')
  assert.equal(decodedAs(sign(`03ff030000${entryOf(low, '000000000000')}`)), 'form', 'a dot with a counter of 0')
})

test('A context of a last-write-wins bucket carries the latest timestamp and detects damage', () => {
  for (const latestMs of [1, 2 ** 32 - 1, 2 ** 32, 1_797_562_594_738, 2 ** 48 - 1]) {
    const into = new Uint8Array(contextBytes(vector.length, 2))
    const requested = [partition, bucketId, key, 0, key.length] as const
    assert.equal(encodeContext(siphash, into, 0, ...requested, vector, actors, latestMs), into.length)
    assert.equal(into[0], 2)
    assert.deepEqual(decodedAs(into), entries)
    assert.equal(contextTimeOf(into), latestMs)
    for (let at = 0; at < into.length; at++) {
      into[at]! ^= 1
      assert.equal(typeof decodedAs(into), 'string', `byte ${at}`)
      into[at]! ^= 1
    }
  }
  assert.equal(contextTimeOf(encoded(vector)), 0)
})

const versionOf = (actor: number, counter = 1) => {
  return { actor, counter, tombstone: false, expiresAtMs: 0, timestamp: 0, contentType: '', value: key }
}
const dotsOf = ({ versions }: VersionSet): string[] => versions.map(({ actor, counter }) => `${actor}:${counter}`)

test('The context of a key with a long history is bounded, and replaces exactly what was read', () => {
  const stale = update({ versions: [], vector: [] }, undefined, versionOf(1))
  let read = stale
  for (let actor = 2; actor < 500; actor++) read = update(read, undefined, versionOf(actor))
  read = update(read, [], versionOf(0))
  const context = contextVectorOf(read)
  assert.ok(encoded(context).length <= contextTokenBytesMax)
  const unseen = update(read, [], versionOf(499, 2))
  assert.deepEqual(dotsOf(update(unseen, context, versionOf(500))), ['499:2', '500:1'])
  // A replica that missed the whole history ends with the same versions after a repair.
  assert.deepEqual(dotsOf(sync(update(stale, context, versionOf(500)), unseen)), ['499:2', '500:1'])
})

test('Siblings of more actors than a context holds are merged in two rounds', () => {
  let set: VersionSet = { versions: [], vector: [] }
  for (let actor = 0; actor < Limits.siblingsMax; actor++) set = update(set, [], versionOf(actor))
  for (const counter of [1, 2]) set = update(set, contextVectorOf(set), versionOf(500, counter))
  assert.deepEqual(dotsOf(set), ['500:2'])
})
