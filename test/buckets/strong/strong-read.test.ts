import assert from 'node:assert/strict'
import { test } from 'node:test'
import { putTwoWords } from '../../../src/base/bytes.ts'
import { firstTerm, nextTerm } from '../../../src/buckets/strong/term.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { digestBytes, RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import type { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { ResponseFlag } from '../../../src/engine/frames/response-frame.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { emptyKeyMetadata, encodeKeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import { add, emptyVersionSet } from '../../../src/model/versions/version-set.ts'
import { CoordinatorFixture, failure, resultOf } from '../coordinator-fixture.ts'

const [early, late, ofNextStage] = [nextTerm(firstTerm(1), 0), nextTerm(firstTerm(1) + 16, 1), firstTerm(2)]
const strongOf = (counter: number, term: number, flags = 0): ResponseFrame => {
  const actors = new ActorRegistry()
  const value = { tombstone: false, expiresAtMs: 0, contentType: 'text/plain', value: new Uint8Array(1) }
  const version = {
    actor: actors.indexOf(1, 1),
    counter,
    stamp: { timeUs: early, id: counter },
    isBlind: true,
    ...value,
  }
  const metadata = encodeKeyMetadata(emptyKeyMetadata)
  return Object.assign(resultOf(flags, encodeSet({ ...add(emptyVersionSet, version), metadata }, actors)), { term })
}
const { chosen } = ResponseFlag

test('Reads: a strong record of an earlier term needs the proof of an agreeing replica, and no later stage', () => {
  const cases = [
    ['proof', strongOf(1, late), strongOf(1, late, chosen)],
    ['leader', strongOf(1, late), strongOf(1, late)],
    ['leader', strongOf(1, ofNextStage), strongOf(1, late, chosen)],
    ['leader', strongOf(1, late, chosen), strongOf(2, late), strongOf(2, late)],
    ['proof', strongOf(1, late), strongOf(2, late), strongOf(2, late, chosen)],
  ] as const
  for (const [expected, ...results] of cases) {
    const fixture = new CoordinatorFixture('elsewhere')
    fixture.bucket = { ...fixture.bucket, consistency: 'strong' }
    fixture.get()
    for (const [at, result] of results.entries()) fixture.reads.respond('abc'[at]!, result)
    assert.deepEqual(
      [fixture.coordinator.parts.settledReads[expected], fixture.results.length],
      [1, Number(expected === 'proof')],
    )
  }
})

test('Reads: a strong read goes to the leader if two replicas do not serve yet', () => {
  const fixture = new CoordinatorFixture('elsewhere')
  fixture.bucket = { ...fixture.bucket, consistency: 'strong' }
  const { reads, writes, results } = fixture.get()
  for (const node of ['a', 'b']) reads.respond(node, failure('SHARD_UNAVAILABLE'))
  assert.deepEqual([results, writes.nodes], [[], ['a']])
})

test('Reads: the proof of a replica does not hold for another record that it returns later', () => {
  const fixture = new CoordinatorFixture('a')
  const { reads, results } = fixture
  fixture.groups = [[...'bacde']]
  fixture.bucket = { ...fixture.bucket, consistency: 'strong', replicationFactor: 5 }
  // The router has read a record of the early term in epoch 1, and b proves that one chosen.
  const entry = new RequestFrame().create(FrameKind.read, fixture.bucket.id, fixture.key, digestBytes + 8)
  entry.flags = RequestFlag.inTerm | RequestFlag.hasDigest
  entry.deadline = fixture.clock.monotonicMs() + 5000
  entry.i32.set([11, 12, 1], entry.bodyStart >>> 2)
  putTwoWords(entry.i32, (entry.bodyStart + digestBytes) >>> 2, early)
  fixture.coordinator.submit(entry, { onResult: () => results.push('responded') }, 0)
  reads.respond('b', Object.assign(resultOf(ResponseFlag.same | chosen), { term: late }))
  for (const node of ['c', 'a', 'b']) reads.respond(node, strongOf(2, late))
  assert.deepEqual([results, fixture.coordinator.parts.settledReads.leader], [[], 1])
})
