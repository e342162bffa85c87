/** The entries of a burst share their readings of the clocks, and nothing else does. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Router } from '../../../src/buckets/router.ts'
import type { WriteRequestOptions, WriteResponse } from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'

/** Opens a node that takes 64 frames as one burst. `afterFrame` gets the number of frames so far. */
function openFixture(afterFrame: (frames: number, clock: SimClock) => void = () => {}) {
  const clock = new SimClock()
  const fixture = new ShardFixture({ disk: new SimDisk(), clock, segmentBytes: 256 * 1024 }).open()
  const shard = fixture.shards[0]!
  const receive = shard.receive.bind(shard)
  let frames = 0
  shard.receive = (...frame) => {
    receive(...frame)
    afterFrame(++frames, clock)
  }
  const write = (op: 'put' | 'increment', key: string, options: WriteRequestOptions = {}) => {
    const value = toBytes('1')
    return send<WriteResponse>((done) =>
      fixture.router.mutate(strongBucket, { op, key: toBytes(key), value, options }, done),
    )
  }
  return { fixture, clock, write }
}

test('BurstClock: the writes of a burst share one time, and the next burst has a new one', () => {
  const { fixture, clock, write } = openFixture((_frames, time) => time.advance(1))
  const startMs = clock.epochMs()
  const results = Array.from({ length: 66 }, (_, index) => write('put', `key-${index}`))
  fixture.iterate()
  assert.deepEqual(
    results.map(({ response }) => response!.modifiedAtMs! - startMs),
    [...Array(64).fill(0), 64, 64],
  )
})

test('BurstClock: a write that begins a burst after its deadline changes nothing', () => {
  const { fixture, write } = openFixture((frames, time) => time.advance(frames === 64 ? 200 : 0))
  const results = Array.from({ length: 65 }, (_, index) => write('put', `key-${index}`, { timeoutMs: 100 }))
  fixture.iterate()
  assert.ok(results.slice(0, 64).every(({ response }) => response !== undefined))
  assert.deepEqual([results[64]!.error?.code, results[64]!.error?.outcome], ['TIMEOUT', 'none'])
  assert.equal(fixture.get(toBytes('key-64'), strongBucket).values.length, 0)
})

const operations = [
  { op: 'get', key: toBytes('{a}1') },
  { op: 'delete', key: toBytes('{a}2') },
] as const

for (const [name, start] of Object.entries<(router: Router) => void>({
  'a transaction': (router) => router.transact(strongBucket, operations, {}, () => {}),
  'a command about partitions': (router) => router.list(bucketOf(), { limit: 10, values: false }, () => {}),
})) {
  test(`BurstClock: the writes after ${name} in their burst see later expiries and deadlines`, () => {
    const { fixture, write } = openFixture((frames, time) => time.advance(frames === 3 ? 200 : 0))
    write('put', 'counter', { ttlMs: 100 })
    fixture.iterate()
    write('put', 'first')
    start(fixture.router)
    const late = write('put', 'late', { timeoutMs: 100 })
    const increment = write('increment', 'counter')
    fixture.iterate()
    assert.equal(late.error?.code, 'TIMEOUT')
    assert.equal(textOf(increment.response!.value!), '1')
  })
}

test('BurstClock: an entry that runs outside of a burst reads the clocks itself', () => {
  const { fixture, clock, write } = openFixture()
  const { time } = fixture.shards[0]!.writer
  write('put', 'key')
  fixture.iterate()
  for (let round = 0; round < 2; round++) {
    clock.advance(5)
    assert.deepEqual([time.monotonicMs(), time.epochMs()], [clock.monotonicMs(), clock.epochMs()])
  }
})
