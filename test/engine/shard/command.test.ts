/** Tests the encoding of frames between threads: entries, commands and the results of a shard. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KeyHash } from '../../../src/base/hashing/key-hash.ts'
import type { BucketId } from '../../../src/base/ids.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { emptyRecord } from '../../../src/engine/storage/portable-record.ts'
import { partitionOfSlot, slotOfKey } from '../../../src/model/slots.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { fromHex, hex, toBytes, toHex } from '../../support/bytes.ts'
import { digestOfDot } from '../../support/engine/dot-digest.ts'
import { bucketOf, ShardFixture, send } from '../../support/engine/shard-fixture.ts'

const bucket = bucketOf({ id: 0x8000_0007 as BucketId, valueBytesMax: 0x20_0000 })
const key = toBytes('key-1')
const ignored = (): void => {}
const u16 = (value: number): string => toHex(Uint8Array.of(value, value >>> 8))
const u32 = (value: number): string => toHex(Uint8Array.of(value, value >>> 8, value >>> 16, value >>> 24))
const u64 = (value: number): string => u32(value) + u32(Math.floor(value / 2 ** 32))
const slot = slotOfKey(key, 0, key.length)

function hashOf(bucketId: number, bytes: Uint8Array): string {
  const hash = new KeyHash({ low: 5, high: 6 })
  hash.update(bucketId, bytes, 0, bytes.length)
  return u32(hash.low)
}

/** Opens a node that records its frames in hex, with 0 as their ids. Unwritten bytes are a5. */
function recordingNode(shards = 1) {
  const clock = new SimClock()
  clock.jumpEpoch(0x0000_0200_0000_1000 - clock.epochMs())
  const actor = { low: 0x1111_1111, high: 0x9222_2222 }
  const fixture = new ShardFixture({ disk: new SimDisk(), clock, shards, actor, unsyncedRecorded: true }).open()
  const sent: string[] = []
  const responses: string[] = []
  const withoutId = (u8: Uint8Array): string => toHex(u8.slice().fill(0, 4, 8))
  for (const shard of fixture.shards) {
    const receive = shard.receive.bind(shard)
    shard.receive = (...frame) => {
      sent.push(withoutId(frame[1]))
      receive(...frame)
    }
  }
  const receive = fixture.front.receive.bind(fixture.front)
  fixture.front.receive = (...frame) => {
    responses.push(withoutId(frame[0]))
    receive(...frame)
  }
  return { fixture, router: fixture.router, clock, sent, responses }
}

/** Returns the header and the key of a client's entry. */
function headOf(clock: SimClock, kind: string, flags: number, bodyBytes: number): string {
  return hex(
    `${kind} ${u16(slot)} 00000000 07000080`, // kind, level and durability | slot | id | bucket
    hashOf(bucket.id, key),
    `00008000 ${u32(5 | (flags << 12))} ${u32(bodyBytes)}`, // greatest version set | bytes of the key, and flags
    `${u32(clock.monotonicMs() + 5000)} 00000000 ${u32(clock.monotonicMs())}`, // deadline | user | began
    `${u64(0)} 00000000 00000000 0000 0000`, // term | minEpoch | settings | silent | kind of step
    '6b65792d31000000',
  )
}

test('Command: frame kinds and header sizes have fixed values', () => {
  assert.deepEqual(FrameKind, {
    ...{
      read: 1,
      prepare: 2,
      write: 3,
      apply: 4,
      replicate: 5,
      takeOver: 6,
      edit: 7,
      step: 8,
      keepHint: 9,
      dropHint: 10,
    },
    ...{ list: 16, track: 17, compare: 18, drop: 19, subscribe: 20, load: 21, request: 29, cancel: 30, broadcast: 31 },
    ...{ response: 128, failure: 129, notification: 131 },
  })
})

test('Command: a put with all options has a fixed encoding', () => {
  const { fixture, clock, sent } = recordingNode()
  const { context } = fixture.put(key, toBytes('v'), {}, bucket).response!
  const options = { context, ttlMs: 0x100, contentType: 'x/own', durability: 'interval', w: 1 } as const
  fixture.put(key, toBytes('value'), options, bucket)
  const expected = hex(
    headOf(clock, '03 11', 0, 70),
    '01 01 0900 05000000', // put; content type spelled out; stamp and context | bytes of the value
    '00110000 00020000', // expiry
    '05000000 782f6f776e000000', // content type
    '76616c7565000000', // value
    `${u64(1000 * clock.epochMs())} .{16}`, // stamp, with a random id
    '0100 11111111 22222292 01000000 00000000 0000', // context
  )
  assert.match(sent[1]!, new RegExp(`^${expected}$`))
})

