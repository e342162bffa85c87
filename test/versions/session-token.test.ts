import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SipHash } from '../../src/base/siphash.ts'
import { Limits } from '../../src/config.ts'
import {
  afterRead,
  afterWrite,
  decodeSession,
  dotsPerKeyMax,
  encodeSession,
  joinSessions,
  newSession,
  requirementOf,
  type SeenKey,
  type Session,
  sessionHashOf,
  sessionTokenBytesMax,
} from '../../src/versions/session-token.ts'
import { counterMax, emptyVersionSet, sync, type VersionSet } from '../../src/versions/version-set.ts'
import { toHex } from '../support/bytes.ts'
import { fc } from '../support/property.ts'
import { scale } from '../tier.ts'
import { update, versionOf } from './sets.ts'

const siphash = new SipHash(Uint8Array.from({ length: 16 }, (_, index) => index))
const actors = { lowOf: (index: number) => index + 1, highOf: (index: number) => (index % 2 === 0 ? 0x80000000 : 7) }
const hash = sessionHashOf(siphash, 7, new TextEncoder().encode('user:42'))

/** Returns a key after writes that replace each other. */
function writtenBy(...dots: readonly (readonly [actor: number, counter: number])[]): VersionSet {
  return dots.reduce((set, [actor, counter]) => update(set, undefined, versionOf(actor, counter)), emptyVersionSet)
}

const dotOf = (actor: number, counter: number) => ({
  high: actors.highOf(actor),
  low: actors.lowOf(actor),
  counter,
})

function decoded(token: Uint8Array): Session {
  const session = decodeSession(siphash, token)
  assert.ok(typeof session !== 'string', `Refused: ${session}`)
  return session
}

test('encodeSession() writes a stable format', () => {
  const keys: SeenKey[] = [
    { hash: { low: 1, high: 2 }, dots: [dotOf(0, counterMax), dotOf(1, 5)], isOnMajority: true, mayBeMore: false },
    { hash, dots: [dotOf(1, 2 ** 40 + 9)], isOnMajority: false, mayBeMore: true },
  ]
  const expected = [
    '02 02 02 02 09000000 03000000 00010000',
    '02000000 07000000',
    '01000000 00000080',
    '01000000 02000000 12 01 ffffffff ffff 00 05000000 0000',
    '1a54d0fc 5656da9f 21 00 09000000 0001',
    'a7253e8b6e288ab6',
  ]
  const token = toHex(encodeSession(siphash, { epoch: 9, latestUs: 2 ** 40 + 3, dropped: 'onFew', keys }))
  assert.equal(token, expected.join('').replaceAll(' ', ''))
  assert.equal(toHex(encodeSession(siphash, newSession(1))), '020000000100000000000000000000004bc3fa8bd0bcf7fa')
})

const arbitraryDots = fc
  .uniqueArray(fc.record({ actor: fc.nat(40), counter: fc.integer({ min: 1, max: counterMax }) }), {
    selector: ({ actor }) => actor,
    minLength: 1,
    maxLength: dotsPerKeyMax,
  })
  .map((dots) => dots.map(({ actor, counter }) => dotOf(actor, counter)))
const arbitraryKey = fc.record(
  {
    hash: fc.record({ low: fc.nat(200), high: fc.nat(1) }, { noNullPrototype: true }),
    dots: arbitraryDots,
    isOnMajority: fc.boolean(),
    mayBeMore: fc.constant(false),
  },
  { noNullPrototype: true },
)
const arbitrarySession = fc
  .uniqueArray(arbitraryKey, { selector: ({ hash: { low, high } }) => `${low} ${high}`, maxLength: 120 })
  .chain((keys) =>
    fc.record(
      { epoch: fc.nat(), latestUs: fc.maxSafeNat(), dropped: fc.constant('nothing' as const), keys: fc.constant(keys) },
      { noNullPrototype: true },
    ),
  )

test('decodeSession() restores the session, and dropped keys are read from more replicas', () => {
  fc.assert(
    fc.property(arbitrarySession, fc.integer({ min: 48, max: sessionTokenBytesMax }), (session, bytesMax) => {
      const token = encodeSession(siphash, session, bytesMax)
      assert.ok(token.length <= bytesMax)
      const back = decoded(token)
      assert.deepEqual([back.epoch, back.latestUs], [session.epoch, session.latestUs])
      for (const key of session.keys) {
        const kept = back.keys.find(({ hash: { low, high } }) => low === key.hash.low && high === key.hash.high)
        const need = requirementOf(back, key.hash)
        if (kept !== undefined) assert.deepEqual([need.dots, need.level], [key.dots, 'one'])
        else assert.ok(need.level === 'all' || (need.level === 'quorum' && key.isOnMajority))
      }
    }),
    { numRuns: 300 * scale },
  )
})

