/** Tests the encoding of frames between threads: commands of coordinators, responses of shards. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { errorNumberOf } from '../../src/base/errors.ts'
import type { BucketId } from '../../src/base/ids.ts'
import { KeyHash } from '../../src/base/key-hash.ts'
import { partitionOfSlot, slotOfKey } from '../../src/cluster/slots.ts'
import { runCommandSequence } from '../../src/redis/command-sequence.ts'
import { LocalHints } from '../../src/replication/repair/local-hints.ts'
import {
  CommandFlag,
  FrameKind,
  highHalf,
  joinHalves,
  listCommandBytes,
  recordsResponseBytes,
  vectorEntryBytes,
  writeCommandBytes,
  writeResponseBytes,
} from '../../src/shard/command.ts'
import { Shard } from '../../src/shard/shard.ts'
import { ReadResult } from '../../src/storage/memory/memtable-reader.ts'
import { emptyRecord } from '../../src/storage/portable-record.ts'
import { noId } from '../../src/versions/stamp.ts'
import { digestOfDot } from '../../src/versions/version-set.ts'
import { CoordinatorFixture, type SentFrame } from '../replication/coordinator/coordinator-fixture.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { bytesOf, fromHex, toHex } from '../support/bytes.ts'
import { bucketOf } from '../support/shard-fixture.ts'
import { recoverStore, storeOptions } from '../support/sim-store.ts'

const bucket = bucketOf({ id: 0x8000_0007 as BucketId, valueBytesMax: 0x20_0000 })
const key = bytesOf('key-1')
const ignored = (): void => {}
const u16 = (value: number): string => toHex(Uint8Array.of(value, value >>> 8))
const u32 = (value: number): string => toHex(Uint8Array.of(value, value >>> 8, value >>> 16, value >>> 24))
const u64 = (value: number): string => u32(value) + u32(Math.floor(value / 2 ** 32))
const slot = slotOfKey(key, 0, key.length)

function hashOf(bytes: Uint8Array): number {
  const hash = new KeyHash({ low: 5, high: 6 })
  hash.update(bucket.id, bytes, 0, bytes.length)
  return hash.low
}

function assertFrame(frame: SentFrame, parts: readonly string[]): void {
  assert.equal(toHex(frame.u8), parts.join('').replaceAll(' ', ''))
}

test('Command: frame kinds, flags and header sizes have fixed values', () => {
  const commands = {
    write: 1,
    get: 3,
    list: 4,
    merge: 5,
    track: 6,
    compare: 7,
    keepHint: 8,
    dropHint: 9,
    request: 10,
    drop: 11,
    step: 12,
    cancel: 30,
    broadcast: 31,
  }
  assert.deepEqual(FrameKind, {
    ...commands,
    writeResponse: 129,
    recordsResponse: 130,
    setResponse: 131,
    response: 132,
  })
  assert.deepEqual(CommandFlag, { replicated: 1, checked: 2 })
  assert.deepEqual(
    [writeCommandBytes, listCommandBytes, writeResponseBytes, recordsResponseBytes, vectorEntryBytes],
    [36, 36, 44, 16, 16],
  )
})

test('Command: joinHalves() restores a number from its halves', () => {
  for (const value of [0, 1, 0x7fff_ffff, 0x8000_0000, 0xffff_ffff, 2 ** 32, 2 ** 41 + 7, 2 ** 48 - 1, 2 ** 53 - 1]) {
    const low = Int32Array.of(0)
    low[0] = value
    assert.equal(joinHalves(low[0], highHalf(value)), value)
  }
})

test('Command: a put with all options has a fixed encoding', () => {
  const fixture = new CoordinatorFixture()
  // The context of a first write, as its response shows it.
  let context: Uint8Array | undefined
  fixture.router.mutate(bucket, { op: 'put', key, value: bytesOf('v') }, (_, response) => {
    context = response!.context
  })
  fixture.respondToWrite(fixture.sent[0]!)
  fixture.clock.jumpEpoch(0x0000_0200_0000_1000 - fixture.clock.epochMs())
  fixture.router.mutate(
    bucket,
    {
      op: 'put',
      key,
      value: bytesOf('value'),
      options: {
        context,
        ttlMs: 0x100,
        contentType: 'x/own',
        durability: 'interval',
      },
    },
    ignored,
  )
  assertFrame(fixture.sent[1]!, [
    `01 00 ${u16(slot)}`, // write; no flags
    u32(fixture.sent[1]!.i32[1]!), // request id
    '07000080', // bucket
    u32(hashOf(key)),
    '00008000', // greatest version set
    '0500 01 00', // bytes of the key; durability
    '3d000000', // bytes of the mutation
    u32(fixture.clock.monotonicMs() + 5000), // deadline
    '00000000',
    '6b65792d31', // key
    padding(fixture.sent[1]!, 41, 3),
    '01 01 0900', // put; content type spelled out; stamp and context
    '05000000', // bytes of the value
    '00110000 00020000', // expiry
    '05 782f6f776e', // content type
    '76616c7565', // value
    u64(1000 * fixture.clock.epochMs()), // time of the stamp
    toHex(fixture.sent[1]!.u8.subarray(79, 87)), // its random id
    '0100 01000000 02000000 09000000 00000000', // context: actor (1, 2) up to 9
    padding(fixture.sent[1]!, 105, 3),
  ])
})

/** Returns the padding of a frame, which keeps the previous contents of the ring buffer. */
function padding(frame: SentFrame, at: number, bytes: number): string {
  const hex = toHex(frame.u8.slice(at, at + bytes))
  assert.equal(hex, 'a5'.repeat(bytes), 'The padding is not written')
  return hex
}