test('Command: a strong request has a fixed encoding', () => {
  const { fixture, clock, sent } = recordingNode()
  fixture.delete(key, { ifNoneMatch: '*' }, { ...bucket, consistency: 'strong' })
  const request = `00000000 14000000 ${u64(0).repeat(4)}` // no writer
  const mutation = `02 00 4000 00000000 ${u64(0)} 00000000` // delete; if-none-match
  assert.deepEqual(sent, [hex(headOf(clock, '04 00', 0x20000, 60), request, mutation)])
})

test('Command: deletes, reads and lists have a fixed encoding', () => {
  const { fixture, router, clock, sent } = recordingNode(2)
  fixture.delete(key, { durability: 'os', w: 1 }, bucketOf({ ...bucket, conflict: 'lww' }))
  fixture.wait((done) => router.get(bucket, key, { r: 1 }, done, 'after'))
  fixture.wait((done) => router.list(bucket, { limit: 77, values: true, prefix: toBytes('ke') }, done))
  assert.deepEqual(sent.slice(0, 3), [
    hex(headOf(clock, '03 01', 0, 20), `02 00 0000 00000000 ${u64(0)} 00000000`),
    hex(headOf(clock, '01 01', 0x4000, 12), `${u64(0)} 01000000`), // no digest | epoch
    hex(
      '10 00 0000 00000000 07000080', // list | first slot | id | bucket
      hashOf(bucket.id, toBytes('ke')),
      `00004000 02000000 ${u32(1051)}`, // greatest response | bytes of the prefix
      `${u32(clock.monotonicMs() + 5000)} ${'00'.repeat(28)} 6b650000`, // deadline | prefix
      '11 0002', // sole, with values; for a prefix, all 512 partitions of the shard
      ...Array.from({ length: 512 }, (_, partition) => u16(partition)),
      `4d000000 ${u64(clock.epochMs())}`, // limit | now
      '00000000 00000000 00000000 00', // no key before, and no bounds
    ),
  ])
})

test('Command: results of a shard have a fixed encoding', () => {
  const { fixture, router, clock, responses } = recordingNode()
  fixture.put(key, toBytes('value'), {}, bucket)
  fixture.put(key, toBytes('soon'), { ttlMs: 1000 }, bucket)
  fixture.delete(key, {}, bucket)
  fixture.delete(toBytes('absent'), {}, bucket)
  fixture.wait((done) => router.get(bucket, toBytes('absent'), {}, done, 'after'))
  const head = (flags: number, bodyBytes: number): string =>
    `80 00 ${u16(flags)} 00000000 ${u32(bodyBytes)} ${'00'.repeat(24)}`
  const summary = (counter: number, isLive: boolean, expiresAtMs: number): string => {
    const { low, high } = digestOfDot(0x1111_1111, 0x9222_2222, counter, !isLive)
    const context = `01 ${u16(partitionOfSlot(slot))} 0100 11111111 22222292 ${u32(counter)} 0000 ${toHex(key)}`
    return hex(u32(Number(isLive)), u32(low), u32(high), u64(expiresAtMs), u64(isLive ? clock.epochMs() : 0), context)
  }
  assert.deepEqual(responses, [
    hex(head(1, 52), summary(1, true, 0)), // durable
    hex(head(1, 52), summary(2, true, clock.epochMs() + 1000)),
    hex(head(3, 52), summary(3, false, 0)), // also had a value
    hex(head(1, 0)),
    hex(head(0, emptyRecord.length), toHex(emptyRecord)),
  ])
})

test('Command: a write that reaches its shard after the deadline changes nothing', () => {
  const { fixture, router, clock } = recordingNode()
  const results = [
    send((done) => router.mutate(bucket, { op: 'put', key, value: key, options: { timeoutMs: 1000 } }, done)),
    send((done) => router.mutate(bucket, { op: 'delete', key, options: { timeoutMs: 1000 } }, done)),
    send((done) => router.mutate(bucket, { op: 'put', key, value: key, options: { timeoutMs: 2000 } }, done)),
  ]
  clock.advance(1001)
  fixture.iterate()
  assert.deepEqual(
    results.map(({ error }) => error && `${error.code} ${error.outcome}`),
    ['TIMEOUT none', 'TIMEOUT none', undefined],
  )
  assert.equal(fixture.store.nextCounter(partitionOfSlot(slot)), 2, 'Only one dot was assigned')
})

