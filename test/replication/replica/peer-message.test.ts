import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ErrorCode, ErrorTable } from '../../../src/base/errors.ts'
import { hintBucketId, Limits } from '../../../src/config.ts'
import {
  decodePeerMessage,
  encodePeerMessage,
  type PeerMessage,
} from '../../../src/replication/replica/peer-message.ts'
import { mergeEntriesMax } from '../../../src/replication/replica/replica.ts'
import { emptyRecord } from '../../../src/storage/portable-record.ts'
import { bytesOf } from '../../support/bytes.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'

const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const bucketId = fc.integer({ min: 0, max: hintBucketId - 1 })
const bytes = fc.uint8Array({ maxLength: 60 })
const key = fc.uint8Array({ minLength: 1, maxLength: 40 })
const node = fc.constantFrom('a', '00000000000000ff', 'node-7')
const durability = fc.constantFrom('sync', 'interval', 'os')
const digest = fc.record({ low: u32, high: u32 })
const head = { requestId: u32, epoch: u32, minEpoch: u32, timeoutMs: u32 }
const purpose = fc.constantFrom('handoff', 'repair')
const code = fc.constantFrom(...(Object.keys(ErrorTable) as ErrorCode[]).filter((each) => each !== 'NOT_LEADER'))
const term = fc.maxSafeNat()
const nodes = fc.array(node, { maxLength: 5 })
const count = fc.integer({ min: 1, max: 10 })
const refusals = fc.array(fc.record({ node, code }), { minLength: 1, maxLength: 3 })
const quorum = fc.record(
  { needed: count, acks: count, replicas: count, refusals },
  { requiredKeys: ['needed', 'acks', 'replicas'] },
)
const outcome = fc.constantFrom('none', 'partial', 'unknown')
const failure = fc.oneof(
  fc.constant(undefined),
  fc.record({ code, outcome, quorum }, { requiredKeys: ['code', 'outcome'] }),
  fc.record({ code: fc.constant('NOT_LEADER'), outcome, term }),
)

const ack = { failure, isDurable: fc.boolean(), isResyncing: fc.boolean(), closedMs: fc.maxSafeNat() }

const mergedEntry = fc.record({
  isDurable: fc.boolean(),
  isResyncing: fc.boolean(),
  hadValue: fc.boolean(),
  closedMs: fc.maxSafeNat(),
  causalContext: fc.option(bytes, { nil: undefined }),
})

const arbitraryMessage = fc
  .oneof(
    fc.record({
      ...head,
      type: fc.constant('write'),
      bucketId,
      versionSetBytesMax: u32,
      durability,
      key,
      mutation: bytes,
    }),
    fc.record({ ...head, ...ack, type: fc.constant('writeResponse'), set: bytes }),
    fc.record({
      ...head,
      type: fc.constant('merge'),
      bucketId,
      isChecked: fc.boolean(),
      durability,
      entries: fc.array(fc.record({ key, set: bytes, term: fc.option(term, { nil: undefined }) }), {
        minLength: 1,
        maxLength: 3,
      }),
      hintFor: fc.option(node, { nil: undefined }),
    }),
    fc.record({ ...head, type: fc.constant('read'), bucketId, key, wantsSet: fc.boolean(), term }),
    fc.record({ ...head, purpose, type: fc.constant('read'), bucketId, key, wantsSet: fc.boolean() }),
    fc.record({ ...head, type: fc.constant('read'), bucketId, key, wantsSet: fc.boolean() }),
    fc.record({
      ...head,
      type: fc.constant('mergeResponse'),
      failure,
      credit: fc.nat(0xffff),
      results: fc.array(
        fc.oneof(
          mergedEntry,
          failure.filter((each) => each !== undefined),
        ),
        { maxLength: 3 },
      ),
    }),
    fc.record({
      ...head,
      type: fc.constant('readResponse'),
      failure,
      bootId: u32,
      isDurable: fc.boolean(),
      digest,
      set: fc.option(bytes, { nil: undefined }),
    }),
    fc.record({
      ...head,
      type: fc.constant('readResponse'),
      failure: fc.constant(undefined),
      bootId: u32,
      isDurable: fc.boolean(),
      digest,
      set: fc.option(bytes, { nil: undefined }),
      promised: term,
    }),
    fc.record({ ...head, type: fc.constant('confirm'), bucketId, digests: bytes }),
    fc.record({ ...head, type: fc.constant('confirmResponse'), failure, isDurable: fc.boolean(), areSame: bytes }),
    fc.record({
      ...head,
      type: fc.constant('forward'),
      bucketId,
      partition: fc.nat(Limits.partitions - 1),
      untilMs: fc.maxSafeNat(),
      term,
      silent: nodes,
      request: bytes,
    }),
    fc.record({
      ...head,
      type: fc.constant('forwardResponse'),
      failure,
      replicas: fc.nat(5),
      acks: nodes,
      response: bytes,
    }),
  )
  .map((message) => structuredClone(message)) as fc.Arbitrary<PeerMessage>

