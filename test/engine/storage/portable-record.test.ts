import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeSet, encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { encodeRecord, hasMetadataAt, sizeOfRecord } from '../../../src/engine/storage/record.ts'
import { RecordCursor } from '../../../src/engine/storage/record-cursor.ts'
import { digest, readDigest } from '../../../src/model/versions/digest.ts'
import type { ActorTable, Vector, Version, VersionSet } from '../../../src/model/versions/version-set.ts'
import { counterMax, emptyVersionSet, metadataHeadBytes } from '../../../src/model/versions/version-set.ts'
import { dedupIdOf, setOf, versionOf } from '../../model/versions/sets.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'

/** Two nodes with different indices for the same actors. */
const idHigh = (actor: number): number => 0xa000_0000 - actor
const here: ActorTable = { highOf: idHigh, lowOf: (actor) => actor * 7 }
const indexHere = (_low: number, high: number): number => 0xa000_0000 - high
const there: ActorTable = { highOf: (index) => idHigh(9 - index), lowOf: (index) => (9 - index) * 7 }
const indexThere = (_low: number, high: number): number => 9 - (0xa000_0000 - high)

const arbitraryStamp = fc.record({ timeUs: fc.maxSafeNat(), id: fc.maxSafeNat() }, { noNullPrototype: true })
const arbitraryVersion = fc.record({
  tombstone: fc.boolean(),
  expiresAtMs: fc.constantFrom(0, 1, 2 ** 40),
  stamp: fc.option(arbitraryStamp, { nil: undefined }),
  isBlind: fc.boolean(),
  contentType: fc.constantFrom('application/octet-stream', 'text/plain', 'x/y; z=1'),
  value: fc.uint8Array({ maxLength: 40 }),
})
const arbitraryCounter = fc.oneof(fc.integer({ min: 1, max: 40 }), fc.constantFrom(2 ** 32, 2 ** 33 + 5, counterMax))

/** Any set that satisfies the invariants of version-set.ts. */
const arbitrarySet: fc.Arbitrary<VersionSet> = fc
  .tuple(
    fc.uniqueArray(fc.tuple(fc.nat(9), arbitraryCounter, fc.option(arbitraryVersion)), {
      selector: ([actor, counter]) => `${actor}.${counter}`,
      maxLength: 12,
    }),
    fc.option(arbitraryStamp, { nil: undefined }),
    fc.uniqueArray(arbitraryStamp.map(dedupIdOf), { selector: ({ id }) => id, maxLength: 3 }),
  )
  .map(([dots, lastBlindStamp, dedupIds]) => {
    const sorted = [...dots].sort((a, b) => a[0] - b[0] || a[1] - b[1])
    const vector: Vector = [...new Map(sorted.map(([actor, counter]) => [actor, counter]))].map(([actor, counter]) => ({
      actor,
      counter,
    }))
    const versions = sorted.flatMap(([actor, counter, parts]): Version[] => {
      if (parts === null) return []
      const none = { expiresAtMs: 0, contentType: 'application/octet-stream', value: new Uint8Array(0) }
      const isBlind = parts.isBlind && lastBlindStamp !== undefined
      return [
        {
          actor,
          counter,
          ...parts,
          isBlind,
          stamp: isBlind ? lastBlindStamp : parts.stamp,
          ...(parts.tombstone ? none : {}),
        },
      ]
    })
    return { versions, vector, lastBlindStamp, dedupIds: dedupIds.toSorted((a, b) => a.id - b.id) }
  })

test('decodeSet() restores an encoded set and maps its actors to local indices (slow)', () => {
  fc.assert(
    fc.property(arbitrarySet, (set) => {
      const bytes = encodeSet(set, here)
      assert.deepEqual(decodeSet(bytes, 0, bytes.length, indexHere), set)
      const other = decodeSet(bytes, 0, bytes.length, indexThere)
      assert.ok(typeof other !== 'string', String(other))
      // A set has the same encoding on every node.
      assert.deepEqual(encodeSet(other, there), bytes)
    }),
    { numRuns: 400 * scale },
  )
})

test('decodeSet() rejects truncated sets and trailing bytes', () => {
  fc.assert(
    fc.property(arbitrarySet, (set) => {
      const bytes = encodeSet(set, here)
      for (let end = 0; end < bytes.length; end++) {
        assert.equal(typeof decodeSet(bytes, 0, end, indexHere), 'string', `cut at ${end} of ${bytes.length}`)
      }
      assert.equal(decodeSet(Uint8Array.of(...bytes, 0), 0, bytes.length + 1, indexHere), 'length')
    }),
    { numRuns: 60 * scale },
  )
})

