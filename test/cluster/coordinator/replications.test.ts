import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Replications } from '../../../src/cluster/coordinator/replications.ts'
import { allLevel, eachLevel, preferQuorumLevel, quorumLevel, retryDelayMs } from '../../../src/cluster/quorum.ts'
import { ReceiptCache, ReceiptUse } from '../../../src/cluster/receipts.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { handlerOf } from '../../../src/engine/frames/operation.ts'
import { RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { ByteRange } from '../../../src/engine/storage/byte-range.ts'
import { emptyRecord } from '../../../src/engine/storage/portable-record.ts'
import { ack, CoordinatorFixture, conflict, failure, nodesIn, resultOf } from '../../buckets/coordinator-fixture.ts'
import { textOf } from '../../support/bytes.ts'

const resyncing = resultOf(ResponseFlag.durable | ResponseFlag.resyncing)
const receipts = new ReceiptCache()

function describe(result: ResponseFrame): string {
  const receipt = receipts.of(result.receiptIn(new ByteRange())).receiptFor(ReceiptUse.write, 1)
  return `${nodesIn(receipt)}${receipt.degraded ? ' degraded' : ''}${receipt.durable ? '' : ' unsynced'}${result.has(ResponseFlag.conflict) ? ' in conflict' : ''}`
}

class Fixture extends CoordinatorFixture {
  readonly budget = this.coordinator.parts.budget
  readonly #replications = new Replications(this.coordinator.parts)

  /** Sends a record whose dot replica a has assigned. It may take 5 s. */
  start({ level = quorumLevel, term = 0, isChecked = false, holderFlags = ack.flags } = {}): this {
    const entry = new RequestFrame().create(FrameKind.write, 1, this.key, 0)
    Object.assign(entry, {
      level,
      term,
      deadline: this.clock.monotonicMs() + 5000,
    })
    const handler = handlerOf((result) =>
      this.results.push(result instanceof ResponseFrame ? describe(result) : `${result.code} ${result.outcome}`),
    )
    const record = resultOf(0, emptyRecord).bodyIn(new ByteRange())
    this.#replications.replicate(entry, record, 'a', holderFlags, isChecked ? 1_000_000 : 0, handler, 0)
    return this
  }
}

test('Replications responds at W acks, and charges the budget until the last replica has responded', () => {
  const fixture = new Fixture().start()
  const { results, merges, budget } = fixture
  assert.deepEqual([merges.nodes, results], [['b', 'c'], []])
  merges.respond('c', ack)
  assert.deepEqual([results, budget.requests, budget.bytes], [['ac'], 1, 256])
  merges.respond('b', ack)
  assert.deepEqual([results, fixture.hinted], [['ac'], []])
  fixture.assertReleased()
})

test('Replications fails as partial at the deadline, or as soon as no further ack can come', () => {
  for (const isSilent of [true, false]) {
    const fixture = new Fixture().start()
    const { results, merges } = fixture
    merges.respond('b', failure('DISK_FULL'))
    if (isSilent) {
      fixture.pass(4990)
      assert.equal(results.length, 0)
      fixture.pass(10)
    }
    merges.respond('c', isSilent ? ack : failure('QUORUM_NOT_MET'))
    assert.deepEqual([results, fixture.hinted], [['QUORUM_NOT_MET partial'], ['key for b', 'key for c']])
    fixture.assertReleased()
  }
})

test('Replications leaves one hint for a silent replica after a second, with the set if this node has none', () => {
  for (const [self, hint] of [
    ['a', 'key for c'],
    ['elsewhere', 'set for c'],
    ['c', 'exchange with a'],
  ] as const) {
    const fixture = new Fixture(self).start()
    fixture.merges.respond('b', ack)
    fixture.pass(990)
    assert.equal(fixture.hinted.length, 0)
    fixture.pass(10)
    assert.deepEqual(fixture.hinted, [hint])
    fixture.pass(4000)
    assert.deepEqual(fixture.hinted, [hint])
    fixture.assertReleased()
  }
})

test('Replications sends only the refused record again to a replica that was in another epoch', () => {
  const fixture = new Fixture().start({ level: allLevel }).start({ level: allLevel })
  const { results, merges } = fixture
  merges.respond('b', failure('WRONG_EPOCH'))
  fixture.ackAll()
  fixture.pass(retryDelayMs)
  assert.deepEqual([results, merges.nodes], [['abc'], ['b']])
  merges.respond('b', ack)
  assert.deepEqual([results, fixture.hinted], [['abc', 'abc'], []])
  fixture.assertReleased()
})

test('Replications needs W of the new replicas, too, if a move begins meanwhile', () => {
  const fixture = new Fixture().start()
  const { results, merges } = fixture
  fixture.epoch++
  fixture.groups.push(['a', 'c', 'd'])
  merges.respond('b', ack)
  assert.equal(results.length, 0)
  merges.respond('d', ack)
  assert.deepEqual(results, ['abd'])
})

test('Replications ignores the ack of a replica that has lost the key meanwhile', () => {
  const fixture = new Fixture().start()
  fixture.epoch++
  fixture.groups = [['a', 'c', 'd']]
  for (const node of ['b', 'd', 'c']) fixture.merges.respond(node, ack)
  assert.deepEqual(fixture.results, ['ad'])
  fixture.assertReleased()
})

test('Replications asks fallbacks only for a degraded write, and tries the next if one refuses', () => {
  const fixture = new Fixture()
  const { results, merges } = fixture
  fixture.fallbacks = ['f', 'g', 'h']
  fixture.down.add('c')
  fixture.start({ level: allLevel }).ackAll()
  assert.deepEqual([results.splice(0), fixture.hinted.splice(0)], [['QUORUM_NOT_MET partial'], ['key for c']])
  fixture.start({ level: preferQuorumLevel }).ackAll()
  assert.deepEqual([results.splice(0), fixture.hinted.splice(0)], [['ab'], ['key for c']])
  fixture.down.add('b')
  fixture.start({ level: preferQuorumLevel })
  merges.respond('f', failure('OVERLOADED'))
  const asked = merges.waiting.map(({ node, entry }) => [
    node,
    entry.flags,
    textOf(entry.body.subarray(emptyRecord.length)),
  ])
  assert.deepEqual(asked, [
    ['g', RequestFlag.hint, 'c'],
    ['h', RequestFlag.hint, 'b'],
  ])
  fixture.ackAll()
  assert.deepEqual([results, fixture.hinted], [['agh degraded'], []])
  fixture.assertReleased()
})

test('Replications asks a slow fallback after a fast one, but before a stalled one', () => {
  const fixture = new Fixture()
  fixture.fallbacks = ['f', 'g', 'h']
  fixture.speeds = { f: 'stalled', g: 'slow' }
  fixture.down.add('b').add('c')
  assert.deepEqual(fixture.start({ level: preferQuorumLevel }).merges.nodes, ['h', 'g'])
})

test('Replications waits a second for a silent fallback, and then responds without it', () => {
  const fixture = new Fixture()
  fixture.down.add('b').add('c')
  fixture.start({ level: preferQuorumLevel }).merges.respond('f', ack)
  fixture.pass(990)
  assert.deepEqual(fixture.results, [])
  fixture.pass(10)
  assert.deepEqual([fixture.results, fixture.hinted], [['af degraded'], ['key for c']])
})

test('Replications degrades only when the silent replicas are gone, and not if one returns before', () => {
  for (const returns of [false, true]) {
    const fixture = new Fixture().start({ level: preferQuorumLevel })
    const { results, merges } = fixture
    fixture.fallbacks = []
    fixture.suspects.add('b').add('c')
    for (const node of ['b', 'c']) merges.respond(node, failure('TIMEOUT'))
    fixture.pass(2000)
    assert.deepEqual(results, [])
    if (returns) fixture.suspects.delete('b')
    else fixture.down.add('b').add('c')
    fixture.pass(10)
    fixture.ackAll()
    assert.deepEqual(results, [returns ? 'ab' : 'a degraded'])
  }
})

test('Replications does not leave out a replica that responds and refuses', () => {
  const fixture = new Fixture()
  fixture.down.add('c')
  fixture.start({ level: preferQuorumLevel }).merges.respond('b', failure('DISK_FULL'))
  assert.deepEqual(fixture.results, ['QUORUM_NOT_MET partial'])
})

test('Replications: a resyncing replica never acknowledges a degraded write alone', () => {
  const fixture = new Fixture()
  fixture.fallbacks = []
  fixture.down.add('c')
  fixture.start({ level: preferQuorumLevel, isChecked: true, holderFlags: resyncing.flags }).ackAll()
  fixture.down.add('b')
  fixture.start({ level: preferQuorumLevel, isChecked: true, holderFlags: resyncing.flags })
  assert.deepEqual(fixture.results, ['ab degraded', 'QUORUM_NOT_MET partial'])
})

test('Replications: each record has its own acks, conflict, durability and resync', () => {
  const fixture = new Fixture()
  const { results, merges } = fixture
  const responses = [conflict, ack, resultOf(0), resyncing, failure('DISK_FULL')]
  for (const _ of responses) fixture.start({ isChecked: true })
  assert.ok(merges.waiting.every(({ entry }) => entry.has(RequestFlag.checked)))
  for (const response of responses) merges.respond('b', response)
  assert.deepEqual(results.splice(0), ['ab in conflict', 'ab', 'ab unsynced'])
  fixture.ackAll()
  assert.deepEqual([results, fixture.hinted], [['abc', 'ac'], ['key for b']])
  fixture.assertReleased()
})

test('Replications reports a conflict if a replica may have forgotten a later delete', () => {
  for (const closedMs of [1000, 1001]) {
    const { results, merges } = new Fixture().start({ isChecked: true })
    merges.respond('b', Object.assign(resultOf(ResponseFlag.durable), { closedMs }))
    assert.deepEqual(results, [closedMs === 1000 ? 'ab' : 'ab in conflict'])
  }
})

test('Replications sends the term of a leader, and counts no replica that refuses it', () => {
  const { results, merges } = new Fixture().start({ term: 77 })
  assert.deepEqual(
    merges.waiting.map(({ entry }) => entry.term),
    [77, 77],
  )
  merges.respond('b', failure('NOT_LEADER'))
  assert.deepEqual(results, [])
  merges.respond('c', ack)
  assert.deepEqual(results, ['ac'])
})

test('Replications: a check that need not keep the order waits up to a second if a replica has lost data', () => {
  for (const isSilent of [false, true]) {
    const fixture = new Fixture().start({ level: 1, isChecked: true, holderFlags: resyncing.flags })
    const { results, merges } = fixture
    merges.respond('b', resyncing)
    fixture.pass(990)
    assert.equal(results.length, 0)
    if (isSilent) fixture.pass(10)
    else merges.respond('c', conflict)
    assert.deepEqual(results, [isSilent ? 'ab' : 'abc in conflict'])
  }
})

test('Replications: a check of a majority needs the third replica if the second has lost data', () => {
  for (const responds of [false, true]) {
    const fixture = new Fixture().start({ isChecked: true })
    const { results, merges } = fixture
    merges.respond('b', resyncing)
    fixture.pass(1500)
    assert.equal(results.length, 0)
    merges.respond('c', responds ? resultOf(resyncing.flags, emptyRecord) : failure('DISK_FAILED'))
    assert.deepEqual(results, [responds ? 'abc in conflict' : 'RESYNCING partial'])
  }
})

test('Replications: a check of all sites needs complete replicas in each, and of a move in one group', () => {
  for (const isOtherSite of [true, false]) {
    const fixture = new Fixture()
    const { results, merges } = fixture
    fixture.groups.push(['d', 'e', 'f'])
    fixture.west = isOtherSite ? ['d', 'e', 'f'] : []
    fixture.start({ level: eachLevel, isChecked: true })
    for (const node of ['b', 'c', 'd']) merges.respond(node, ack)
    merges.respond('e', resyncing)
    merges.respond('f', failure('DISK_FAILED'))
    assert.deepEqual(results, [isOtherSite ? 'RESYNCING partial' : 'abcde'])
  }
})
