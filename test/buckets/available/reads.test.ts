import assert from 'node:assert/strict'
import { test } from 'node:test'
import { retryDelayMs } from '../../../src/cluster/quorum.ts'
import { RequestFlag } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, type ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import type { Receipt } from '../../../src/model/requests.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { add, emptyVersionSet } from '../../../src/model/versions/version-set.ts'
import { ack, CoordinatorFixture, digestResultOf, failure, nodesIn, resultOf } from '../coordinator-fixture.ts'

/** Returns the result of a replica that has the write with this counter. */
function recordOf(counter: number, valueBytes = 1): ResponseFrame {
  const actors = new ActorRegistry()
  const value = { tombstone: false, expiresAtMs: 0, contentType: 'text/plain', value: new Uint8Array(valueBytes) }
  const version = { actor: actors.indexOf(1, 1), counter, stamp: undefined, isBlind: false, ...value }
  return resultOf(ResponseFlag.durable, encodeSet(add(emptyVersionSet, version), actors))
}

const [older, newer] = [recordOf(1), recordOf(2)]
const same = resultOf(ResponseFlag.durable | ResponseFlag.same)

/** Starts a read that has found the newer record on a, and the older one on b. */
function divergedRead(): CoordinatorFixture {
  const fixture = new CoordinatorFixture('elsewhere').get()
  fixture.reads.respond('a', newer)
  fixture.reads.respond('b', older)
  return fixture
}

/** Responds without the help of the fixture. Returns which of the two flags about digests the entry had. */
function respondTo({ reads }: CoordinatorFixture, node: string, result: ResponseFrame): number {
  const { entry, handler, token } = reads.take(node)
  handler.onResult(result, token)
  return entry.flags & (RequestFlag.hasDigest | RequestFlag.digestOnly)
}

test('Reads: a node that is not a replica gets the record once, and a digest from the other replica', () => {
  const fixture = new CoordinatorFixture('elsewhere').get()
  assert.equal(respondTo(fixture, 'b', digestResultOf(newer)), RequestFlag.digestOnly)
  assert.equal(respondTo(fixture, 'a', newer), 0)
  assert.deepEqual([fixture.results, fixture.reads.nodes], [['ab'], []])
  fixture.assertReleased()
})

test('Reads: a replica with another digest is asked for its record', () => {
  const fixture = new CoordinatorFixture('elsewhere').get()
  respondTo(fixture, 'a', older)
  respondTo(fixture, 'b', digestResultOf(newer))
  assert.deepEqual(fixture.results, [])
  assert.equal(respondTo(fixture, 'b', newer), RequestFlag.hasDigest)
  assert.deepEqual(fixture.merges.nodes, ['a'])
})

test('Reads: if the replica that sends the record is slow, the third one sends it', () => {
  const fixture = new CoordinatorFixture('elsewhere').get()
  respondTo(fixture, 'b', digestResultOf(newer))
  fixture.pass(50)
  assert.equal(respondTo(fixture, 'c', newer), 0)
  assert.deepEqual(fixture.results, ['bc'])
})

test('Reads: a digest alone is not a response, even if the read degrades to its replica', () => {
  const fixture = new CoordinatorFixture('elsewhere').get({ r: 'prefer-quorum' })
  respondTo(fixture, 'b', digestResultOf(newer))
  fixture.down.add('a').add('c')
  fixture.pass(10)
  assert.deepEqual(fixture.results, [])
  assert.equal(respondTo(fixture, 'b', newer), 0)
  assert.deepEqual(fixture.results, ['b'])
})

test('Reads: a late, stale replica counts for a read only after it was repaired', () => {
  const fixture = new CoordinatorFixture('elsewhere').get()
  const { reads, merges, results } = fixture
  reads.respond('a', newer)
  fixture.pass(50)
  assert.ok(reads.waiting[1]!.entry.has(RequestFlag.hasDigest), 'The third replica gets the digest of the first')
  reads.respond('c', older)
  reads.respond('b', older)
  assert.deepEqual(results, [])
  merges.respond('c', ack)
  assert.deepEqual(results, ['ac'])
  fixture.assertReleased()
})

test('Read repair: if the stale replica fails, the third one gets the record instead', () => {
  const fixture = divergedRead()
  fixture.merges.respond('b', failure('OVERLOADED'))
  assert.deepEqual(fixture.results, [])
  fixture.merges.respond('c', ack)
  assert.deepEqual(fixture.results, ['ac'])
  fixture.assertReleased()
})

test('Read repair: if the stale replica is slow, the third one gets the record too, and the first ack counts', () => {
  for (const first of ['b', 'c']) {
    const fixture = divergedRead()
    fixture.pass(1000)
    assert.deepEqual(fixture.results, [])
    fixture.merges.respond(first, ack)
    fixture.ackAll()
    assert.deepEqual(fixture.results, [`a${first}`])
    fixture.assertReleased()
  }
})