test('decodeSession() rejects damaged tokens and tokens of another cluster', () => {
  const session = afterWrite(newSession(3), hash, writtenBy([0, 5]), actors, true)
  const token = encodeSession(siphash, session)
  for (let end = 0; end < token.length; end++)
    assert.equal(typeof decodeSession(siphash, token.slice(0, end)), 'string')
  assert.equal(decodeSession(siphash, Uint8Array.of(...token, 0)), 'code')
  for (let bit = 0; bit < token.length * 8; bit++) {
    const changed = token.slice()
    changed[bit >> 3]! ^= 1 << (bit & 7)
    assert.equal(typeof decodeSession(siphash, changed), 'string')
  }
  assert.equal(decodeSession(new SipHash(new Uint8Array(16)), token), 'code')
  assert.equal(decodeSession(siphash, new Uint8Array(sessionTokenBytesMax + 1)), 'length')
  assert.equal(sessionTokenBytesMax, Limits.sessionBytesMax)
})

test('afterWrite() keeps earlier dots that the new write does not replace', () => {
  let session = afterWrite(newSession(1), hash, writtenBy([0, 5]), actors, true)
  assert.deepEqual(requirementOf(session, hash), { dots: [dotOf(0, 5)], level: 'one' })
  // This replica had missed the first write.
  session = afterWrite(session, hash, writtenBy([1, 3]), actors, true)
  assert.deepEqual(requirementOf(session, hash).dots, [dotOf(1, 3), dotOf(0, 5)])
  const both = sync(writtenBy([0, 5]), writtenBy([1, 3]))
  assert.deepEqual(requirementOf(afterRead(session, hash, both, actors, true), hash).dots, [dotOf(0, 5), dotOf(1, 3)])
  // A write that replaced both is enough.
  const after = writtenBy([0, 5], [1, 3], [2, 1])
  assert.deepEqual(requirementOf(afterWrite(session, hash, after, actors, true), hash).dots, [dotOf(2, 1)])
  assert.deepEqual(afterRead(session, hash, emptyVersionSet, actors, true).keys, [])
})

test('After a write, a key dropped from the token still needs all replicas until the next read', () => {
  const long: Session = { epoch: 1, latestUs: 0, dropped: 'onFew', keys: [] }
  const written = afterWrite(long, hash, writtenBy([0, 5]), actors, true)
  assert.deepEqual(requirementOf(written, hash), { dots: [dotOf(0, 5)], level: 'all' })
  assert.equal(requirementOf(afterRead(written, hash, writtenBy([0, 5]), actors, false), hash).level, 'one')
})

test('joinSessions() covers everything that either session saw, including dropped keys', () => {
  const one = afterRead(newSession(4), hash, writtenBy([0, 5]), actors, true)
  const other = afterRead(newSession(2), hash, writtenBy([0, 4], [1, 1]), actors, false)
  const joined = joinSessions(one, other)
  assert.deepEqual(requirementOf(joined, hash), { dots: [dotOf(0, 5), dotOf(1, 1)], level: 'one' })
  assert.deepEqual([joined.epoch, joined.keys.length, joined.keys[0]!.isOnMajority], [2, 1, false])
  const long: Session = { epoch: 1, latestUs: 0, dropped: 'onMajority', keys: [] }
  for (const both of [joinSessions(long, one), joinSessions(one, long)]) {
    assert.deepEqual(requirementOf(both, hash), { dots: [dotOf(0, 5)], level: 'quorum' })
  }
})

test('A session remembers the time of the latest blind write that it has seen, of any key', () => {
  const blindAt = (timeUs: number): VersionSet => ({ ...writtenBy([0, 5]), cutoff: { timeUs, id: 1 } })
  const read = afterRead(newSession(1), hash, blindAt(70), actors, true)
  assert.equal(read.latestUs, 70)
  assert.equal(afterWrite(read, { low: 1, high: 1 }, blindAt(60), actors, true).latestUs, 70)
  const written = afterWrite(read, hash, blindAt(80), actors, true)
  assert.deepEqual([joinSessions(read, written).latestUs, joinSessions(written, read).latestUs], [80, 80])
  const { keys, latestUs } = decoded(encodeSession(siphash, written, 32))
  assert.deepEqual([keys, latestUs], [[], 80], 'It outlasts the keys')
})

test('A key with more siblings than a session token can hold is read from all replicas', () => {
  const set = Array.from({ length: dotsPerKeyMax + 1 }, (_, actor) => writtenBy([actor, 1])).reduce(sync)
  const session = decoded(encodeSession(siphash, afterRead(newSession(1), hash, set, actors, false)))
  const { dots, level } = requirementOf(session, hash)
  assert.deepEqual([dots.length, level], [dotsPerKeyMax, 'all'])
})

test('A session token holds at least 60 keys', () => {
  let session = newSession(1)
  for (let key = 0; key < 300; key++) {
    session = afterRead(session, { low: key, high: 0 }, writtenBy([key % 3, 1000 + key]), actors, true)
  }
  const { keys, dropped } = decoded(encodeSession(siphash, session))
  assert.ok(keys.length >= 60, `${keys.length} keys`)
  assert.equal(keys[0]!.hash.low, 299, 'The latest are kept')
  assert.equal(dropped, 'onMajority')
})