test('decodeSet() never throws on damaged bytes and accepts only the canonical form (slow)', () => {
  fc.assert(
    fc.property(arbitrarySet, fc.nat(), fc.integer({ min: 1, max: 255 }), (set, position, flip) => {
      const bytes = encodeSet(set, here)
      bytes[position % bytes.length]! ^= flip
      const known = new Map<string, number>()
      const ids: [number, number][] = []
      const found = decodeSet(bytes, 0, bytes.length, (low, high) => {
        const name = `${high}.${low}`
        if (!known.has(name)) known.set(name, ids.push([low, high]) - 1)
        return known.get(name)!
      })
      if (typeof found === 'string') {
        assert.equal(ids.length, 0, 'Malformed bytes register no actors')
        return
      }
      assert.deepEqual(encodeSet(found, { lowOf: (index) => ids[index]![0], highOf: (index) => ids[index]![1] }), bytes)
    }),
    { numRuns: 2000 * scale },
  )
})

test('decodeSet() returns an error if the actor table is full', () => {
  const set = setOf([], [{ actor: 2, counter: 1 }])
  const bytes = encodeSet(set, here)
  assert.equal(
    decodeSet(bytes, 0, bytes.length, () => -1),
    'actor',
  )
})

test('encodeSet() is part of the peer protocol: its bytes never change', () => {
  assert.equal(hex(encodeSet(emptyVersionSet, here)), `180000000600000000000000${'02'.padEnd(24, '0')}`)
  const set: VersionSet = {
    versions: [
      {
        actor: 1,
        counter: 3,
        tombstone: false,
        expiresAtMs: 5,
        stamp: { timeUs: 2 ** 33, id: 6 },
        isBlind: false,
        contentType: 'text/plain',
        value: Uint8Array.of(1, 2, 3),
      },
      {
        actor: 2,
        counter: 2 ** 32 + 9,
        tombstone: true,
        expiresAtMs: 0,
        stamp: undefined,
        isBlind: false,
        contentType: 'application/octet-stream',
        value: new Uint8Array(0),
      },
    ],
    vector: [
      { actor: 1, counter: 4 },
      { actor: 2, counter: 2 ** 32 + 9 },
    ],
    lastBlindStamp: { timeUs: 7, id: 8 },
    dedupIds: [
      { expiresAtUs: 11, id: 6 },
      { expiresAtUs: 10, id: 2 ** 52 },
    ],
  }
  assert.equal(
    hex(encodeSet(set, here)),
    [
      '940000000600000000000000040102000200020000000000',
      '00000100090000000100000004000000',
      '07000000000000000800000000000000',
      '0b000000000000000600000000000000',
      '0a000000000000000000000000001000',
      '00000100090000000200000000000000',
      '01000000030000000c02000003000000',
      '0500000000000000',
      '00000000020000000600000000000000',
      '01020300',
      '0e000000feffff9f07000000ffffff9f',
    ].join(''),
  )
})

const blindAt = (counter: number, timeUs: number): Version =>
  versionOf(0, counter, { stamp: { timeUs, id: 8 }, isBlind: true, contentType: 'application/octet-stream' })

test('encodeSet() stores the last blind stamp only once if a version is blind', () => {
  const version = blindAt(3, 7)
  const set = { ...setOf([version], [{ actor: 0, counter: 3 }]), lastBlindStamp: version.stamp }
  const expected = [
    '2c0000000600000000000000a90000000300000000000000',
    '07000000000000000800000000000000',
    '00030000',
    '00000000000000a0',
  ]
  assert.equal(hex(encodeSet(set, here)), expected.join(''))
})

test('encodeSet() keeps the mark of an altered set', () => {
  const set = { ...setOf([versionOf(0, 3)], [{ actor: 0, counter: 4 }]), isAltered: true } as const
  const bytes = encodeSet(set, here)
  assert.equal(hex(bytes.subarray(12, 16)), '00020100')
  assert.equal((decodeSet(bytes, 0, bytes.length, () => 0) as VersionSet).isAltered, true)
})

test('encodeSet() ends with the metadata, which needs a last blind stamp and a whole head', () => {
  const version = blindAt(3, 7)
  const plain = { ...setOf([version], [{ actor: 0, counter: 3 }]), lastBlindStamp: version.stamp }
  const metadata = new Uint8Array(metadataHeadBytes).fill(0xab)
  const bytes = encodeSet({ ...plain, metadata }, here)
  assert.ok(hex(bytes).endsWith(`${hex(metadata)}00000000000000000000a0`))
  assert.deepEqual([hasMetadataAt(bytes, 0), hasMetadataAt(encodeSet(plain, here), 0)], [true, false])
  const decoded = (set: VersionSet, of = encodeSet(set, here)) => decodeSet(of, 0, of.length, indexHere)
  assert.deepEqual(decoded({ ...plain, metadata }), { ...plain, metadata })
  assert.deepEqual(
    [decoded({ ...emptyVersionSet, metadata }), decoded({ ...plain, metadata: metadata.slice(1) })],
    ['form', 'form'],
  )
})