test('Command: a step has a fixed encoding', () => {
  const fixture = new CoordinatorFixture()
  fixture.router.mutate(
    { ...bucket, consistency: 'strong' },
    { op: 'delete', key, options: { ifNoneMatch: '*' } },
    ignored,
  )
  assertFrame(fixture.sent[0]!, [
    `0c 00 ${u16(slot)}`,
    u32(fixture.sent[0]!.i32[1]!),
    '07000080',
    u32(hashOf(key)),
    '00008000', // greatest size of its records
    '00000000',
    '36000000', // bytes of the payload
    u32(fixture.clock.monotonicMs() + 5000),
    '00000000',
    '01 0000000000000000 0000000000000000 0000', // run; no term; first sequence; no known sets
    '1f000000 00 05000000 6b65792d31', // request: no writer; key
    '11000000 02 00 4000 00000000 00000000 00000000 00', // delete; if-none-match
    padding(fixture.sent[0]!, 90, 2),
  ])
})

test('Command: deletes, reads and lists have a fixed encoding', () => {
  const fixture = new CoordinatorFixture()
  fixture.router.mutate(
    bucketOf({ ...bucket, conflict: 'lww' }),
    { op: 'delete', key, options: { durability: 'os' } },
    ignored,
  )
  assertFrame(fixture.sent[0]!, [
    `01 00 ${u16(slot)}`,
    u32(fixture.sent[0]!.i32[1]!),
    '07000080',
    u32(hashOf(key)),
    '00008000',
    '0500 00 00',
    '11000000',
    u32(fixture.clock.monotonicMs() + 5000),
    '00000000',
    '6b65792d31',
    padding(fixture.sent[0]!, 41, 3),
    '02 00 0000 00000000 00000000 00000000 00', // delete
    padding(fixture.sent[0]!, 61, 3),
  ])
  fixture.readResult = ReadResult.contended
  fixture.router.get(bucket, key, {}, ignored)
  assertFrame(fixture.sent[1]!, [
    `03 00 ${u16(slot)}`,
    u32(fixture.sent[1]!.i32[1]!),
    '07000080',
    u32(hashOf(key)),
    '00000000',
    '0500 0000',
    '00'.repeat(12),
    '6b65792d31',
    padding(fixture.sent[1]!, 41, 3),
  ])
  fixture.clock.jumpEpoch(0x0000_0200_0000_1000 - fixture.clock.epochMs())
  fixture.router.list(bucket, { limit: 77, values: true, prefix: bytesOf('ke') }, ignored)
  assertFrame(fixture.sent[2]!, [
    '04 09 0002', // list; with values, as version sets; for a prefix, all 512 partitions of the shard
    u32(fixture.sent[2]!.i32[1]!),
    '07000080',
    '4d000000', // limit
    '00004000', // greatest response
    '0200 0000', // bytes of the prefix, of the key before
    '00100000 00020000', // now
    '0000 0000', // no bounds
    '6b65',
    padding(fixture.sent[2]!, 38, 2),
    ...Array.from({ length: 512 }, (_, partition) => u16(partition)),
  ])
})

// A shard's responses.

type SentResponse = { readonly thread: number; readonly hex: string }

