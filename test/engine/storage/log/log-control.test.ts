import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  ControlKind,
  controlKind,
  decodeActors,
  decodeCounters,
  decodeDropped,
  decodeSegmentHead,
  decodeTimes,
  decodeTrackedDotSets,
  encodeActors,
  encodeCounters,
  encodeDropped,
  encodeSegmentHead,
  encodeTimes,
  encodeTrackedDotSets,
  isControl,
  payloadReader,
} from '../../../../src/engine/storage/log/log-control.ts'
import { encodeRecord, sizeAt } from '../../../../src/engine/storage/record.ts'
import { hex, toHex } from '../../../support/bytes.ts'
import { fc } from '../../../support/property.ts'
import { scale } from '../../../tier.ts'

const words = (bytes: Uint8Array): Int32Array => new Int32Array(bytes.buffer, 0, bytes.length >>> 2)
const head = {
  segmentBytes: 0x10000,
  previousSequence: 0xffff_0001,
  previousBytes: 0x8000,
  oldestSequence: 7,
  shard: 1,
  shards: 2,
  partitions: 1024,
}

test('LogControl: control record kinds do not change, because they are stored on disk', () => {
  assert.deepEqual(ControlKind, {
    segmentHead: 1,
    actors: 2,
    counters: 3,
    trackedDotSets: 4,
    times: 5,
    replacedDotSets: 6,
    dropped: 7,
  })
})

test('LogControl: a segment head has exactly these bytes', () => {
  assert.equal(
    toHex(encodeSegmentHead(head)),
    hex(
      '34000000 0000 0100 00000000 40 000000 00000000 00000000',
      '07000000', // format version
      '00000100', // segment bytes
      '0100ffff', // previous sequence
      '00800000', // previous bytes
      '07000000', // oldest sequence
      '0100 0200', // shard, shards
      '00040000', // partitions
    ),
  )
})

test('LogControl: actors and counters have exactly these bytes', () => {
  assert.equal(
    toHex(
      encodeActors(3, [
        { low: 1, high: 0x8000_0000 },
        { low: 0xffff_ffff, high: 2 },
      ]),
    ),
    hex(
      '30000000 0000 0200 00000000 40 000000 00000000 00000000',
      '03000000 02000000',
      '01000000 00000080',
      'ffffffff 02000000',
    ),
  )
  assert.equal(
    toHex(encodeCounters([{ partition: 1023, actor: 0x0102, counter: 0x8765_4321_0fed }])),
    hex('28000000 0000 0300 00000000 40 000000 00000000 00000000', '01000000', 'ff03 0201 ed0f2143 65870000'),
  )
})

test('LogControl: logged times have exactly these bytes, and decode', () => {
  const times = { horizonMs: 0x12_3456_789a_bcde, etagsUntilMs: 0x3_0000_0004 }
  const bytes = encodeTimes(times)
  const head = '28000000 0000 0500 00000000 40 000000 00000000 00000000'
  assert.equal(toHex(bytes), hex(head, 'debc9a78 56341200', '04000000 03000000'))
  assert.deepEqual(decodeTimes(payloadReader(bytes, words(bytes), 0)), times)
  bytes[31] = 1
  assert.equal(
    decodeTimes(payloadReader(bytes, words(bytes), 0)),
    undefined,
    'A time beyond the safe integers is refused',
  )
})

test('LogControl: replacedDotSets records have their own kind and the format of trackedDotSets', () => {
  const dotSet = Uint8Array.of(1, 2, 3)
  const bytes = encodeTrackedDotSets([{ partition: 5, dotSet }], ControlKind.replacedDotSets)
  assert.equal(
    toHex(bytes),
    hex('28000000 0000 0600 00000000 40 000000 00000000 00000000', '01000000 0500 0100 03000000 010203 00'),
  )
  assert.deepEqual(decodeTrackedDotSets(payloadReader(bytes, words(bytes), 0)), [{ partition: 5, dotSet }])
})