test('Read repair: if both other replicas are full, they respond alone', () => {
  const fixture = divergedRead()
  for (const node of ['b', 'c']) fixture.merges.respond(node, failure('DISK_FULL'))
  assert.ok(!fixture.reads.nodes.includes('a'))
  for (const node of ['b', 'c']) fixture.reads.respond(node, older)
  assert.deepEqual(fixture.results, ['bc'])
  fixture.assertReleased()
})

test('Read repair: the read fails if full replicas differ, too', () => {
  const fixture = divergedRead()
  for (const node of ['b', 'c']) fixture.merges.respond(node, failure('DISK_FULL'))
  fixture.reads.respond('b', older)
  fixture.reads.respond('c', newer)
  fixture.merges.respond('b', failure('DISK_FULL'))
  assert.deepEqual(fixture.results, ['QUORUM_NOT_MET none'])
  fixture.assertReleased()
})

test('Read repair: a third replica that takes no writes still counts if it has the record', () => {
  const fixture = divergedRead()
  fixture.merges.respond('b', failure('DISK_FULL'))
  fixture.merges.respond('c', failure('DISK_FAILED'))
  for (const node of ['a', 'c']) fixture.reads.respond(node, newer)
  assert.deepEqual(fixture.results, ['ac'])
})

test('Read repair: the response is degraded if only one replica has the record, although two have responded', () => {
  const fixture = new CoordinatorFixture('elsewhere')
  let receipt: Receipt | undefined
  fixture.router.get(fixture.bucket, fixture.key, { r: 'prefer-quorum' }, (_error, response) => {
    receipt = response!.receipt
  })
  fixture.pass(60)
  fixture.down.add('b').add('c')
  fixture.reads.respond('c', failure('TIMEOUT'))
  fixture.reads.respond('b', older)
  fixture.reads.respond('a', newer)
  assert.deepEqual([receipt?.acks, receipt?.degraded], [1, true])
})

test('Reads: a replica that was gone is asked again if it returns as the only one', () => {
  const fixture = new CoordinatorFixture('elsewhere').get({ r: 'prefer-quorum' })
  for (const node of 'abc') fixture.down.add(node)
  fixture.pass(100)
  fixture.reads.waiting.length = 0
  fixture.down.delete('a')
  fixture.pass(100)
  fixture.reads.respond('a', newer)
  assert.deepEqual(fixture.results, ['a'])
})

test('Read repair: after a change of the topology, the new replicas are read', () => {
  const fixture = divergedRead()
  for (const node of ['b', 'c']) fixture.merges.respond(node, failure('WRONG_EPOCH'))
  fixture.epoch++
  fixture.groups = [['d', 'e', 'a']]
  fixture.pass(retryDelayMs)
  for (const node of ['d', 'e']) fixture.reads.respond(node, newer)
  assert.deepEqual(fixture.results, ['de'])
  fixture.assertReleased()
})

test('Reads: after a fence, no further replica of the earlier route is asked', () => {
  const fixture = new CoordinatorFixture('elsewhere').get()
  fixture.reads.respond('a', older)
  fixture.minEpoch = ++fixture.epoch
  fixture.groups = [['d', 'b', 'c']]
  fixture.reads.respond('b', failure('WRONG_EPOCH'))
  assert.deepEqual(fixture.reads.nodes, [], 'A and C are no longer a quorum')
  fixture.pass(retryDelayMs)
  for (const node of ['d', 'b']) fixture.reads.respond(node, newer)
  assert.deepEqual(fixture.results, ['db'])
  fixture.assertReleased()
})

test('Reads: a replica that was at another epoch is asked again, although the third one is silent', () => {
  const fixture = new CoordinatorFixture('elsewhere').get()
  fixture.reads.respond('a', newer)
  fixture.reads.respond('b', failure('WRONG_EPOCH'))
  fixture.pass(retryDelayMs)
  fixture.reads.respond('b', same)
  assert.deepEqual(fixture.results, ['ab'])
})

test('Reads: a replica that resyncs is asked again, whatever the third one has reported since', () => {
  const fixture = new CoordinatorFixture('elsewhere').get()
  fixture.reads.respond('a', newer)
  fixture.reads.respond('b', failure('RESYNCING'))
  fixture.reads.respond('c', failure('TABLE_CORRUPT'))
  fixture.pass(retryDelayMs)
  fixture.reads.respond('b', same)
  assert.deepEqual(fixture.results, ['ab'])
})

test('Reads: a silent replica does not raise the delay after which one more is asked', () => {
  const fixture = new CoordinatorFixture()
  let waitedMs = 0
  for (let count = 0; count < 100; count++) {
    fixture.get().reads.respond('a', newer)
    fixture.reads.take('b')
    for (waitedMs = 0; fixture.reads.nodes.length === 0 && waitedMs < 1000; waitedMs += 10) fixture.pass(10)
    fixture.clock.advance(5)
    fixture.reads.respond('c', same)
    fixture.clock.advance(1)
  }
  assert.equal(waitedMs, 10)
})

