/** Commands that wait for a new segment: none is lost, and their order is kept. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { ReadResponse, WriteResponse } from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture, send } from '../../support/engine/shard-fixture.ts'

const value = (index: number): Uint8Array => toBytes(String(index).padEnd(1000, '.'))
const numberOf = (response: ReadResponse): number => Number.parseInt(textOf(response.values[0]!.value), 10)

/**
 * Opens a node whose disk completes operations only between iterations. The next segment is then
 * never ready at once.
 */
function openFixture(): { readonly fixture: ShardFixture; readonly disk: SimDisk; readonly settle: () => void } {
  const disk = new SimDisk({ completions: 'queued' })
  const random = new SeededRandom(1)
  const fixture = new ShardFixture({ disk, clock: new SimClock() }).open(() => disk.drain(random))
  const settle = (): void => {
    for (let round = 0; fixture.front.pendingCount > 0; round++) {
      assert.ok(round < 1000, 'Every command completes eventually')
      disk.drain(random)
      fixture.iterate()
    }
  }
  disk.drain(random)
  return { fixture, disk, settle }
}

test('Shard.receive() keeps all commands of a burst when one of them waits for a segment', () => {
  const { fixture, settle } = openFixture()
  // These need several segments. The first command that waits is in the middle of a burst.
  const results = Array.from({ length: 60 }, (_, index) =>
    send<WriteResponse>((done) =>
      fixture.router.mutate(bucketOf(), { op: 'put', key: toBytes(`key-${index}`), value: value(index) }, done),
    ),
  )
  settle()
  for (const [index, { error, calls }] of results.entries()) {
    assert.equal(error, undefined)
    assert.equal(calls, 1)
    assert.equal(numberOf(fixture.get(toBytes(`key-${index}`))), index)
  }
})

test('Shard.receive() applies commands on one key in order while they wait for a segment', () => {
  const { fixture, settle } = openFixture()
  const key = toBytes('key')
  const results = Array.from({ length: 60 }, (_, index) =>
    index % 7 === 2
      ? send<WriteResponse>((done) => fixture.router.mutate(bucketOf(), { op: 'delete', key }, done))
      : send<WriteResponse>((done) => fixture.router.mutate(bucketOf(), { op: 'put', key, value: value(index) }, done)),
  )
  settle()
  assert.ok(results.every(({ error, calls }) => error === undefined && calls === 1))
  assert.equal(numberOf(fixture.get(key)), 59)
  assert.equal(fixture.get(key).values.length, 1)
})

test('Shard.receive() refuses each waiting command exactly once when the disk is full', () => {
  const { fixture, disk, settle } = openFixture()
  disk.fail({ kind: 'create', error: 'ENOSPC', times: Number.POSITIVE_INFINITY })
  const results = Array.from({ length: 60 }, (_, index) =>
    send<WriteResponse>((done) =>
      fixture.router.mutate(bucketOf(), { op: 'put', key: toBytes(`key-${index}`), value: value(index) }, done),
    ),
  )
  settle()
  const refused = results.filter(({ error }) => error !== undefined)
  assert.ok(refused.length > 0 && refused.length < 60, 'Only the writes that need a second segment are refused')
  for (const { error } of refused) {
    assert.equal(error?.code, 'DISK_FULL')
    assert.equal(error?.outcome, 'none')
  }
  for (const [index, { error }] of results.entries()) {
    assert.equal(fixture.get(toBytes(`key-${index}`)).values.length, error === undefined ? 1 : 0)
  }
})