test('LogControl: dropped partitions are encoded as a bitmap and decode again', () => {
  const bytes = encodeDropped([1023, 0, 9])
  const head = '98000000 0000 0700 00000000 40 000000 00000000 00000000'
  assert.equal(toHex(bytes), hex(head, '0102', '00'.repeat(125), '80'))
  assert.deepEqual(decodeDropped(payloadReader(bytes, words(bytes), 0)), [0, 9, 1023])
  words(bytes)[0] = 148
  assert.equal(decodeDropped(payloadReader(bytes, words(bytes), 0)), undefined)
})

test('LogControl: encoded records decode to the same values', () => {
  const u32 = fc.nat(0xffff_ffff)
  const actors = fc.array(fc.record({ low: u32, high: u32 }, { noNullPrototype: true }), { maxLength: 20 })
  const counters = fc.array(
    fc.record({ partition: fc.nat(1023), actor: fc.nat(0xffff), counter: fc.maxSafeNat() }, { noNullPrototype: true }),
    { maxLength: 20 },
  )
  fc.assert(
    fc.property(u32, actors, counters, (first, ids, entries) => {
      const actorBytes = encodeActors(first, ids)
      assert.ok(isControl(actorBytes, 0))
      assert.equal(controlKind(actorBytes, 0), ControlKind.actors)
      assert.equal(sizeAt(words(actorBytes), 0), actorBytes.length)
      assert.deepEqual(decodeActors(payloadReader(actorBytes, words(actorBytes), 0)), { first, ids })
      const counterBytes = encodeCounters(entries)
      assert.equal(controlKind(counterBytes, 0), ControlKind.counters)
      assert.deepEqual(decodeCounters(payloadReader(counterBytes, words(counterBytes), 0)), entries)
    }),
    { numRuns: 200 * scale },
  )
  const bytes = encodeSegmentHead(head)
  assert.deepEqual(decodeSegmentHead(payloadReader(bytes, words(bytes), 0)), { ...head, formatVersion: 7 })
})

test('LogControl: truncated records and records with a wrong entry count do not decode', () => {
  const records: [
    Uint8Array,
    typeof decodeSegmentHead | typeof decodeActors | typeof decodeCounters | typeof decodeTimes,
  ][] = [
    [encodeSegmentHead(head), decodeSegmentHead],
    [encodeActors(0, [{ low: 1, high: 2 }]), decodeActors],
    [encodeCounters([{ partition: 1, actor: 1, counter: 1 }]), decodeCounters],
    [encodeTimes({ horizonMs: 2, etagsUntilMs: 3 }), decodeTimes],
  ]
  for (const [bytes, decode] of records) {
    assert.notEqual(decode(payloadReader(bytes, words(bytes), 0)), undefined)
    for (let shorter = 24; shorter < bytes.length; shorter += 4) {
      words(bytes)[0] = shorter
      assert.equal(decode(payloadReader(bytes, words(bytes), 0)), undefined, `cut to ${shorter} bytes`)
    }
  }
  const counters = encodeCounters([{ partition: 1, actor: 1, counter: 1 }])
  words(counters)[6] = 0xffff_ffff
  assert.equal(decodeCounters(payloadReader(counters, words(counters), 0)), undefined)
  const actors = encodeActors(0, [{ low: 1, high: 2 }])
  words(actors)[7] = 0x2000_0001
  assert.equal(decodeActors(payloadReader(actors, words(actors), 0)), undefined)
})

test('LogControl: isControl() is false for the record of a key', () => {
  const u8 = new Uint8Array(64)
  const set = {
    versions: [
      {
        actor: 0,
        counter: 1,
        tombstone: true,
        expiresAtMs: 1,
        stamp: { timeUs: 1, id: 1 },
        isBlind: true,
        contentType: 'a',
        value: new Uint8Array(0),
      },
    ],
    vector: [{ actor: 0, counter: 1 }],
    lastBlindStamp: { timeUs: 1, id: 1 },
    dedupIds: [],
  }
  encodeRecord(u8, words(u8), 0, 1, 1, Uint8Array.of(1), 0, 1, set)
  assert.equal(isControl(u8, 0), false)
})