test('decodePeerMessage() reverses encodePeerMessage()', () => {
  fc.assert(
    fc.property(arbitraryMessage, (message) => {
      assert.deepEqual(decodePeerMessage(encodePeerMessage(message)), message)
    }),
    { numRuns: 1000 * scale },
  )
})

test('decodePeerMessage() refuses truncated messages and trailing bytes', () => {
  fc.assert(
    fc.property(arbitraryMessage, (message) => {
      const encoded = encodePeerMessage(message)
      for (let end = 0; end < encoded.length; end++) {
        assert.equal(decodePeerMessage(encoded.slice(0, end)), undefined, `cut at ${end} of ${encoded.length}`)
      }
      assert.equal(decodePeerMessage(Uint8Array.of(...encoded, 0)), undefined)
    }),
    { numRuns: 200 * scale },
  )
})

test('decodePeerMessage() never throws on damaged bytes, and accepted messages can be encoded again', () => {
  fc.assert(
    fc.property(arbitraryMessage, fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 4 }), (message, flips) => {
      const encoded = encodePeerMessage(message)
      for (const [position, flip] of flips) encoded[position % encoded.length]! ^= flip
      const decoded = decodePeerMessage(encoded)
      if (decoded !== undefined) assert.deepEqual(decodePeerMessage(encodePeerMessage(decoded)), decoded)
    }),
    { numRuns: 5000 * scale },
  )
})

const epochs = { epoch: 1, minEpoch: 1 }
const readWithoutKey = { type: 'read', requestId: 1, ...epochs, timeoutMs: 1, bucketId: 1, wantsSet: true } as const

test('decodePeerMessage() refuses false lengths before it allocates memory', () => {
  const encoded = encodePeerMessage({ ...readWithoutKey, key: Uint8Array.of(1) })
  encoded.fill(0xff, 28, 32)
  assert.equal(decodePeerMessage(encoded), undefined)
})

test('decodePeerMessage() refuses empty and oversized keys', () => {
  for (const length of [0, Limits.keyBytesMax + 1]) {
    assert.equal(decodePeerMessage(encodePeerMessage({ ...readWithoutKey, key: new Uint8Array(length) })), undefined)
  }
})

test('decodePeerMessage() refuses oversized merges and invalid hint targets', () => {
  const isTaken = (message: PeerMessage): boolean => decodePeerMessage(encodePeerMessage(message)) !== undefined
  const head = { requestId: 1, ...epochs, timeoutMs: 1 } as const
  const write = {
    type: 'merge',
    ...head,
    bucketId: 1,
    isChecked: false,
    durability: 'sync',
  } as const
  const entry = { key: Uint8Array.of(1), set: new Uint8Array(8) }
  const hasEntries = (length: number): boolean =>
    isTaken({ ...write, entries: Array.from({ length }, () => entry), hintFor: undefined })
  assert.deepEqual([0, 1, mergeEntriesMax, mergeEntriesMax + 1].map(hasEntries), [false, true, true, false])
  const hintFor = (name: string): boolean => isTaken({ ...write, entries: [entry], hintFor: name })
  assert.ok(hintFor('n'.repeat(Limits.hintTargetBytesMax)))
  assert.ok(!hintFor('n'.repeat(Limits.hintTargetBytesMax + 1)))
  assert.ok(!hintFor(''))
})

