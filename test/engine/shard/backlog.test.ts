/** Turns at a shard, through the coordinator of a single node. The tests count commands, not time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConnectionLimits } from '../../../src/config.ts'
import { shardBacklogBytesMax, shardTurnBytes } from '../../../src/engine/shard/backlog.ts'
import type { ResolvedBucket, WriteOperation, WriteResponse } from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, type Result, ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'

const valueBytes = 256 * 1024
const large = toBytes('large')
const touches = 64

/** Queues touches of a large value, which are many turns of work. */
function busyFixture(user: string | undefined) {
  const options = { disk: new SimDisk(), clock: new SimClock(), segmentBytes: 4 * 1024 * 1024, segments: 16 }
  const fixture = new ShardFixture(options).open()
  const write = (operation: WriteOperation, bucket: ResolvedBucket = strongBucket) =>
    send<WriteResponse>((done) => fixture.router.mutate(bucket, operation, done))
  assert.equal(fixture.put(large, new Uint8Array(valueBytes), {}, strongBucket).error, undefined)
  const heavy = Array.from({ length: touches }, (_, index) =>
    write({ op: 'touch', key: large, options: { user, ttlMs: 1e6 + index } }),
  )
  return { fixture, write, heavy }
}

const countDone = (results: readonly Result<unknown>[]): number =>
  results.filter(({ response }) => response !== undefined).length

for (const [who, heavyUser, user, bucket] of [
  ['another user', 'mallory', 'alice', strongBucket],
  ['another bucket, without users,', undefined, undefined, bucketOf()],
] as const) {
  test(`Backlog: a write of ${who} passes small commands on a large value (slow)`, () => {
    const { fixture, write, heavy } = busyFixture(heavyUser)
    const light = write({ op: 'put', key: toBytes('small'), value: toBytes('x'), options: { user } }, bucket)
    for (let round = 0; light.calls === 0 && round < 100; round++) fixture.iterate()
    assert.notEqual(light.response, undefined)
    assert.ok(countDone(heavy) <= (3 * shardTurnBytes) / valueBytes, `${countDone(heavy)} touches came first`)
    fixture.settle()
    assert.equal(countDone(heavy), touches)
  })
}

test('Backlog: the commands of one key stay in order, whoever sends them (slow)', () => {
  const { fixture, write, heavy } = busyFixture('mallory')
  write({ op: 'put', key: large, value: toBytes('last'), options: { user: 'alice' } })
  fixture.settle()
  const [stored] = fixture.get(large, strongBucket).values
  assert.deepEqual([countDone(heavy), textOf(stored!.value), stored!.expiresAtMs], [touches, 'last', undefined])
})

test('Backlog: a user gets only its share of the waiting bytes (slow)', () => {
  const { fixture, write } = busyFixture('mallory')
  const value = new Uint8Array(1024 * 1024)
  const put = (user: string) => write({ op: 'put', key: toBytes(user), value, options: { user } }, bucketOf())
  const share = (ConnectionLimits.userShare * shardBacklogBytesMax) / value.length
  const puts = Array.from({ length: share + 1 }, () => put('mallory'))
  const other = put('alice')
  for (let round = 0; other.calls === 0 && round < 100; round++) fixture.iterate()
  const refusals = puts.flatMap(({ error }) => (error === undefined ? [] : [[error.code, error.outcome]]))
  assert.deepEqual(refusals, [['OVERLOADED', 'none']])
  assert.notEqual(other.response, undefined)
})

test('Backlog: large responses wait for the earlier ones to leave, and other users pass them (slow)', () => {
  const { fixture, write } = busyFixture('mallory')
  fixture.settle()
  const gets = Array.from({ length: 8 }, () => ({ op: 'get', key: large }) as const)
  const reads = Array.from({ length: 40 }, () =>
    send((done) => fixture.router.transact(strongBucket, [...gets], { user: 'mallory' }, done)),
  )
  for (let round = 0; round < 200; round++) fixture.iterateShards()
  const light = write({ op: 'put', key: toBytes('small'), value: toBytes('x'), options: { user: 'alice' } })
  for (let round = 0; round < 20; round++) fixture.iterateShards()
  const responseBytes = gets.length * valueBytes
  assert.ok(fixture.undeliveredBytes < 2 * shardTurnBytes + 2 * responseBytes, `${fixture.undeliveredBytes}`)
  fixture.deliverResponses()
  assert.notEqual(light.response, undefined)
  fixture.settle()
  assert.equal(countDone(reads), reads.length)
})