function openShard(): { readonly shard: Shard; readonly responses: SentResponse[]; readonly clock: SimClock } {
  const responses: SentResponse[] = []
  const clock = new SimClock()
  const disk = new SimDisk()
  disk.makeDirectoryNow('log')
  let reserved: { readonly thread: number; readonly u8: Uint8Array } | undefined
  const shard = new Shard(
    { ...storeOptions(disk, { segments: 16, actor: { low: 0x1111_1111, high: 0x9222_2222 } }), runCommandSequence },
    clock,
    {
      beginResponse: (thread, bytes) => {
        const u8 = new Uint8Array((bytes + 3) & ~3).fill(0xa5)
        reserved = { thread, u8 }
        return { u8, i32: new Int32Array(u8.buffer), start: 0 }
      },
      queueBytesOf: () => 0,
      commitResponse: (thread) => {
        assert.equal(reserved?.thread, thread)
        responses.push({ thread, hex: toHex(reserved!.u8) })
      },
    },
    {
      unsyncedWanted: ignored,
      actorIsStale: ignored,
      resumed: ignored,
      failed: ignored,
      commandFailed: assert.ifError,
    },
  )
  recoverStore(shard.store)
  return { shard, responses, clock }
}

function report(shard: Shard, frame: SentFrame): void {
  shard.receive(3, frame.u8, frame.i32, 0, frame.u8.length)
  shard.commit()
}

test('Command: responses of a shard have a fixed encoding', () => {
  const fixture = new CoordinatorFixture(1)
  const { shard, responses, clock } = openShard()
  const id = (index: number): string => u32(fixture.sent[index]!.i32[1]!)
  const dot = (counter: string): string => `11111111 22222292 ${counter} 00000000`
  const [now, expiresAt] = [u64(clock.epochMs()), u64(clock.epochMs() + 1000)]
  fixture.router.mutate(bucket, { op: 'put', key, value: bytesOf('value') }, ignored)
  fixture.router.mutate(bucket, { op: 'put', key, value: bytesOf('soon'), options: { ttlMs: 1000 } }, ignored)
  fixture.router.mutate(bucket, { op: 'delete', key }, ignored)
  fixture.router.mutate(bucket, { op: 'delete', key: bytesOf('absent') }, ignored)
  fixture.readResult = ReadResult.contended
  fixture.router.get(bucket, bytesOf('absent'), {}, ignored)
  for (const frame of fixture.sent) report(shard, frame)
  const tombstone = digestOfDot(0x1111_1111, 0x9222_2222, 3, true)
  const digestOfTombstone = u32(tombstone.low) + u32(tombstone.high)
  assert.deepEqual(
    responses,
    [
      // kind, outcome, error | request | siblings, durable, present | vector | digest | expiry
      // | memory needed | modified | dot
      `81 00 0000 ${id(0)} 0100 01 01 01000000 00000000 00000000 00000000 00000000 00000000 ${now} ${dot('01000000')}`,
      `81 00 0000 ${id(1)} 0100 01 01 01000000 00000000 00000000 ${expiresAt} 00000000 ${now} ${dot('02000000')}`,
      `81 00 0000 ${id(2)} 0000 01 03 01000000 ${digestOfTombstone} 00000000 00000000 00000000 ${u64(0)} ${dot('03000000')}`,
      `81 00 0000 ${id(3)} 0000 01 00 00000000 00000000 00000000 00000000 00000000 00000000 ${u64(0)}`,
      // kind, outcome, error | request | bytes of records | where a list goes on
      `82 00 0000 ${id(4)} 00000000 00000000`,
    ].map((hex) => ({ thread: 3, hex: hex.replaceAll(' ', '') })),
  )
})

test('Command: a write that reaches its shard after the deadline changes nothing', () => {
  const fixture = new CoordinatorFixture(1)
  const { shard, responses, clock } = openShard()
  fixture.router.mutate(bucket, { op: 'put', key, value: bytesOf('late'), options: { timeoutMs: 1000 } }, ignored)
  fixture.router.mutate(bucket, { op: 'delete', key, options: { timeoutMs: 1000 } }, ignored)
  fixture.router.mutate(bucket, { op: 'put', key, value: bytesOf('in time'), options: { timeoutMs: 2000 } }, ignored)
  clock.advance(1001)
  for (const frame of fixture.sent) report(shard, frame)
  const late = `8100${u16(errorNumberOf.get('TIMEOUT')!)}`
  assert.deepEqual(
    responses.map(({ hex }) => hex.slice(0, 8)),
    [late, late, '81000000'],
  )
  assert.ok(responses[2]!.hex.endsWith('0100000000000000'), 'It is the first write of the shard')
})

/** Returns a hash tag in a partition below this one. A command visits at most 256 partitions. */
function tagInPartitionBelow(partition: number): string {
  for (let index = 10; ; index++) {
    const tag = `{${index}}`
    if (partitionOfSlot(slotOfKey(bytesOf(tag), 0, tag.length)) < partition) return tag
  }
}

