/** Tests the limits of a coordinator. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { transferTimeMs } from '../../src/base/transfer-time.ts'
import { writeWindowBytes, writeWindowMs } from '../../src/buckets/coordinator-queue.ts'
import { retryDelayMs, suspectWaitMs } from '../../src/cluster/quorum.ts'
import { Limits, ThreadLimits } from '../../src/config.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { decodeMutation } from '../../src/model/versions/mutation-codec.ts'
import { usedArrayBufferBytes } from '../support/array-buffers.ts'
import { bucketOf } from '../support/bucket.ts'
import { textOf } from '../support/bytes.ts'
import { lacksMemoryUsage } from '../support/facilities.ts'
import { ack, CoordinatorFixture, failure } from './coordinator-fixture.ts'

test('Coordinator limits the bytes of pending writes and releases them afterwards', () => {
  const fixture = new CoordinatorFixture()
  const { writes, results, coordinator } = fixture
  fixture.groups = [['a']]
  fixture.put({}, 20_000)
  assert.equal(writes.nodes.length, 1, 'A write of any size is admitted when none is pending')
  writes.respond('a', failure('TIMEOUT'))
  assert.deepEqual(results.splice(0), ['TIMEOUT none'])
  fixture.assertReleased()
  fixture.put({}, 6000).put({}, 6000)
  fixture.put({}, 2900)
  assert.deepEqual([results, writes.nodes], [[], ['a']], 'The later writes wait in order')
  assert.deepEqual(fixture.put({}, 2900).results, ['OVERLOADED none'], 'The queue has a bound')
  writes.respond('a', failure('TIMEOUT'))
  fixture.tick()
  assert.deepEqual([writes.nodes.length, coordinator.parts.budget.bytes], [2, 6144 + 3072], 'Buffers count in full')
  for (const node of writes.nodes) writes.respond(node, failure('TIMEOUT'))
  fixture.assertReleased()
})

test('Coordinator limits the number of pending requests (slow)', () => {
  const fixture = new CoordinatorFixture('a', ThreadLimits.pendingBytesMax)
  for (let count = 0; count <= ThreadLimits.pendingRequestsMax; count++) fixture.get({ r: 1 })
  assert.deepEqual([fixture.results, fixture.reads.nodes.length], [[], ThreadLimits.pendingRequestsMax])
})

test('Coordinator: a waiting write never starts once its time is over or its client has gone', () => {
  const fixture = new CoordinatorFixture()
  const signal = { aborted: false }
  fixture.groups = [['a']]
  fixture.put({}, 20_000).put({ signal }).put({ timeoutMs: 50 }).pass(50)
  assert.deepEqual(fixture.results.splice(0), ['OVERLOADED none'])
  signal.aborted = true
  fixture.writes.respond('a', failure('TIMEOUT'))
  fixture.tick()
  assert.deepEqual([fixture.results, fixture.writes.nodes], [['TIMEOUT none', 'ABORTED none'], []])
  fixture.assertReleased()
})

test('Coordinator: large writes wait for earlier ones, and small writes of other keys pass them', () => {
  const fixture = new CoordinatorFixture('a', ThreadLimits.pendingBytesMax)
  const { writes, router, bucket } = fixture
  fixture.groups = [['a']]
  for (let count = 0; count < 20; count++) fixture.put({}, writeWindowBytes / 16)
  assert.equal(fixture.put().writes.nodes.length, 16)
  router.mutate(bucket, { op: 'put', key: Buffer.from('other'), value: Buffer.from('v') }, () => {})
  assert.equal(writes.nodes.length, 17)
  while (writes.nodes.length > 0) writes.respond('a', failure('TIMEOUT'))
  assert.equal(fixture.results.length, 21)
  fixture.assertReleased()
})

test('Coordinator: large writes that get no response do not block the others until their deadlines', () => {
  const fixture = new CoordinatorFixture('a', ThreadLimits.pendingBytesMax)
  fixture.groups = [['a']]
  for (let count = 0; count < 20; count++) fixture.put({ timeoutMs: 60_000 }, writeWindowBytes / 16)
  fixture.pass(writeWindowMs)
  assert.deepEqual([fixture.results, fixture.coordinator.waitingCount], [[], 0])
})

test('Coordinator: a write waits for busy replicas', () => {
  const fixture = new CoordinatorFixture().put()
  while (fixture.writes.nodes.length > 0) fixture.writes.respond(fixture.writes.nodes[0]!, failure('OVERLOADED'))
  fixture.pass(retryDelayMs)
  assert.deepEqual([fixture.results, fixture.writes.nodes], [[], ['a']])
})

test('Coordinator: a full node still leads the requests of other nodes', () => {
  const { coordinator } = new CoordinatorFixture().put({}, 9000)
  assert.equal(coordinator.parts.refusal(4000), undefined)
  assert.equal(coordinator.parts.refusal(9000)?.code, 'OVERLOADED')
})

test('Coordinator: a read waits for busy replicas', () => {
  const fixture = new CoordinatorFixture().get()
  while (fixture.reads.nodes.length > 0) fixture.reads.respond(fixture.reads.nodes[0]!, failure('OVERLOADED'))
  fixture.pass(retryDelayMs)
  assert.deepEqual([fixture.results, fixture.reads.nodes.length > 0], [[], true])
})

test('Coordinator: a request waits for a busy leader', () => {
  const fixture = new CoordinatorFixture('elsewhere')
  fixture.bucket = bucketOf({ consistency: 'strong' })
  const [leader] = fixture.put().writes.nodes
  fixture.writes.respond(leader!, failure('OVERLOADED'))
  fixture.pass(retryDelayMs)
  assert.deepEqual([fixture.results, fixture.writes.nodes], [[], [leader]])
})

test('Coordinator refuses a level above the number of replicas that the key has now', () => {
  const fixture = new CoordinatorFixture()
  fixture.groups = [['a', 'b']]
  assert.deepEqual(fixture.get({ r: 3 }).put({ w: 3 }).results, ['QUORUM_NOT_MET none', 'QUORUM_NOT_MET none'])
  fixture.assertReleased()
})

test('Coordinator: the caller may reuse the key and the value once mutate() returns', () => {
  const fixture = new CoordinatorFixture()
  const shared = Buffer.from('key value')
  const write = { op: 'put', key: shared.subarray(0, 3), value: shared.subarray(4), options: { w: 'one' } } as const
  let context: Uint8Array | undefined
  fixture.router.mutate(fixture.bucket, write, (_, response) => {
    context = response!.context
  })
  shared.fill(0xff)
  // The second replica gets the write from the coordinator's own memory.
  fixture.writes.respond('a', failure('DISK_FULL'))
  assert.equal(textOf(decodeMutation(fixture.writes.waiting[0]!.entry.body)!.operand), 'value')
  fixture.assignDot('b')
  assert.deepEqual(
    fixture.merges.waiting.map(({ entry }) => textOf(entry.key)),
    ['key', 'key'],
  )
  // A context is valid only for its own key.
  assert.ok(context !== undefined)
  assert.deepEqual([fixture.put({ context }).results, fixture.writes.nodes], [[], ['a']])
})

test('Coordinator: writes that wait for a hung replica retain only their own memory (slow)', {
  skip: lacksMemoryUsage(),
}, () => {
  const fixture = new CoordinatorFixture('a', 1 << 20)
  const before = usedArrayBufferBytes()
  const [count, waitingOfEach] = [10_000, 50]
  for (let index = 0; index < count; index++) {
    fixture.put({}, 200).assignDot('a')
    if (index % waitingOfEach === 0) fixture.merges.take('c')
    fixture.ackAll()
  }
  assert.equal(fixture.coordinator.pendingCount, count / waitingOfEach)
  const held = usedArrayBufferBytes() - before
  assert.ok(held < 1024 * 1024, `${count / waitingOfEach} small writes hold ${held} bytes`)
})

test('Coordinator: a call to a silent replica does not retain a write that another one applied (slow)', {
  skip: lacksMemoryUsage(),
}, () => {
  const fixture = new CoordinatorFixture('elsewhere')
  const before = usedArrayBufferBytes()
  const silent = Array.from({ length: 100 }, () => {
    const { handler, token } = fixture.put({}, 100_000).writes.take('a')
    fixture.pass(150 + transferTimeMs(100_000, Limits.timeoutMsDefault))
    fixture.assignDot('b')
    fixture.ackAll()
    return { handler, token }
  })
  assert.ok(usedArrayBufferBytes() - before < 2 * 1024 * 1024)
  fixture.assertReleased()
  fixture.put()
  for (const { handler, token } of silent) handler.onResult(ack, token)
  assert.deepEqual([fixture.results.length, fixture.merges.nodes], [100, []], 'A late result ends no other write')
})

test('Coordinator: requests for a leader count as pending until they end', () => {
  const fixture = new CoordinatorFixture('elsewhere')
  const { writes, results, coordinator } = fixture
  fixture.bucket = bucketOf({ consistency: 'strong' })
  fixture.put({}, 6000).put({}, 6000)
  assert.deepEqual(
    writes.waiting.map(({ entry }) => entry.kind),
    [FrameKind.apply],
  )
  fixture.get({ r: 1 })
  assert.equal(coordinator.parts.budget.requests, 2, 'A small read is still admitted')
  fixture.clock.advance(Limits.timeoutMsDefault + 1)
  fixture.tick()
  for (const node of writes.nodes) writes.respond(node, failure('TIMEOUT', 'unknown'))
  assert.deepEqual(results.sort(), ['OVERLOADED none', 'TIMEOUT none', 'TIMEOUT unknown'])
  fixture.assertReleased()
})

for (const op of ['get', 'put'] as const) {
  test(`Coordinator: a ${op} that needs a suspected node waits within the budget, and starts when that node responds`, () => {
    const fixture = new CoordinatorFixture()
    const asked = (): number => fixture.reads.nodes.length + fixture.writes.nodes.length
    fixture.down.add('b')
    fixture.suspects.add('c')
    fixture[op]().pass(suspectWaitMs / 2)
    assert.ok(asked() === 0 && fixture.coordinator.parts.budget.bytes > 0)
    fixture.suspects.clear()
    fixture.pass(suspectWaitMs / 4)
    assert.ok(asked() > 0 && fixture.results.length === 0)
  })
}

test('Coordinator refuses an entry that was made for another kind of bucket', () => {
  const kinds = [bucketOf(), bucketOf({ conflict: 'merge' }), bucketOf({ consistency: 'strong', r: 'quorum' })]
  for (const ofRouter of kinds) {
    for (const ofTopology of kinds.filter((other) => other !== ofRouter)) {
      const fixture = Object.assign(new CoordinatorFixture(), { bucket: ofTopology })
      fixture.router.mutate(ofRouter, { op: 'put', key: fixture.key }, (error) =>
        fixture.results.push(`${error?.code}`),
      )
      assert.deepEqual(fixture.results, ['NOT_READY'])
    }
  }
})
