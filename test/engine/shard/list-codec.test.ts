import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { Limits } from '../../../src/config.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import {
  decodeList,
  decodePage,
  encodeList,
  isWithinLimits,
  type ReplicaListRequest,
} from '../../../src/engine/shard/list-codec.ts'
import { readTallies, writeTally } from '../../../src/engine/shard/tally-codec.ts'
import { hex, toHex } from '../../support/bytes.ts'
import { pageResultOf } from '../../support/pages.ts'

const none = new Uint8Array(0)
const plain: ReplicaListRequest = {
  ...{ partitions: [3, 0x104], bucketId: 7, limit: 10, bytesMax: 0x100, withValues: true, isValueless: false },
  ...{ prefix: none, after: undefined, bounds: undefined, liveAtMs: undefined, sole: undefined },
}
const bounds = { from: Uint8Array.of(0xb1), to: Uint8Array.of(0xb2, 0), isReverse: true }
const full = { ...plain, prefix: Uint8Array.of(0xaa), after: Uint8Array.of(0xab), bounds }
const page = {
  entries: Uint8Array.of(0xe1, 0xe2),
  covered: 2,
  end: Uint8Array.of(0xcc),
  checksum: 0x8403_0201,
  skipped: 9,
}

test('A list and its page have a fixed encoding', () => {
  const entry = encodeList({ ...full, liveAtMs: 0x55, sole: { wholePartitions: true } })
  assert.deepEqual([entry.partition, entry.bucketId, entry.bytesMax, toHex(entry.key)], [3, 7, 0x100, 'aa'])
  const keys = '01000000 ab 01000000 b1 02000000 b200'
  assert.equal(toHex(entry.body), hex('17 0200 0300 0401 0a000000 5500000000000000', keys))
  assert.equal(toHex(pageResultOf(page).body), hex('0200 0100 01020384 09000000 cc e1e2'))
})

test('A request for tallies and a tally have a fixed encoding', () => {
  const flagsOf = (tallies: ReplicaListRequest['tallies']): number => encodeList({ ...plain, tallies }).body[0]!
  assert.deepEqual([flagsOf('all'), flagsOf('withoutReserved')], [0x21, 0x61])
  const writer = new ByteWriter()
  const tally = { keys: 3, low: -2, high: 0x0403_0201, withSiblings: 1 }
  writeTally(writer, 0x104, tally)
  assert.equal(toHex(writer.written), hex('0200 10000000 0401 03000000 feffffff 01020304 01000000'))
  writeTally(writer, 0x104, tally)
  assert.deepEqual(
    { ...readTallies(writer.written)!.get(0x104) },
    { keys: 6, low: -4, high: 0x0806_0402, withSiblings: 2 },
  )
  assert.equal(readTallies(writer.written.subarray(0, -1)), undefined)
})

test('decodeList() reverses the encoding, and refuses other lengths and another first partition', () => {
  const valueless = { ...plain, withValues: false, isValueless: true }
  for (const request of [plain, full, valueless, { ...plain, liveAtMs: 2 ** 41, sole: { wholePartitions: false } }]) {
    assert.deepEqual(decodeList(encodeList(request)), request)
    const { body } = encodeList(request)
    for (let bytes = 0; bytes < body.length + 4; bytes++) {
      const entry = encodeList(request).resizeBody(bytes)
      entry.u8.set(body.subarray(0, bytes), entry.bodyStart)
      assert.equal(decodeList(entry) !== undefined, bytes === body.length)
    }
  }
  assert.equal(decodeList(Object.assign(encodeList(plain), { slot: 0 })), undefined)
})

test('isWithinLimits() refuses what no peer may ask', () => {
  const longest = new Uint8Array(Limits.keyBytesMax + 1)
  const refused: readonly Partial<ReplicaListRequest>[] = [
    { limit: 0 },
    { limit: Limits.listLimitMax + 1 },
    { bytesMax: Limits.listResponseBytesMax + 1 },
    { partitions: [0, Limits.partitions] },
    { partitions: [1, 0] },
    { partitions: [1, 1] },
    { after: longest },
    { bounds: { ...bounds, to: new Uint8Array(longest.length + 1) } },
    { sole: { wholePartitions: false } },
  ]
  for (const change of refused) assert.equal(isWithinLimits({ ...full, ...change }), false, Object.keys(change)[0])
  assert.ok(isWithinLimits({ ...full, limit: Limits.listLimitMax, bounds: { ...bounds, to: longest } }))
})

test('decodePage() reverses the encoding, and a page that ends within its head covers nothing', () => {
  const result = pageResultOf(page)
  assert.deepEqual(decodePage(result), page)
  for (let bytes = 0; bytes < 13; bytes++)
    assert.equal(decodePage(new ResponseFrame().createWith(0, result.body.subarray(0, bytes))).covered, 0)
})