test('Command: a list response contains version sets and the cursor to continue', () => {
  const fixture = new CoordinatorFixture(1)
  const { shard, responses, clock } = openShard()
  const tag = tagInPartitionBelow(64)
  const names = [`${tag}a`, `${tag}b`, `${tag}c`]
  for (const name of names)
    fixture.router.mutate(bucket, { op: 'put', key: bytesOf(name), value: bytesOf('val') }, ignored)
  fixture.router.list(bucket, { limit: 2, values: false }, ignored)
  fixture.router.list(bucket, { limit: 1, values: true }, ignored)
  fixture.router.list(bucket, { limit: 9, values: false, prefix: bytesOf('none') }, ignored)
  fixture.router.list(bucket, { limit: 9, values: false, prefix: bytesOf('{none}') }, ignored)
  for (const frame of fixture.sent) report(shard, frame)
  const of = (text: string): number => slotOfKey(bytesOf(text), 0, text.length)
  const partition = partitionOfSlot(of(tag))
  const entry = (text: string, counter: number, value: string): string =>
    [
      u16(text.length),
      u32(54 + value.length),
      toHex(bytesOf(text)),
      `0400 0100 01000000 11111111 22222292 ${u32(counter)} 00000000`, // head and vector of the set
      `0000 ${u32(counter)} 04000000 ${u32(value.length)}`, // its version
      u64(1000 * clock.epochMs()) + u64(noId),
      toHex(bytesOf(value)),
    ].join('')
  const bare = (text: string): string => `${u16(text.length)} ${u32(0)} ${toHex(bytesOf(text))}`
  const end = (text: string): string => `${u32(text.length)} ${toHex(bytesOf(text))} a5a5a5`
  const id = (index: number): string => u32(fixture.sent[index]!.i32[1]!)
  const head = (index: number, bytes: number, next: number): string =>
    `82 00 0000 ${id(index)} ${u32(bytes)} ${u32(next)}`
  const more = (partition + 1) | (2 << 16)
  assert.deepEqual(
    responses.slice(3).map(({ hex }) => hex),
    [
      // A sole replica leaves out the sets if only keys are listed.
      `${head(3, 22, more)} ${bare(names[0]!)} ${bare(names[1]!)} a5a5 ${end(names[1]!)}`,
      head(4, 68, more) + entry(names[0]!, 1, 'val') + end(names[0]!),
      // A prefix is sought in all partitions, until the work limit of one response is reached.
      head(5, 0, 300),
      // All keys of a hash tag are in one partition.
      head(6, 0, 1),
    ].map((hex) => hex.replaceAll(' ', '')),
  )
})

test('Command: commands on hints have a fixed encoding', () => {
  const fixture = new CoordinatorFixture()
  const hints = new LocalHints(fixture.replica, fixture.clock)
  fixture.clock.jumpEpoch(0x0000_0200_0000_1000 - fixture.clock.epochMs())
  const about = { target: 'n2', bucketId: bucket.id, key }
  const hash = new KeyHash({ low: 5, high: 6 })
  const hintKey = '026e32' + '80000007' + '6b65792d31' // target, bucket, key
  hash.update(0xffff_fffe, fromHex(hintKey), 0, 12)
  const head = (kind: string, frame: SentFrame): string[] => [
    `${kind} ${u16(slot)}`, // of the key that it is about
    u32(frame.i32[1]!), // request id
    'feffffff', // bucket of hints
    u32(hash.low),
    '00000000',
  ]
  const set = emptyRecord
  hints.keep(about, set, 'sync', 1000, ignored)
  assertFrame(fixture.sent[0]!, [
    ...head('08 00', fixture.sent[0]!),
    '0c00 02 00', // bytes of the key; durability
    u32(set.length),
    '00100000 00020000', // when it was left
    hintKey,
    toHex(set),
  ])
  hints.drop(about, 1000, ignored)
  assertFrame(fixture.sent[1]!, [
    ...head('09 00', fixture.sent[1]!),
    '0c00 00 00',
    '00000000',
    '00100000 00020000',
    hintKey,
  ])
  hints.read(about, 1000, ignored)
  // Ordered after the earlier changes.
  assertFrame(fixture.sent[2]!, [...head('03 01', fixture.sent[2]!), '0c00 00 00', '00000000'.repeat(3), hintKey])
  hints.list({ partition: 7, after: Uint8Array.of(1, 2, 3, 4) }, true, 0x1000, 1000, ignored)
  assertFrame(fixture.sent[3]!, [
    '04 07 0700', // with values, behind a key, this partition alone
    u32(fixture.sent[3]!.i32[1]!),
    'feffffff',
    '00010000', // hints of a page
    '00100000', // bytes of a page
    '0000 0400', // bytes of the prefix, of the key
    '00000000 00000000',
    '0000 0000', // no bounds
    '01020304',
  ])
})
