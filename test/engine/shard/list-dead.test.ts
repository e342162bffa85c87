/** Lists over long runs of deleted keys. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import type { DataOperation, DataOperationResult, ListPage, ListRequestOptions } from '../../../src/model/requests.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, send } from '../../support/engine/shard-fixture.ts'
import { seeds } from '../../tier.ts'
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
  const keyOf = (index: number): Uint8Array => toBytes(`{one}${String(index).padStart(7, '0')}`)
  const ofAll = (operationOf: (index: number) => DataOperation | undefined): void => {
    for (let first = 0; first < deadKeys; first += 1000) {
      const operations = Array.from({ length: 1000 }, (_, offset) => operationOf(first + offset))
      run(operations.filter((operation) => operation !== undefined))
    }
  }
  ofAll((index) => ({ op: 'put', key: keyOf(index), value: toBytes('v') }))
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

const namesOf = (count: number): string[] => Array.from({ length: count }, (_, index) => `{t}${10_000 + index}`)

function firstOf(lists: ListFixture, options: Partial<ListRequestOptions> = {}) {
  const request = { prefix: toBytes('{t}'), limit: 1, values: false, timeoutMs: 600_000, ...options }
  const { keys, skippedKeys } = lists.wait<ListPage>((done) => lists.fixture.router.list(bucketOf(), request, done))
  return { key: keys[0] && textOf(keys[0].key), skippedKeys: skippedKeys! }
}

test('A list checks a run of deleted keys once, in memory and in tables, and then jumps over it (slow)', () => {
  const names = namesOf(10_000)
  for (const segments of [100, 8]) {
    const lists = new ListFixture({ seed: 1, segments })
    lists.put(names)
    lists.delete(names.toSpliced(5000, 2))
    for (let round = 0; round < 50; round++) lists.step()
    assert.equal(lists.store.tables.flushes > 0, segments === 8)
    for (const reverse of [false, true]) {
      const [first, second] = [firstOf(lists, { reverse }), firstOf(lists, { reverse })]
      assert.deepEqual([first.key, second.key], Array(2).fill(names[reverse ? 5001 : 5000]))
      assert.ok(first.skippedKeys >= 4998 && second.skippedKeys < 800, `${first.skippedKeys}, ${second.skippedKeys}`)
    }
  }
})

test('Lists over deleted keys stay right while keys are written, deleted and flushed (slow)', () => {
  for (const seed of seeds(10)) {
    const lists = new ListFixture({ seed, segments: seed % 2 === 0 ? 100 : 8, mayCompact: true })
    const pick = (count: number): number => lists.random.u32() % count
    const names = namesOf(3000).map((name, index) => (index % 100 === 0 ? name.padEnd(Limits.keyBytesMax, '~') : name))
    const anyName = (): string => names[50 * pick(60) + pick(2)]!
    lists.put(names, 100)
    lists.delete(names)
    let live: string[] = []
    for (let round = 0; round < 60; round++) {
      const [name, from, reverse] = [anyName(), pick(2) === 0 ? '{t}' : anyName(), pick(2) === 0]
      lists.delete(live.splice(pick(6), 2))
      lists.put([name], 5000)
      live = [...new Set([...live, name])].sort()
      const wanted = live.filter((each) => each > from)
      const listed = lists.list('{t}', 1 + pick(3), { gt: toBytes(from), reverse })
      assert.deepEqual(reverse ? listed.reverse() : listed, wanted, `seed ${seed}, round ${round}`)
      if (round % 10 === 0) assert.deepEqual(lists.list('', 2), live)
    }
  }
})
