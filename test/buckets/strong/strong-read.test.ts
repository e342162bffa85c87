import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Result } from '../../../src/batch/result.ts'
import { ResultFlag } from '../../../src/batch/result.ts'
import { firstTerm, nextTerm } from '../../../src/buckets/strong/term.ts'
import { encodeSet } from '../../../src/storage/portable-record.ts'
import { ActorRegistry } from '../../../src/versions/actor-registry.ts'
import { emptyKeyMetadata, encodeKeyMetadata } from '../../../src/versions/strong/key-metadata.ts'
import { add, emptyVersionSet } from '../../../src/versions/version-set.ts'
import { CoordinatorFixture, failure, resultOf } from '../coordinator-fixture.ts'

test('Reads: a strong record of an earlier term needs the proof of an agreeing replica, and no later stage', () => {
  const [early, late, ofNextStage] = [nextTerm(firstTerm(1), 0), nextTerm(firstTerm(1) + 16, 1), firstTerm(2)]
  const strongOf = (counter: number, term: number, flags = 0): Result => {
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
  const { chosen } = ResultFlag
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
