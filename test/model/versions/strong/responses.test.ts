import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits, Limits } from '../../../../src/config.ts'
import {
  emptyKeyMetadata,
  type KeyMetadata,
  metadataBytes,
} from '../../../../src/model/versions/strong/key-metadata.ts'
import { decodeResponse, type Writer } from '../../../../src/model/versions/strong/request-codec.ts'
import {
  earlierResponse,
  withoutExcessResponses,
  withoutOldResponses,
  withResponse,
} from '../../../../src/model/versions/strong/responses.ts'
import { nowMs, writerOf } from './requests.ts'

/** The response of an operation on an absent key. */
const response = Uint8Array.of(0, 0)
const keyed = { id: 2, recordKey: Uint8Array.of(1) }

function storing(writers: readonly Partial<Writer>[], bytes: Uint8Array = response): KeyMetadata {
  return writers.reduce((metadata: KeyMetadata, writer) => {
    const next = withResponse(metadata, writerOf(writer), bytes)
    assert.ok(typeof next !== 'string', String(next))
    return next
  }, emptyKeyMetadata)
}

/** Returns 'runs', 'stored', or the code of the refusal. */
function fateOf(metadata: KeyMetadata, writer: Partial<Writer>, closedMs: number | 'alone' = 0): string {
  const bytes = earlierResponse(metadata, writerOf(writer), closedMs === 'alone' ? undefined : closedMs)
  if (bytes === undefined) return 'runs'
  const earlier = decodeResponse(bytes)!
  return 'code' in earlier ? earlier.code : 'stored'
}

test('A reply cache keeps only the open responses of a writer, and refuses the sequences before them', () => {
  const metadata = storing([
    { sequence: 1 },
    { sequence: 3 },
    { sequence: 4, openFrom: 3 },
    { sequence: 5, openFrom: 1 },
  ])
  assert.deepEqual(
    [1, 2, 3, 4, 5, 6].map((sequence) => fateOf(metadata, { sequence })),
    ['ABORTED', 'ABORTED', 'stored', 'stored', 'stored', 'runs'],
  )
  assert.equal(fateOf(metadata, { id: 2, sequence: 3 }), 'runs')
  assert.equal(fateOf(storing([{ sequence: 1, openFrom: 9 }]), { sequence: 1 }), 'stored')
})

test('A reply cache does not grow with the writes of a client that receives its responses', () => {
  const writes = Array.from({ length: 1000 }, (_, sequence) => ({ sequence, openFrom: sequence }))
  assert.equal(metadataBytes(storing(writes)), metadataBytes(storing([{}])))
})

test('A reply cache forgets a client after twice the time for repeats, and an idempotency key after its time', () => {
  const metadata = storing([{}, keyed])
  const idsAfter = (ms: number): number[] => withoutOldResponses(metadata, nowMs + ms).replyCache.map(({ id }) => id)
  const [clientMs, keyMs] = [2 * Limits.repeatMsMax, BucketLimits.idempotencyMs]
  assert.deepEqual([clientMs, clientMs + 1, keyMs, keyMs + 1].map(idsAfter), [[1, 2], [2], [2], []])
})

test('A request is refused if its response may be forgotten or purged, whatever the clock says', () => {
  const forgetful = withoutOldResponses(storing([{}]), nowMs + 86_400_000)
  for (const [metadata, closedMs] of [
    [forgetful, 0],
    [emptyKeyMetadata, nowMs],
  ] as const) {
    const fates = (writer: Partial<Writer>, ...laterMs: number[]): string[] =>
      laterMs.map((ms) => fateOf(metadata, { ...writer, timeMs: nowMs + ms }, closedMs))
    assert.deepEqual(fates({}, 0, 1), ['NOT_READY', 'runs'])
    assert.deepEqual(fates({ isRepeat: true }, Limits.repeatMsMax, Limits.repeatMsMax + 1), ['NOT_READY', 'runs'])
  }
})

test('A single node whose clock was set back refuses only what a client repeats', () => {
  const metadata = { ...emptyKeyMetadata, forgottenMs: nowMs + 3_600_000 }
  assert.deepEqual(
    [{}, keyed, { isRepeat: true }].map((writer) => fateOf(metadata, writer, 'alone')),
    ['runs', 'runs', 'NOT_READY'],
  )
})

test('A reply cache forgets the clients that wrote longest ago, and refuses their repeats', () => {
  const clients = Array.from({ length: 1500 }, (_, id) => ({ id, timeMs: nowMs + id }))
  const metadata = withoutExcessResponses(
    storing([...clients, { id: 0, sequence: 2, timeMs: nowMs + 1500 }]),
    new Set([2]),
  )
  assert.ok(metadataBytes(metadata) < 1.25 * BucketLimits.olderResponsesBytesMax, `${metadataBytes(metadata)} bytes`)
  assert.deepEqual(
    [...clients.slice(0, 3), clients.at(-100)!].map((writer) => fateOf(metadata, writer)),
    ['stored', 'NOT_READY', 'stored', 'stored'],
  )
})

test('A reply cache keeps all open responses of its latest writers, up to their common limit', () => {
  const large = new Uint8Array(BucketLimits.storedResponseBytesMax)
  const busy = (writers: number, open: number): Partial<Writer>[] =>
    Array.from({ length: writers * open }, (_, at) => ({ id: Math.floor(at / open), sequence: 1 + (at % open) }))
  const keptOf = (metadata: KeyMetadata): number => withoutExcessResponses(metadata, new Set()).replyCache.length
  assert.equal(keptOf(storing(busy(BucketLimits.recentWritersMax + 1, 300))), BucketLimits.recentWritersMax)
  assert.equal(keptOf(storing(busy(8, 20), large)), 3)
})

test('A late first attempt is told a time that is later than those of all writers', () => {
  const metadata = { ...storing([{ id: 2, timeMs: nowMs + 9 }]), forgottenMs: nowMs }
  assert.partialDeepStrictEqual(decodeResponse(earlierResponse(metadata, writerOf(), 0)!), { closedMs: nowMs + 9 })
})

test('An idempotency record stores a response of any size, and refuses other requests', () => {
  const large = new Uint8Array(2 * BucketLimits.recentResponsesBytesMax)
  const metadata = withoutExcessResponses(storing([keyed], large), new Set())
  assert.equal(earlierResponse(metadata, writerOf(keyed), 0), large)
  assert.equal(fateOf(metadata, { ...keyed, id: 3 }), 'IDEMPOTENCY_KEY_REUSED')
})

test('A response that is too large is not stored, but its request still counts once', () => {
  assert.equal(fateOf(storing([{}], new Uint8Array(BucketLimits.storedResponseBytesMax + 1)), {}), 'RESPONSE_LIMIT')
  const largest = new Uint8Array(BucketLimits.storedResponseBytesMax)
  assert.equal(earlierResponse(storing([{}], largest), writerOf(), 0), largest)
})

test('A reply cache refuses a writer with too many open responses, until it has received some', () => {
  const large = new Uint8Array(BucketLimits.storedResponseBytesMax)
  const count = BucketLimits.recentResponsesBytesMax / large.length - 1
  const metadata = storing(
    Array.from({ length: count }, (_, index) => ({ sequence: index + 1 })),
    large,
  )
  assert.equal(withResponse(metadata, writerOf({ sequence: count + 1 }), large), 'OVERLOADED')
  assert.equal(typeof withResponse(metadata, writerOf({ sequence: count + 1, openFrom: 2 }), large), 'object')
})