test('decodeSet() rejects sets that break the rules of stamps', () => {
  const vector = [{ actor: 0, counter: 3 }]
  const faultOf = (bytes: Uint8Array) => decodeSet(bytes, 0, bytes.length, indexHere)
  assert.equal(faultOf(encodeSet(setOf([blindAt(2, 6), blindAt(3, 7)], vector), here)), 'form', 'two blind writes')
  assert.equal(faultOf(encodeSet(setOf([{ ...blindAt(3, 7), stamp: undefined }], vector), here)), 'form', 'no stamp')
  const dedupIds = [1, 2].map((expiresAtUs) => ({ expiresAtUs, id: 5 }))
  assert.equal(faultOf(encodeSet({ ...emptyVersionSet, dedupIds }, here)), 'order', 'an id twice')
})

const wordsOf = (bytes: Uint8Array): Int32Array => new Int32Array(bytes.buffer, bytes.byteOffset, bytes.length >>> 2)
const key = Uint8Array.of(1, 2, 3, 4, 5)

function recordOf(set: VersionSet): Uint8Array {
  const u8 = new Uint8Array(sizeOfRecord(set, key.length))
  encodeRecord(u8, wordsOf(u8), 0, 7, 9, key, 0, key.length, set)
  return u8
}

/** Sets with one version, which most records are. */
const arbitraryCommonSet = fc
  .tuple(arbitrarySet, fc.boolean(), fc.option(fc.uint8Array({ minLength: metadataHeadBytes, maxLength: 60 })))
  .filter(([{ versions }]) => versions.length > 0)
  .map(([{ versions, vector }, isSimple, metadata]): VersionSet => {
    const version = versions[0]!
    const own = [{ actor: version.actor, counter: version.counter }]
    const set = setOf([version], isSimple ? own : vector)
    return version.isBlind ? { ...set, lastBlindStamp: version.stamp, ...(metadata && { metadata }) } : set
  })

test('RecordCursor converts a single-version record to the same bytes and digests as its version set (slow)', () => {
  const cursor = new RecordCursor()
  fc.assert(
    fc.property(arbitraryCommonSet, (set) => {
      const record = recordOf(set)
      assert.ok(cursor.load(record, wordsOf(record), 0, here))
      const portable = new Uint8Array(cursor.portableBytes).fill(0xee)
      cursor.storePortable(portable, wordsOf(portable), 0)
      assert.deepEqual(portable, encodeSet(set, here))
      assert.ok(cursor.loadPortable(portable, wordsOf(portable), 0, portable.length))
      const sum = { low: 0, high: 0 }
      cursor.digest(sum)
      assert.deepEqual(sum, digest(set, here))
      cursor.digest(sum, true)
      assert.deepEqual(sum, readDigest(set, here, false))
      assert.ok(cursor.resolve({ indexOf: indexThere }))
      const stored = new Uint8Array(cursor.bytes(key.length)).fill(0xee)
      cursor.store(stored, wordsOf(stored), 0, 7, 9, key, 0, key.length)
      assert.deepEqual(stored, recordOf(decodeSet(portable, 0, portable.length, indexThere) as VersionSet))
    }),
    { numRuns: 400 * scale },
  )
})

test('RecordCursor stores a valid set for whatever bytes it loads, and loads no set with siblings (slow)', () => {
  const cursor = new RecordCursor()
  const damage = fc.tuple(fc.nat(), fc.nat(255))
  fc.assert(
    fc.property(fc.oneof(arbitraryCommonSet, arbitrarySet), damage, (set, [position, flip]) => {
      const bytes = encodeSet(set, here)
      const loads = (): boolean => cursor.loadPortable(bytes, wordsOf(bytes), 0, bytes.length)
      if (set.versions.length !== 1 || set.dedupIds.length > 0) assert.ok(!loads())
      bytes[position % bytes.length]! ^= flip
      if (!loads()) return
      const stored = new Uint8Array(cursor.portableBytes)
      cursor.storePortable(stored, wordsOf(stored), 0)
      let actors = 0
      assert.equal(typeof decodeSet(stored, 0, stored.length, () => actors++), 'object')
    }),
    { numRuns: 2000 * scale },
  )
})

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}