test('decodePeerMessage() decodes unknown error codes as INTERNAL', () => {
  const encoded = encodePeerMessage({
    type: 'mergeResponse',
    requestId: 1,
    epoch: 1,
    minEpoch: 1,
    timeoutMs: 0,
    failure: { code: 'TIMEOUT', outcome: 'unknown' },
    credit: 0,
    results: [],
  })
  encoded[21] = 'X'.charCodeAt(0)
  const decoded = decodePeerMessage(encoded)
  assert.ok(decoded?.type === 'mergeResponse')
  assert.deepEqual(decoded.failure, { code: 'INTERNAL', outcome: 'unknown' })
})

test('encodePeerMessage() is the protocol between nodes: its bytes never change', () => {
  const hexOf = (message: PeerMessage): string => Buffer.from(encodePeerMessage(message)).toString('hex')
  const common = { requestId: 0x0102_0304, epoch: 5, minEpoch: 4, timeoutMs: 6 }
  const start = '0bTT0000 04030201 05000000 04000000 06000000'
  const expected = (type: string, rest: string): string => (start.replace('TT', type) + rest).replaceAll(' ', '')
  assert.equal(
    hexOf({
      ...common,
      type: 'merge',
      bucketId: 7,
      isChecked: true,
      durability: 'sync',
      entries: [{ key: Uint8Array.of(0xaa), set: Uint8Array.of(0xbb, 0xcc) }],
      hintFor: 'n1',
    }),
    expected('01', '07000000 03 02 0100 01000000 aa 02000000 bbcc 00 02000000 6e31'),
  )
  assert.equal(
    hexOf({ ...common, type: 'read', bucketId: 7, key: Uint8Array.of(0xaa), wantsSet: true }),
    expected('02', '07000000 01 00 0000 01000000 aa'),
  )
  assert.equal(
    hexOf({ ...common, type: 'confirm', bucketId: 7, digests: Uint8Array.of(0xaa) }),
    expected('0d', '07000000 01000000 aa'),
  )
  assert.equal(
    hexOf({ ...common, type: 'confirmResponse', failure: undefined, isDurable: true, areSame: Uint8Array.of(1, 0) }),
    expected('0e', '00 01 02000000 0100'),
  )
  const ofRepair = hexOf({
    ...common,
    purpose: 'repair',
    type: 'read',
    bucketId: 7,
    key: Uint8Array.of(0xaa),
    wantsSet: true,
  })
  assert.equal(ofRepair.slice(0, 8), '0b020200')
  const found = { ...common, type: 'readResponse', failure: undefined, bootId: 8, isDurable: true } as const
  assert.equal(
    hexOf({
      ...common,
      type: 'mergeResponse',
      failure: { code: 'CLOSED', outcome: 'none' },
      credit: 3,
      results: [],
    }),
    expected('03', '06 434c4f534544 00 000000 00 0300 0000'),
  )
  assert.equal(
    hexOf({
      ...common,
      type: 'mergeResponse',
      failure: undefined,
      credit: 0,
      results: [
        { isDurable: true, isResyncing: true, closedMs: 2 ** 32 + 9, causalContext: Uint8Array.of(0xbb) },
        { code: 'CLOSED', outcome: 'none' },
      ],
    }),
    expected('03', '00 0000 0200 00 07 0900000001000000 01000000 bb 06 434c4f534544 00 000000 00'),
  )
  const few = { code: 'CLOSED', outcome: 'partial', quorum: { needed: 3, acks: 1, replicas: 5 } } as const
  assert.equal(
    hexOf({
      ...common,
      type: 'mergeResponse',
      failure: few,
      credit: 3,
      results: [],
    }),
    expected('03', '06 434c4f534544 01 030105 00 0300 0000'),
  )
  assert.equal(
    hexOf({
      ...common,
      type: 'readResponse',
      failure: undefined,
      bootId: 3,
      isDurable: true,
      digest: { low: 1, high: 2 },
      set: undefined,
    }),
    expected('04', '00 03000000 02 01000000 02000000'),
  )
  const entries = Uint8Array.of(0xcc, 0xdd)
  const write = { bucketId: 7, key: Uint8Array.of(0xaa), mutation: Uint8Array.of(0xbb), durability: 'sync' } as const
  assert.equal(
    hexOf({ ...common, ...write, type: 'write', versionSetBytesMax: 0x100 }),
    expected('0b', '07000000 00010000 02 01000000 aa 01000000 bb'),
  )
  const named = { type: 'writeResponse', failure: undefined, closedMs: 2 ** 32 + 9, set: Uint8Array.of(0xcc) } as const
  assert.equal(
    hexOf({ ...common, ...named, isDurable: true, isResyncing: false }),
    expected('0c', '00 01 0900000001000000 01000000 cc'),
  )
  assert.equal(
    hexOf({ ...common, ...named, isDurable: false, isResyncing: true }),
    expected('0c', '00 02 0900000001000000 01000000 cc'),
  )
  const term = 2 ** 32 + 9
  const ofKey = { ...common, bucketId: 7, key: Uint8Array.of(0xaa), term }
  assert.equal(
    hexOf({ ...ofKey, type: 'read', wantsSet: true }),
    expected('02', '07000000 03 00 0000 01000000 aa 0900000001000000'),
  )
  assert.equal(
    hexOf({
      ...ofKey,
      type: 'merge',
      isChecked: false,
      durability: 'sync',
      entries: [{ ...ofKey, set: entries }],
      hintFor: undefined,
    }),
    expected('01', '07000000 00 02 0100 01000000 aa 02000000 ccdd 01 0900000001000000'),
  )
  assert.equal(
    hexOf({ ...found, digest: { low: 1, high: 2 }, set: undefined, promised: term }),
    expected('04', '00 08000000 06 01000000 02000000 0900000001000000'),
  )
  assert.equal(
    hexOf({
      ...common,
      type: 'forward',
      bucketId: 7,
      partition: 0x102,
      untilMs: 8,
      term,
      silent: ['n1'],
      request: entries,
    }),
    expected('05', '07000000 0201 0800000000000000 0900000001000000 01 02000000 6e31 02000000 ccdd'),
  )
  const leaderResponse = { ...common, type: 'forwardResponse', replicas: 3, acks: ['n1'], response: entries } as const
  assert.equal(hexOf({ ...leaderResponse, failure: undefined }), expected('06', '00 03 01 02000000 6e31 02000000 ccdd'))
  assert.equal(
    hexOf({ ...leaderResponse, failure: { code: 'NOT_LEADER', outcome: 'none', term }, acks: [] }),
    expected('06', '0a 4e4f545f4c4541444552 00 000000 00 0900000001000000 03 00 02000000 ccdd'),
  )
})

