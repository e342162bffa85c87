/** Lists over long runs of deleted keys. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { DataOperation, DataOperationResult, ListPage } from '../../src/replication/requests.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { bucketOf, send } from '../support/shard-fixture.ts'
import { ListFixture } from './list-fixture.ts'

const deadKeys = 110_000
const liveEvery = 11

test('A list over many deleted keys ends pages early, and its cursor leads to all live keys (nightly)', () => {
  // Compactions fail in this fixture. They would remove the deleted keys.
  const lists = new ListFixture({ seed: 1, segments: 60 })
  const { fixture } = lists
  const run = (operations: readonly DataOperation[]): void => {
    const result = send<readonly DataOperationResult[]>((done) =>
      fixture.router.batch(bucketOf(), operations, {}, done),
    )
    for (let round = 0; result.calls === 0; round++) {
      assert.ok(round < 5000)
      lists.step()
    }
    assert.equal(result.error, undefined)
    for (const each of result.response!) assert.equal('error' in each && each.error, false)
  }
  const keyOf = (index: number): Uint8Array => bytesOf(`{one}${String(index).padStart(7, '0')}`)
  const ofAll = (operationOf: (index: number) => DataOperation | undefined): void => {
    for (let first = 0; first < deadKeys; first += 1000) {
      const operations = Array.from({ length: 1000 }, (_, offset) => operationOf(first + offset))
      run(operations.filter((operation) => operation !== undefined))
    }
  }
  ofAll((index) => ({ op: 'put', key: keyOf(index), value: bytesOf('v') }))
  const isLive = (index: number): boolean => index === deadKeys - 1 || index % liveEvery === liveEvery - 1
  const { tables } = fixture.store
  assert.ok(tables!.flushes > 2, `${tables!.flushes} flushes`)
  ofAll((index) => (isLive(index) ? undefined : { op: 'delete', key: keyOf(index) }))

  const found: string[] = []
  let cursor: Uint8Array | undefined
  let pages = 0
  let shortPages = 0
  do {
    const from = cursor
    const result = send<ListPage>((done) =>
      fixture.router.list(bucketOf(), { limit: 10_000, values: false, cursor: from, timeoutMs: 600_000 }, done),
    )
    fixture.settle()
    assert.equal(result.error, undefined)
    const { response } = result
    for (const { key } of response!.keys) found.push(textOf(key))
    cursor = response!.cursor
    pages++
    if (cursor !== undefined && response!.keys.length < 10_000) shortPages++
    assert.ok(pages < 100)
  } while (cursor !== undefined)
  const wanted = Array.from({ length: deadKeys }, (_, index) => index).filter(isLive)
  assert.deepEqual(
    found,
    wanted.map((index) => textOf(keyOf(index))),
  )
  assert.ok(shortPages > 0, 'A page ended early')
})
