/** Golden vectors of what nodes send each other. They are frozen: see CONTRIBUTING.md. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { encodeReceipt, ReceiptCache, ReceiptUse } from '../../../src/cluster/receipts.ts'
import { hintBucketId, Limits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { FrameWriter, packetHeaderBytes, ReceivedPacket } from '../../../src/engine/frames/packet.ts'
import { RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { summarizeRecord, summarizeSet } from '../../../src/engine/frames/write-summary.ts'
import { ByteRange } from '../../../src/engine/storage/byte-range.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { RecordCursor } from '../../../src/engine/storage/record-cursor.ts'
import { fuzz } from '../../fuzz/fuzzing.ts'
import { setOf, versionOf } from '../../model/versions/sets.ts'
import { putOf, writerOf } from '../../model/versions/strong/requests.ts'
import { hex, toBytes, toHex } from '../../support/bytes.ts'
import { digestOfDot } from '../../support/engine/dot-digest.ts'
import { applyEntry, bytesOfFrame, entryOf, mergeEntry, writeEntry } from '../../support/engine/request-frames.ts'

const key = toBytes('key-1')
const none = new Uint8Array(0)
const actors = { lowOf: () => 0xa1, highOf: () => 0xa2 }
const stamp = { timeUs: 0x1f400, id: 0x52 }
const content = { value: toBytes('v'), contentType: 'application/json', expiresAtMs: 0x61 }
const set = {
  ...setOf([versionOf(0, 9, { ...content, stamp, isBlind: true })], [{ actor: 0, counter: 9 }]),
  lastBlindStamp: stamp,
}
const record = encodeSet(set, actors).slice()
const stampHex = '00f4010000000000 5200000000000000'
const recordHex = `34000000 0600 0000 00000000 bd 05 0000 09000000 0000 00 00 6100000000000000 ${stampHex} 76000000 a1000000 a2000000`

const fields = {
  id: 1,
  bucketId: 7,
  level: 2,
  durability: 'sync',
  minEpoch: 3,
  bytesMax: 0x100,
  deadline: 0x44,
  user: 5,
  began: 6,
  keyHash: 8,
  settingsHash: 9,
  silent: 0xa,
  stepKind: 0xb,
  term: 2 ** 40,
} as const
const head = (kind: string, keyBytesAndFlags: string, bodyBytes: string): string =>
  `${kind} 22 e500 01000000 07000000 08000000 00010000 ${keyBytesAndFlags} ${bodyBytes}000000 44000000 05000000 06000000 0000000000010000 03000000 09000000 0a00 0b00 6b65792d31000000`

const receipt = encodeReceipt(4, 3, 1, true, [
  { node: 'n1', isFallback: false, isDurable: true },
  { node: 'n2', isFallback: true, isDurable: false },
])
const result = new ResponseFrame()
  .createWith(ResponseFlag.durable | ResponseFlag.conflict, toBytes('abc'))
  .setReceipt(receipt)
Object.assign(result, { id: 2, closedMs: 2 ** 40 + 4, term: 5, bootId: 6 })
const error = new SunwiseError('NOT_LEADER', 'ä', { outcome: 'none', extra: { term: 5 } })
const failure = new ResponseFrame().createFailure(error, error.message)
const writer = writerOf({ id: 0x71, sequence: 0x73, openFrom: 0x72, timeMs: 0x74 })

const golden: readonly (readonly [RequestFrame | ResponseFrame, string])[] = [
  [
    entryOf(FrameKind.read, key, toBytes('low.highepoc'), {
      ...fields,
      flags: RequestFlag.hasDigest | RequestFlag.inTerm,
    }),
    `${head('01', '05c00000', '0c')} 6c6f772e 68696768 65706f63`,
  ],
  [entryOf(FrameKind.prepare, key, none, { ...fields, flags: RequestFlag.repair }), head('02', '05100000', '00')],
  [
    writeEntry(key, 0, { operand: toBytes('v'), contentType: '', stamp, isBlind: true }, { ...fields, flags: 0 }),
    `${head('03', '05000000', '28')} 01 00 0300 01000000 0000000000000000 00000000 76000000 ${stampHex}`,
  ],
  [
    applyEntry(
      { writer, operations: [putOf('key-1', 'v')] },
      { ...fields, flags: RequestFlag.mayGrow | RequestFlag.ignoresClock },
    ),
    hex(
      head('04', '05000c00', '40'),
      '01000000 18000000 7100000000000000 7300000000000000 7200000000000000 7400000000000000',
      '01 00 0000 01000000 0000000000000000 00000000 76000000',
    ),
  ],
  [
    mergeEntry(key, record, { ...fields, flags: RequestFlag.checked | RequestFlag.handoff }),
    `${head('05', '05200100', '3c')} ${recordHex}`,
  ],
  [
    mergeEntry(key, Buffer.concat([record, toBytes('n1')]), { ...fields, flags: RequestFlag.hint }),
    `${head('05', '05000200', '3e')} ${recordHex} 6e310000`,
  ],
  [entryOf(FrameKind.takeOver, key, none, fields), head('06', '05000000', '00')],
  [entryOf(FrameKind.edit, key, none, fields), head('07', '05000000', '00')],
  [entryOf(FrameKind.read, key, none, { ...fields, flags: RequestFlag.digestOnly }), head('01', '05002000', '00')],
  [
    result,
    hex(
      '80 00 1100 02000000 03000000 1c000000 0400000000010000 0500000000000000 06000000 61626300',
      '883f2bea 04000000 03 01 01 02 02 02000000 6e31 01 02000000 6e32 0000', // receipt
    ),
  ],
  [
    failure,
    `81 00 0000 00000000 29000000 ${'00'.repeat(24)} ${toHex(toBytes('["NOT_LEADER","none","\\u00e4",{"term":5}]'))} 000000`,
  ],
]

function packetOf(...frames: readonly (RequestFrame | ResponseFrame)[]): Uint8Array {
  const packet = new FrameWriter()
  packet.begin(8, 2 ** 40 + 0.5, 0x11)
  for (const frame of frames) frame.copyTo(packet.append(frame.bytes))
  return packet.written.slice()
}

function framesOf(packet: ReceivedPacket): (RequestFrame | ResponseFrame)[] {
  const frames: (RequestFrame | ResponseFrame)[] = []
  for (let frame = packet.next(); frame !== undefined; frame = packet.next()) {
    frames.push(frame instanceof RequestFrame ? new RequestFrame().copy(frame) : new ResponseFrame().copy(frame))
  }
  return frames
}

const whole = packetOf(...golden.map(([frame]) => frame))

test('Packet: every kind of frame between nodes has a fixed encoding', () => {
  for (const [frame, bytes] of golden) assert.equal(toHex(bytesOfFrame(frame)), hex(bytes))
  assert.equal(toHex(whole), hex('0a000000 08000000 0000000000010000 11000000', ...golden.map(([, bytes]) => bytes)))
  const flags = (names: string) => Object.fromEntries(names.split(' ').map((name, bit) => [name, 1 << bit]))
  assert.partialDeepStrictEqual(ResponseFlag, flags('durable hadValue resyncing same conflict response mayHaveApplied'))
})

test('ReceivedPacket: returns the header and the frames that were written', () => {
  const packet = new ReceivedPacket()
  assert.ok(packet.load(Uint8Array.of(0xee, ...whole), 1))
  assert.deepEqual([packet.epoch, packet.beganAtMs, packet.hasRequests, packet.hasResults], [8, 2 ** 40, true, true])
  const frames = framesOf(packet)
  assert.deepEqual(packetOf(...frames), whole)
  const [entry, acked, failed] = [frames[0], frames.at(-2), frames.at(-1)] as [
    RequestFrame,
    ResponseFrame,
    ResponseFrame,
  ]
  const { began, ...others } = fields
  for (const [name, value] of Object.entries({ ...others, durability: 2, key }))
    assert.deepEqual(entry[name as 'id'], value, name)
  assert.equal(entry.beganMs(0), began)
  assert.equal(packet.timeoutMsOf(entry), 0x33)
  assert.deepEqual([acked.closedMs, acked.term, acked.bootId], [2 ** 40 + 4, 5, 6])
  assert.deepEqual(new ReceiptCache().of(acked.receiptIn(new ByteRange())).receiptFor(ReceiptUse.read, 1), {
    ...{ acks: 1, replicas: 3, degraded: true, durable: false, epoch: 4, siblings: 1, repaired: 1 },
    nodes: [
      { node: 'n1', isFallback: false, isDurable: true },
      { node: 'n2', isFallback: true, isDurable: false },
    ],
  })
  assert.deepEqual(failed.orError(), error)
})

test('ReceivedPacket: refuses a packet with a frame that no peer may send', () => {
  const changed = (change: Partial<RequestFrame>, ofKey = key): RequestFrame =>
    Object.assign(entryOf(FrameKind.read, ofKey, none), change)
  const refused = {
    'another version': whole.with(0, 1),
    'a missing end': whole.subarray(0, -4),
    'a short header': whole.subarray(0, packetHeaderBytes - 1),
    'a step': packetOf(changed({ kind: FrameKind.step })),
    'no kind': packetOf(changed({ kind: 0 })),
    'a notice': packetOf(Object.assign(new ResponseFrame().create(0, 0), { kind: FrameKind.notification })),
    'the slot of another key': packetOf(changed({ slot: 1 })),
    'a list in no slot': packetOf(changed({ kind: FrameKind.list, slot: Limits.slots })),
    'a flag of the node': packetOf(changed({ flags: RequestFlag.repeat })),
    'an unknown durability': packetOf(changed({ durability: 3 })),
    'a term that is too high': packetOf(changed({ term: 2 ** 53 })),
    'an empty key': packetOf(changed({}, none)),
    'a long key': packetOf(changed({}, new Uint8Array(Limits.keyBytesMax + 1))),
    'a reserved bucket': packetOf(entryOf(FrameKind.read, key, none, { bucketId: hintBucketId })),
  }
  for (const [name, bytes] of Object.entries(refused)) assert.equal(new ReceivedPacket().load(bytes), false, name)
  assert.ok(new ReceivedPacket().load(packetOf(changed({}, new Uint8Array(Limits.keyBytesMax)))))
})

test('ResponseFrame: a failure that this release does not know is INTERNAL, with an unknown outcome', () => {
  const unknown = new ResponseFrame()
    .createFailure({ code: 'toString', outcome: 'newer', extra: undefined } as never)
    .orError()
  assert.ok(unknown instanceof SunwiseError)
  assert.deepEqual([unknown.code, unknown.outcome], ['INTERNAL', 'unknown'])
})

test('Write summary: has a fixed encoding, which is the same for a cursor and for a decoded set', () => {
  const cursor = new RecordCursor()
  assert.ok(cursor.loadPortable(record, new Int32Array(record.buffer), 0, record.length))
  const { low, high } = digestOfDot(0xa1, 0xa2, 9, false)
  const etag = toHex(new Uint8Array(Uint32Array.of(low, high).buffer))
  const expected = hex(
    `01000000 ${etag} 6100000000000000 8000000000000000`,
    `03 0e00 0100 ${stampHex} a1000000 a2000000 090000000000 6b`,
  )
  const entry = new RequestFrame().create(FrameKind.write, 1, Uint8Array.of(0x6b), 0)
  entry.slot = 14 * (Limits.slots / Limits.partitions)
  assert.equal(toHex(summarizeRecord(new ResponseFrame(), entry, cursor, true).body), expected)
  assert.equal(
    toHex(summarizeSet(new ResponseFrame(), entry, set, actors, set.versions, set.versions[0]).body),
    expected,
  )
})

fuzz('a packet of any bytes is refused, or has frames, failures and receipts that can be read', () => {
  const packet = new ReceivedPacket()
  const receipts = new ReceiptCache()
  return {
    inputs: [whole, packetOf(result, failure), ...golden.map(([frame]) => packetOf(frame))],
    words: ['null', '[]', '{}', '"__proto__"', ',', '"'],
    check: (input) => {
      if (!packet.load(input)) return false
      let bytes = packetHeaderBytes
      for (let frame = packet.next(); frame !== undefined; frame = packet.next()) {
        bytes += frame.bytes
        assert.ok(frame.bodyStart + frame.body.length <= bytes && frame.body.length === frame.bodyBytes)
        if (frame instanceof RequestFrame) assert.ok(packet.timeoutMsOf(frame) > 0)
        else {
          assert.equal(frame.orError() instanceof SunwiseError, frame.kind === FrameKind.failure)
          const [cached, fresh] = [receipts, new ReceiptCache()].map((cache) =>
            cache.of(frame.receiptIn(new ByteRange())),
          )
          assert.deepEqual(cached!.receiptFor(ReceiptUse.read, 1), fresh!.receiptFor(ReceiptUse.read, 1))
        }
      }
      assert.equal(bytes, input.length)
      return true
    },
  }
})