const forward = {
  ...epochs,
  type: 'forward',
  requestId: 1,
  timeoutMs: 1,
  bucketId: 1,
  partition: 0,
  untilMs: 0,
  term: 0,
  silent: [],
  request: new Uint8Array(0),
} as const

test("decodePeerMessage() takes no message about a bucket that is another node's own", () => {
  const head = { requestId: 1, epoch: 1, minEpoch: 1, timeoutMs: 1000, key: bytesOf('key') }
  const isTaken = (bucketId: number): readonly boolean[] => {
    const write = {
      isChecked: false,
      durability: 'sync',
      entries: [{ ...head, set: emptyRecord }],
      hintFor: undefined,
    } as const
    const mutation = new Uint8Array(0)
    return [
      encodePeerMessage({ ...head, ...write, type: 'merge', bucketId }),
      encodePeerMessage({ ...head, type: 'write', bucketId, durability: 'sync', versionSetBytesMax: 1, mutation }),
      encodePeerMessage({ ...head, type: 'read', bucketId, wantsSet: true }),
      encodePeerMessage({ ...forward, bucketId }),
    ].map((bytes) => decodePeerMessage(bytes) !== undefined)
  }
  assert.deepEqual(isTaken(hintBucketId - 1), [true, true, true, true])
  assert.deepEqual(isTaken(hintBucketId), [false, false, false, false])
  assert.deepEqual(isTaken(0xffff_ffff), [false, false, false, false])
})

test('decodePeerMessage() refuses a forwarded request for a partition that does not exist', () => {
  const typeAt = (partition: number) => decodePeerMessage(encodePeerMessage({ ...forward, partition }))?.type
  assert.deepEqual([typeAt(Limits.partitions - 1), typeAt(Limits.partitions)], ['forward', undefined])
})
