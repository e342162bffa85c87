import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { FallbackVersions, type FallbackWrite } from '../../../src/replication/coordinator/fallback-versions.ts'
import type { Bucket } from '../../../src/replication/requests.ts'
import { ActorRegistry } from '../../../src/versions/actor-registry.ts'
import { sync, type VersionSet } from '../../../src/versions/version-set.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'

const key = Buffer.from('key')
const seen = [{ low: 1, high: 2, counter: 3 }]
const valuesOf = ({ versions }: VersionSet): string[] =>
  versions.map(({ value }) => Buffer.from(value).toString()).sort()

function fixture() {
  const actors = new ActorRegistry()
  const fallbacks = new FallbackVersions(new SimClock(), new SeededRandom('stand-in'), actors)
  const make = (value: string | Buffer, context: typeof seen | undefined, of = key, parts: Partial<Bucket> = {}) => {
    const version = { tombstone: value === '', expiresAtMs: 0, contentType: '', value: Buffer.from(value) }
    return fallbacks.write(5, bucketOf(parts), of, context, version)
  }
  const made = (value: string, context: typeof seen | undefined): FallbackWrite => {
    const write = make(value, context)
    assert.ok(!(write instanceof SunwiseError))
    return write
  }
  const write = (...parts: Parameters<typeof make>): VersionSet => {
    const result = make(...parts)
    assert.ok(!(result instanceof SunwiseError), String(result))
    return result.set
  }
  const takeBack = (write: FallbackWrite): boolean => fallbacks.takeBack(bucketOf().id, key, write)
  return { make, made, write, takeBack }
}

test('FallbackVersions: concurrent writes are siblings in whatever order a replica receives them', () => {
  const { write } = fixture()
  const first = write('first', seen)
  const second = write('second', seen)
  assert.deepEqual(valuesOf(sync(first, second)), ['first', 'second'])
  assert.deepEqual(valuesOf(sync(second, first)), ['first', 'second'])
  assert.deepEqual(valuesOf(sync(first, write('all that there is', undefined))), ['all that there is'])
})

test('FallbackVersions: the last write wins in buckets with conflict=lww', () => {
  const { write } = fixture()
  const first = write('first', seen, key, { conflict: 'lww' })
  assert.deepEqual(valuesOf(sync(first, write('second', seen, key, { conflict: 'lww' }))), ['second'])
})

test('FallbackVersions: a write does not replace an earlier write that was evicted', () => {
  const { write } = fixture()
  const first = write('first', seen)
  const large = Buffer.alloc(1024 * 1024)
  for (let index = 0; index < 20; index++) write(large, undefined, Buffer.from(`other ${index}`))
  assert.deepEqual(valuesOf(sync(first, write('second', seen))), ['first', 'second'])
})

test('FallbackVersions: a write that no node accepted is removed unless a later one includes it', () => {
  const { made, takeBack } = fixture()
  const kept = made('kept', seen)
  const refused = made('refused', seen)
  assert.ok(takeBack(refused))
  const first = made('first', seen)
  assert.deepEqual(valuesOf(first.set), ['first', 'kept'])
  const second = made('second', seen)
  assert.ok(!takeBack(first), 'The second write also contains the version')
  assert.ok(takeBack(second))
  assert.ok(takeBack(first), 'The second write was not stored')
  assert.ok(takeBack(kept))
  assert.deepEqual(valuesOf(made('last', seen).set), ['last'])
})

test('FallbackVersions: limits the number and size of siblings like a replica', () => {
  const { make } = fixture()
  const codeOf = (result: ReturnType<typeof make>): string => (result instanceof SunwiseError ? result.code : 'made')
  const large = Buffer.alloc(Limits.valueBytesDefault)
  assert.equal(codeOf(make(large, seen)), 'made')
  assert.equal(codeOf(make(large, seen)), 'VERSION_SET_TOO_LARGE')
  assert.equal(codeOf(make(large, undefined)), 'made')
  const other = Buffer.from('other')
  for (let count = 0; count < Limits.siblingsMax; count++) assert.equal(codeOf(make('sibling', seen, other)), 'made')
  assert.equal(codeOf(make('sibling', seen, other)), 'TOO_MANY_SIBLINGS')
  assert.equal(codeOf(make('all of them', undefined, other)), 'made')
})

test('FallbackVersions: evicts small deletes before they use much memory', () => {
  const { write } = fixture()
  const first = write('', seen)
  const actorOf = ({ versions }: VersionSet): number => versions.at(-1)!.actor
  let count = 0
  while (actorOf(write('', undefined, Buffer.from(`key ${count}`))) === actorOf(first)) count++
  assert.ok(count > 10_000 && count < 25_000, `${count} deletes of some 500 bytes of heap each`)
})