test('Reads: a read that is repeated counts the memory of a record once', () => {
  const fixture = new CoordinatorFixture('elsewhere').get({ r: 'all' })
  const held = Array.from({ length: 3 }, () => {
    fixture.reads.respond('a', recordOf(1, 1000))
    for (const node of ['b', 'c']) fixture.reads.respond(node, failure('RESYNCING'))
    fixture.epoch++
    fixture.pass(retryDelayMs)
    return fixture.coordinator.parts.budget.bytes
  })
  assert.ok(held[0]! > 1000 && held[2] === held[0], `${held}`)
})

test('Reads: a failed read has the outcome none, whatever a replica reports', () => {
  const { reads, results } = new CoordinatorFixture('elsewhere').get()
  for (const node of ['a', 'b']) reads.respond(node, failure('DISK_FAILED', 'unknown'))
  assert.deepEqual(results, ['DISK_FAILED none'])
})

/** Returns the result of a replica that has one write, which is `ageMs` old. */
function blindOf({ clock }: CoordinatorFixture, ageMs: number, isBlind = true): ResponseFrame {
  const actors = new ActorRegistry()
  const value = { tombstone: false, expiresAtMs: 0, contentType: 'text/plain', value: Uint8Array.of(ageMs) }
  const stamp = { timeUs: 1000 * Math.floor(clock.epochMs() - ageMs), id: ageMs }
  const version = { actor: actors.indexOf(ageMs, 1), counter: 1, stamp, isBlind, ...value }
  return resultOf(ResponseFlag.durable, encodeSet(add(emptyVersionSet, version), actors))
}

/** Starts a read, to which a, b and c respond in turn with writes of these ages. */
function raceOf(...agesMs: readonly number[]): CoordinatorFixture {
  const fixture = new CoordinatorFixture('elsewhere').get()
  for (const [at, ageMs] of agesMs.entries()) fixture.reads.respond('abc'[at]!, blindOf(fixture, ageMs))
  return fixture
}

test('Reads: a read that races a write takes the quorum that agrees, and repairs nothing', () => {
  for (const [expected, agesMs] of Object.entries({ ac: [20, 10, 20], bc: [20, 10, 10] })) {
    const fixture = raceOf(...agesMs)
    assert.deepEqual([fixture.results, fixture.merges.nodes], [[expected], []])
    assert.deepEqual(fixture.coordinator.parts.settledReads, {
      ...fixture.coordinator.parts.settledReads,
      quorum: 1,
      repair: 0,
    })
    fixture.assertReleased()
  }
})

test('Reads: of three blind versions, the median is the response, and the two later ones vouch for it', () => {
  for (const [expected, agesMs] of Object.entries({ ab: [20, 10, 30], bc: [30, 20, 10], ac: [10, 30, 20] })) {
    const fixture = new CoordinatorFixture('elsewhere')
    let read = ''
    fixture.router.get(fixture.bucket, fixture.key, {}, (_error, response) => {
      read = `${response!.values[0]!.value[0]} ${nodesIn(response!.receipt)}`
    })
    for (const [at, ageMs] of agesMs.entries()) fixture.reads.respond('abc'[at]!, blindOf(fixture, ageMs))
    assert.deepEqual([read, fixture.merges.nodes], [`20 ${expected}`, []])
    fixture.assertReleased()
  }
})

test('Reads: replicas are repaired if they lack an old write, or the third has a rival, is slow or fails', () => {
  const [old, different, slow, failing] = [raceOf(5000, 6000), raceOf(10, 20), raceOf(10, 20), raceOf(10, 20)]
  assert.deepEqual([old.reads.nodes, slow.reads.nodes, slow.merges.nodes], [[], ['c'], []])
  different.reads.respond('c', blindOf(different, 30, false))
  slow.pass(50)
  failing.reads.respond('c', failure('OVERLOADED'))
  for (const fixture of [old, different, slow, failing]) {
    assert.ok(fixture.merges.nodes.includes('b'))
    assert.deepEqual(fixture.results, [])
    fixture.ackAll()
    assert.deepEqual(fixture.results, ['ab'])
  }
})

test('Reads: the wait for the third replica grows with the age of the read, but leaves time for a repair', () => {
  for (const [timeoutMs, expectedMs] of [[5000, 200] as const, [600, 100] as const]) {
    const fixture = new CoordinatorFixture('elsewhere').get({ timeoutMs })
    fixture.clock.advance(200)
    fixture.reads.respond('a', blindOf(fixture, 10))
    fixture.reads.respond('b', blindOf(fixture, 20))
    let waitedMs = 0
    for (; fixture.merges.nodes.length === 0 && waitedMs < timeoutMs; waitedMs += 10) fixture.pass(10)
    assert.equal(waitedMs, expectedMs)
  }
})
