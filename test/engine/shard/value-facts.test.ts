/** What a sole replica tells about a value: when it was written, and whether a delete found it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { WriteResponse } from '../../../src/model/requests.ts'
import { toBytes } from '../../support/bytes.ts'
import { bucketOf, send } from '../../support/engine/shard-fixture.ts'
import { ListFixture } from './list-fixture.ts'

test('Shard: siblings of the same millisecond have its time, and are not copies of one write', () => {
  const { fixture } = new ListFixture({ seed: 1, segments: 12, hasTables: false })
  const { clock } = fixture.options
  const key = toBytes('key')
  const first = fixture.put(key, toBytes('first')).response!
  assert.equal(first.modifiedAtMs, clock.epochMs())
  clock.advance(7)
  const { context } = first
  const left = fixture.put(key, toBytes('left'), { context }).response!
  assert.equal(fixture.put(key, toBytes('right'), { context }).response!.siblings, 2)
  assert.deepEqual(
    fixture.get(key).values.map(({ modifiedAtMs }) => modifiedAtMs),
    [clock.epochMs(), clock.epochMs()],
  )
  fixture.delete(key, { context: left.context })
  assert.deepEqual(
    fixture.get(key).values.map(({ value }) => value),
    [toBytes('right')],
  )
})

test('Shard: a delete finds a value that is only in a table, without blocking on a slow disk (slow)', () => {
  let isSlow = false
  const readPolicy = { mayWait: () => !isSlow, begin: () => 0, end: () => false }
  const lists = new ListFixture({ seed: 2, segments: 12, readPolicy })
  lists.put(['fast', 'slow', 'gone'])
  lists.fixture.put(toBytes('expired'), toBytes('v'), { ttlMs: 5 })
  lists.put(
    Array.from({ length: 4000 }, (_, index) => `filler ${index}`),
    200,
  )
  lists.delete(['gone'])
  lists.put(
    Array.from({ length: 4000 }, (_, index) => `filler ${index}`),
    200,
  )
  const existed = (key: string): boolean | undefined => {
    const result = send<WriteResponse>((done) =>
      lists.fixture.router.mutate(bucketOf(), { op: 'delete', key: toBytes(key) }, done),
    )
    for (let round = 0; result.calls === 0 && round < 1000; round++) lists.step()
    return result.response?.existed
  }
  const before = lists.disk.readsNow
  assert.deepEqual(['fast', 'fast', 'gone', 'expired', 'absent'].map(existed), [true, false, false, false, false])
  assert.ok(lists.disk.readsNow > before, 'The values were in tables')
  isSlow = true
  const { loads } = lists.store.tables.view
  assert.equal(existed('slow'), true)
  assert.ok(lists.store.tables.view.loads > loads)
})
