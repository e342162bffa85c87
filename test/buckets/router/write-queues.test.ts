/** The writes of a hot key on a single node. test/sim/cluster/requests/hot-keys.test.ts has those in a cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type {
  DataOperation,
  DataOperationResult,
  ResolvedBucket,
  WriteRequestOptions,
  WriteResponse,
} from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'

const key = toBytes('key')
const mergingBucket = bucketOf({ conflict: 'merge' })

function start(bucket: ResolvedBucket) {
  const clock = new SimClock()
  const fixture = new ShardFixture({ disk: new SimDisk(), clock, segmentBytes: 2 ** 18 }).open()
  const write = (op: 'put' | 'increment', text: string, options: WriteRequestOptions = {}) =>
    send<WriteResponse>((done) => fixture.router.mutate(bucket, { op, key, value: toBytes(text), options }, done))
  return { clock, fixture, write, value: () => textOf(fixture.get(key, bucket).values[0]!.value) }
}

for (const [kind, bucket] of Object.entries({ strong: strongBucket, merging: mergingBucket })) {
  test(`WriteQueues: increments of a ${kind} key share records, and their repeats count once`, () => {
    const { fixture, write, value } = start(bucket)
    const sequences = Array.from({ length: 300 }, (_, index) => index + 1)
    const results = sequences.map((sequence) => write('increment', '1', { identity: { id: 1, sequence } }))
    fixture.settle()
    assert.deepEqual(
      results.map(({ response }) => Number(textOf(response!.value!))),
      sequences,
    )
    assert.equal(fixture.shards[0]!.counts.writes, 3)
    for (const sequence of [7, 301, 300, 301])
      write('increment', '1', { identity: { id: 1, sequence, isRepeat: true } })
    fixture.settle()
    assert.equal(value(), '301')
  })

  test(`WriteQueues: writes of a ${kind} key keep their order, and fail one by one`, () => {
    const { fixture, write, value } = start(bucket)
    const results = [
      write('put', '1', { identity: { id: 1 } }),
      write('put', 'text', { identity: { id: 2 } }),
      write('increment', '1'),
      write('put', '5'),
      write('increment', '2'),
    ]
    fixture.settle()
    assert.deepEqual(
      results.map(({ error }) => error?.code),
      [undefined, undefined, 'NOT_AN_INTEGER', undefined, undefined],
    )
    assert.equal(value(), '7')
  })
}

test('WriteQueues: a waiting write ends with its time, its client or its store, and is never sent', () => {
  const { clock, fixture, write, value } = start(mergingBucket)
  const signal = { aborted: false }
  write('put', 'first')
  const late = write('put', 'late', { timeoutMs: 10 })
  const closed = write('put', 'closed')
  clock.advance(20)
  fixture.router.tick()
  fixture.router.close()
  const gone = write('put', 'gone', { signal })
  signal.aborted = true
  fixture.settle()
  assert.deepEqual(
    [late, closed, gone].map(({ error }) => `${error?.code} ${error?.outcome}`),
    ['TIMEOUT none', 'CLOSED none', 'ABORTED none'],
  )
  assert.equal(value(), 'first')
})

test('WriteQueues: no part starts after its deadline, and a patient write keeps its time', () => {
  const { clock, fixture, write, value } = start(mergingBucket)
  write('increment', '1')
  write('increment', '10', { timeoutMs: 1050 })
  write('increment', '100', { timeoutMs: 1000 })
  write('increment', '1000', { timeoutMs: 5000 })
  fixture.iterate()
  clock.advance(1020)
  fixture.settle()
  assert.equal(value(), '1001')
})

test("WriteQueues: a read in a client's batch sees the waiting writes before it", () => {
  const { fixture } = start(mergingBucket)
  const increment = { op: 'increment', key, value: toBytes('1') } as const
  const operations = [increment, increment, increment, { op: 'get', key } as const, increment]
  const { response } = fixture.wait<readonly DataOperationResult[]>((done) =>
    fixture.router.batch(mergingBucket, operations, {}, done),
  )
  const read = response![3]!
  assert.ok(read.op === 'get' && 'response' in read)
  assert.equal(textOf(read.response.values[0]!.value), '3')
})

/** With 16 KiB, a record does not fit into a segment of this fixture. */
function startSmall() {
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock(), segmentBytes: 2 ** 14 }).open()
  const put = (text: string, options: WriteRequestOptions = {}) =>
    ({ op: 'put', key, value: toBytes(text), options }) as const
  const run = (...operations: DataOperation[]) =>
    fixture
      .wait<readonly DataOperationResult[]>((done) => fixture.router.batch(mergingBucket, operations, {}, done))
      .response!.map((result) => {
        if ('error' in result) return 'failed'
        return result.op === 'get' ? textOf(result.response.values[0]!.value) : 'ok'
      })
  return { put, tooLarge: put('x'.repeat(2 ** 14)), run }
}

test('WriteQueues: a write that is too large neither fails its neighbours, nor hides them from a read', () => {
  const { put, tooLarge, run } = startSmall()
  assert.deepEqual(run(put('a'), put('b'), tooLarge, { op: 'get', key }), ['ok', 'ok', 'failed', 'b'])
})

test('WriteQueues: the parts of a refused write try alone, also while an earlier write is in flight', () => {
  const { put, tooLarge, run } = startSmall()
  assert.deepEqual(run(put('a'), put('b', { user: 'other' }), put('c'), tooLarge), ['ok', 'ok', 'ok', 'failed'])
  assert.deepEqual(run({ op: 'get', key }), ['c'])
})
