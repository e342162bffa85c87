import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { emptyNote, type Note, noteBytes } from '../../../src/versions/strong/note.ts'
import { earlierResponse, withoutOldResponses, withResponse } from '../../../src/versions/strong/responses.ts'
import { decodeResponse, type Writer } from '../../../src/versions/strong/step-codec.ts'
import { nowMs, writerOf } from './requests.ts'

/** The response of an operation on an absent key. */
const response = Uint8Array.of(0, 0)

function storing(writers: readonly Partial<Writer>[], bytes: Uint8Array = response): Note {
  return writers.reduce((note: Note, writer) => {
    const next = withResponse(note, writerOf(writer), bytes)
    assert.ok(typeof next !== 'string', String(next))
    return next
  }, emptyNote)
}

/** Returns 'runs', 'stored', or the code of the refusal. */
function fateOf(note: Note, writer: Partial<Writer>, closedMs: number | 'alone' = 0): string {
  const bytes = earlierResponse(note, writerOf(writer), closedMs === 'alone' ? undefined : closedMs)
  if (bytes === undefined) return 'runs'
  const earlier = decodeResponse(bytes)!
  return 'code' in earlier ? earlier.code : 'stored'
}

test('A note keeps only the open responses of a writer, and refuses the sequences before them', () => {
  const note = storing([{ sequence: 1 }, { sequence: 3 }, { sequence: 4, openFrom: 3 }, { sequence: 5, openFrom: 1 }])
  assert.deepEqual(
    [1, 2, 3, 4, 5, 6].map((sequence) => fateOf(note, { sequence })),
    ['ABORTED', 'ABORTED', 'stored', 'stored', 'stored', 'runs'],
  )
  assert.equal(fateOf(note, { id: 2, sequence: 3 }), 'runs')
  assert.equal(fateOf(storing([{ sequence: 1, openFrom: 9 }]), { sequence: 1 }), 'stored')
})

test('A note does not grow with the writes of a client that receives its responses', () => {
  const writes = Array.from({ length: 1000 }, (_, sequence) => ({ sequence, openFrom: sequence }))
  assert.equal(noteBytes(storing(writes)), noteBytes(storing([{}])))
})

test('A note forgets a client after twice the time for repeats, and an idempotency key after its time', () => {
  const note = storing([{}, { id: 2, isKeyed: true }])
  const idsAfter = (ms: number): number[] => withoutOldResponses(note, nowMs + ms).writers.map(({ id }) => id)
  const [clientMs, keyMs] = [2 * Limits.repeatMsMax, Limits.idempotencyMs]
  assert.deepEqual([clientMs, clientMs + 1, keyMs, keyMs + 1].map(idsAfter), [[1, 2], [2], [2], []])
})

test('A request is refused if its response may be forgotten or purged, whatever the clock says', () => {
  const forgetful = withoutOldResponses(storing([{}]), nowMs + 86_400_000)
  for (const [note, closedMs] of [
    [forgetful, 0],
    [emptyNote, nowMs],
  ] as const) {
    const fates = (writer: Partial<Writer>, ...laterMs: number[]): string[] =>
      laterMs.map((ms) => fateOf(note, { ...writer, timeMs: nowMs + ms }, closedMs))
    assert.deepEqual(fates({}, 0, 1), ['NOT_READY', 'runs'])
    assert.deepEqual(fates({ isRepeat: true }, Limits.repeatMsMax, Limits.repeatMsMax + 1), ['NOT_READY', 'runs'])
  }
})

test('A single node whose clock was set back refuses only what a client repeats', () => {
  const note = { ...emptyNote, forgottenMs: nowMs + 3_600_000 }
  assert.deepEqual(
    [{}, { isKeyed: true }, { isRepeat: true }].map((writer) => fateOf(note, writer, 'alone')),
    ['runs', 'runs', 'NOT_READY'],
  )
})

test('A note with too many writers forgets the client that wrote longest ago, and refuses its repeat', () => {
  const clients = Array.from({ length: Limits.noteWritersMax - 1 }, (_, id) => ({ id, timeMs: nowMs + id }))
  const keyed = { id: 9000, isKeyed: true }
  const note = storing([keyed, ...clients, { id: 0, sequence: 2, timeMs: nowMs + 999 }, { id: 9001 }])
  assert.equal(note.writers.length, Limits.noteWritersMax)
  assert.deepEqual(
    [keyed, ...clients.slice(0, 3)].map((writer) => fateOf(note, writer)),
    ['stored', 'stored', 'NOT_READY', 'stored'],
  )
})

test('A note refuses an idempotency key beyond the limit, and still takes other writes', () => {
  const note = storing(Array.from({ length: Limits.idempotencyKeysMax }, (_, id) => ({ id, isKeyed: true })))
  assert.equal(withResponse(note, writerOf({ id: 9000, isKeyed: true }), response), 'TOO_MANY_IDEMPOTENCY_KEYS')
  assert.equal(typeof withResponse(note, writerOf({ id: 9000 }), response), 'object')
})

test('A response that is too large is not stored, but its request still counts once', () => {
  assert.equal(fateOf(storing([{}], new Uint8Array(Limits.storedResponseBytesMax + 1)), {}), 'RESPONSE_LIMIT')
  const largest = new Uint8Array(Limits.storedResponseBytesMax)
  assert.equal(earlierResponse(storing([{}], largest), writerOf(), 0), largest)
})

test('A full note refuses writes until responses are received', () => {
  const large = new Uint8Array(Limits.storedResponseBytesMax)
  const count = Limits.noteBytesMax / large.length - 1
  const note = storing(
    Array.from({ length: count }, (_, index) => ({ sequence: index + 1 })),
    large,
  )
  assert.equal(withResponse(note, writerOf({ sequence: count + 1 }), large), 'OVERLOADED')
  assert.equal(typeof withResponse(note, writerOf({ sequence: count + 1, openFrom: 2 }), large), 'object')
})