/** Returns a hash tag in a partition below this one. A command visits at most 256 partitions. */
function tagInPartitionBelow(partition: number): string {
  for (let index = 10; ; index++) {
    const tag = `{${index}}`
    if (partitionOfSlot(slotOfKey(toBytes(tag), 0, tag.length)) < partition) return tag
  }
}

test('Command: a list response contains version sets and the cursor to continue', () => {
  const { fixture, responses, clock } = recordingNode()
  const tag = tagInPartitionBelow(64)
  const names = [`${tag}a`, `${tag}b`, `${tag}c`]
  for (const name of names)
    fixture.router.mutate(bucket, { op: 'put', key: toBytes(name), value: toBytes('val') }, ignored)
  fixture.router.list(bucket, { limit: 2, values: false }, ignored)
  fixture.router.list(bucket, { limit: 1, values: true }, ignored)
  fixture.router.list(bucket, { limit: 9, values: false, prefix: toBytes('none') }, ignored)
  fixture.router.list(bucket, { limit: 9, values: false, prefix: toBytes('{none}') }, ignored)
  // Each iteration does a limited amount of listing.
  fixture.iterateShards()
  fixture.iterate()
  const of = (text: string): number => slotOfKey(toBytes(text), 0, text.length)
  const partition = partitionOfSlot(of(tag))
  const entry = (text: string, counter: number, value: string): string =>
    [
      u16(text.length),
      u32(36 + 4),
      toHex(toBytes(text)),
      `20000000 0600 0000 00000000 11 00 0000 ${u32(counter)} 0000 00 94`, // head of the record
      u32(clock.epochMs()),
      `${toHex(toBytes(value))}00 11111111 22222292`,
    ].join('')
  const bare = (text: string): string => `${u16(text.length)} ${u32(0)} ${toHex(toBytes(text))}`
  const head = (bytes: number, covered: number, end = ''): string =>
    `80 00 0000 00000000 ${u32(12 + end.length + bytes)} ${'00'.repeat(24)} ${u16(covered)} ${u16(end.length)} ${u64(0)} ${toHex(toBytes(end))}`
  assert.deepEqual(
    responses.slice(3),
    [
      // A sole replica leaves out the sets if only keys are listed.
      `${head(22, partition + 1, names[1])} ${bare(names[0]!)} ${bare(names[1]!)} 00`,
      `${head(51, partition + 1, names[0])} ${entry(names[0]!, 1, 'val')}`,
      // A prefix is sought in all partitions. Empty ones are skipped, so one response covers them all.
      head(0, 1024),
      // All keys of a hash tag are in one partition.
      head(0, 1),
    ].map((fields) => hex(fields)),
  )
})

test('Command: commands on hints have a fixed encoding', () => {
  const { fixture, clock, sent } = recordingNode()
  const { hints } = fixture
  const about = { target: 'n2', bucketId: bucket.id, key }
  const hintKey = '026e32' + '80000007' + '6b65792d31' // target, bucket, key
  const head = (kind: string, bodyBytes: number): string =>
    hex(
      `${kind} ${u16(slot)} 00000000 feffffff`, // slot of the key that it is about | bucket of hints
      hashOf(0xffff_fffe, fromHex(hintKey)),
      `00000000 0c000004 ${u32(bodyBytes)}`, // bytes of the key | after earlier writes
      `${u32(clock.monotonicMs() + 1000)} 00000000 00000000`,
      '00'.repeat(20),
      hintKey,
    )
  hints.keep(about, emptyRecord, 'sync', 1000, ignored)
  hints.drop(about, 1000, ignored)
  hints.read(about, 1000, ignored)
  hints.list({ partition: 7, after: Uint8Array.of(1, 2, 3, 4) }, true, 0x1000, 1000, ignored)
  fixture.settle()
  assert.deepEqual(sent, [
    head('09 20', emptyRecord.length) + toHex(emptyRecord),
    head('0a 00', 0),
    head('01 00', 0),
    hex(
      '10 00 7000 00000000 feffffff', // list | first slot | id | bucket of hints
      hashOf(0xffff_fffe, new Uint8Array(0)),
      `00100000 00000000 ${u32(33)}`, // bytes of a page | no prefix
      `${u32(clock.monotonicMs() + 1000)} ${'00'.repeat(28)}`,
      '11 0100 0700', // sole, with values | one partition
      `00010000 ${u64(clock.epochMs())}`, // hints of a page | now
      '04000000 01020304 00000000 00000000 000000', // behind a key | no bounds
    ),
  ])
})
