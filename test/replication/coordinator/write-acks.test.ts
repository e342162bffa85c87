import assert from 'node:assert/strict'
import { test } from 'node:test'
import { WriteAcks } from '../../../src/replication/coordinator/write-acks.ts'
import type { AckCheck, WriteTarget } from '../../../src/replication/coordinator/write-group.ts'
import { retryDelayMs } from '../../../src/replication/quorum.ts'
import { failure, WriteFixture } from './write-fixture.ts'

const ack = { isDurable: true }
const conflict = { isDurable: true, causalContext: new Uint8Array(0) }
const hasCausalContext: AckCheck = ({ causalContext }) => causalContext !== undefined

/** Sends a set whose dot replica a has assigned. */
function start(fixture: WriteFixture, changes: Partial<WriteTarget> = {}, check?: AckCheck) {
  const acks = new WriteAcks(fixture)
  const results: string[] = []
  acks.collect(fixture.target(changes), new Uint8Array(100), 'a', ack, check, (error, acked) => {
    const nodes = acked?.receipt.nodes?.map(({ node }) => node).join('')
    results.push(
      error ? `${error.code} ${error.outcome}` : `${nodes}${acked!.conflicts.length === 0 ? '' : ' in conflict'}`,
    )
  })
  return { acks, results, merges: fixture.merges }
}

test('WriteAcks responds at W acks, and charges the budget until the last replica has responded', () => {
  const fixture = new WriteFixture()
  const { results, merges } = start(fixture)
  assert.deepEqual([merges.nodes, results], [['b', 'c'], []])
  merges.respond('c', ack)
  assert.deepEqual([results, fixture.budget.bytes], [['ac'], 103])
  merges.respond('b', ack)
  assert.deepEqual([results, fixture.hinted], [['ac'], []])
  fixture.assertReleased()
})

test('WriteAcks fails as partial at the deadline, or as soon as no further ack can come', () => {
  for (const isSilent of [true, false]) {
    const fixture = new WriteFixture()
    const { acks, results, merges } = start(fixture)
    merges.respond('b', failure('DISK_FULL'))
    if (isSilent) {
      fixture.pass(4990, acks)
      assert.equal(results.length, 0)
      fixture.pass(10, acks)
    }
    merges.respond('c', isSilent ? ack : failure('QUORUM_NOT_MET'))
    assert.deepEqual([results, fixture.hinted], [['QUORUM_NOT_MET partial'], ['key for b', 'key for c']])
    fixture.assertReleased()
  }
})

test('WriteAcks leaves one hint for a silent replica after a second, with the set if this node has none', () => {
  for (const [self, hint] of [
    ['a', 'key for c'],
    ['elsewhere', 'set for c'],
  ] as const) {
    const fixture = new WriteFixture(self)
    const { acks, merges } = start(fixture)
    merges.respond('b', ack)
    fixture.pass(990, acks)
    assert.equal(fixture.hinted.length, 0)
    fixture.pass(10, acks)
    assert.deepEqual(fixture.hinted, [hint])
    fixture.pass(4000, acks)
    assert.deepEqual(fixture.hinted, [hint])
    fixture.assertReleased()
  }
})

test('WriteAcks sends the set again to a replica that was in another epoch', () => {
  const fixture = new WriteFixture()
  const { acks, results, merges } = start(fixture, { level: 'all' })
  merges.respond('b', failure('WRONG_EPOCH'))
  merges.respond('c', ack)
  fixture.pass(retryDelayMs, acks)
  merges.respond('b', ack)
  assert.deepEqual([results, fixture.hinted], [['acb'], []])
  fixture.assertReleased()
})

test('WriteAcks needs W of the new replicas, too, if a move begins meanwhile', () => {
  const fixture = new WriteFixture()
  const { results, merges } = start(fixture)
  fixture.epoch++
  fixture.groups = [
    ['a', 'b', 'c'],
    ['a', 'c', 'd'],
  ]
  merges.respond('b', ack)
  assert.equal(results.length, 0)
  merges.respond('d', ack)
  assert.deepEqual(results, ['abd'])
})

test('WriteAcks counts a fallback only for a sloppy write, and tries the next if one refuses', () => {
  const fixture = new WriteFixture()
  fixture.down.add('c')
  const strict = start(fixture, { level: 'all' })
  strict.merges.respond('b', ack)
  assert.deepEqual([strict.results, fixture.hinted.splice(0)], [['QUORUM_NOT_MET partial'], ['key for c']])
  const { results, merges } = start(fixture, { level: 'all', sloppy: true })
  merges.respond('b', ack)
  merges.respond('f', failure('OVERLOADED'))
  assert.equal(merges.waiting[0]?.request.hintFor, 'c')
  merges.respond('g', ack)
  assert.deepEqual([results, fixture.hinted], [['abg'], []])
  fixture.assertReleased()
})

test('WriteAcks reports a conflict at once', () => {
  const { results, merges } = start(new WriteFixture(), {}, hasCausalContext)
  assert.ok(merges.waiting.every(({ request }) => request.isChecked))
  merges.respond('b', conflict)
  assert.deepEqual(results, ['ab in conflict'])
})

test('WriteAcks sends the term of a leader, and counts no replica that refuses it', () => {
  const { results, merges } = start(new WriteFixture(), { term: 77 })
  assert.deepEqual(
    merges.waiting.map(({ request }) => request.term),
    [77, 77],
  )
  merges.respond('b', failure('NOT_LEADER'))
  assert.deepEqual(results, [])
  merges.respond('c', ack)
  assert.deepEqual(results, ['ac'])
})

test('WriteAcks: a check that need not keep the order waits up to a second if a replica has lost data', () => {
  for (const isSilent of [false, true]) {
    const fixture = new WriteFixture()
    const { acks, results, merges } = start(fixture, { sloppy: true }, hasCausalContext)
    merges.respond('b', { ...ack, isResyncing: true })
    fixture.pass(990, acks)
    assert.equal(results.length, 0)
    if (isSilent) fixture.pass(10, acks)
    else merges.respond('c', conflict)
    assert.deepEqual(results, [isSilent ? 'ab' : 'abc in conflict'])
  }
})

test('WriteAcks: a check of a majority needs the third replica if the second has lost data', () => {
  for (const responds of [false, true]) {
    const fixture = new WriteFixture()
    const { acks, results, merges } = start(fixture, {}, hasCausalContext)
    merges.respond('b', { ...ack, isResyncing: true })
    fixture.pass(1500, acks)
    assert.equal(results.length, 0)
    merges.respond('c', responds ? { ...conflict, isResyncing: true } : failure('DISK_FAILED'))
    assert.deepEqual(results, [responds ? 'abc in conflict' : 'RESYNCING partial'])
  }
})
