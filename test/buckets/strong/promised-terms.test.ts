import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { PromisedTerms } from '../../../src/buckets/strong/promised-terms.ts'
import { firstTerm, nextTerm } from '../../../src/buckets/strong/term.ts'
import { Limits } from '../../../src/config.ts'
import type { Done } from '../../../src/env.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { toHex } from '../../support/bytes.ts'

const floor = firstTerm(1)
const first = nextTerm(floor, 0)
const second = nextTerm(first, 1)

class Fixture {
  readonly catalog = new SimCatalog({ completions: 'queued' })
  readonly results: string[] = []
  epoch = 1
  advance = (done: Done): void => done(undefined)
  readonly promisedTerms = this.restart()

  restart(): PromisedTerms {
    const replicaMap = () => ({ changedAt: () => this.epoch, writersOf: () => [] })
    return new PromisedTerms({ catalog: this.catalog, replicaMap, advance: (done) => this.advance(done) })
  }

  promise(partition: number, term: number): void {
    this.promisedTerms.promise(partition, term, (error) => this.results.push(error?.code ?? `${partition}`))
  }
}

test('PromisedTerms: a promise is confirmed only once it is stored, and waiting promises share a commit', () => {
  const fixture = new Fixture()
  const { catalog, results } = fixture
  for (const partition of [1, 1, 2, 3]) fixture.promise(partition, first)
  assert.deepEqual([...results], [])
  catalog.step()
  assert.deepEqual([...results], ['1'])
  catalog.drain()
  assert.deepEqual([results, catalog.commits], [['1', '1', '2', '3'], 2])
  fixture.promise(3, first)
  assert.deepEqual([results.length, catalog.pending], [5, 0], 'A stored promise costs nothing')
  assert.deepEqual([fixture.restart().of(3), fixture.restart().of(4)], [first, floor])
})

test('PromisedTerms: a term that was only learned, or whose commit failed, is stored before it is promised', () => {
  const fixture = new Fixture()
  fixture.promisedTerms.learn(1, first)
  fixture.catalog.fail({ error: 'ENOSPC' })
  for (const stored of [floor, first]) {
    fixture.promise(1, first)
    fixture.catalog.drain()
    assert.equal(fixture.restart().of(1), stored)
  }
  assert.deepEqual(fixture.results, ['DISK_FULL', '1'])
})

test('PromisedTerms: nothing is stored or promised before the rollback mark has advanced', () => {
  const fixture = new Fixture()
  fixture.advance = (done) => done(new SunwiseError('DISK_FAILED', 'The mark is not stored'))
  fixture.promise(1, first)
  assert.deepEqual([fixture.results, fixture.catalog.pending], [['DISK_FAILED'], 0])
})

test('PromisedTerms.admit() refuses earlier terms and earlier stages, separately for each partition', () => {
  const fixture = new Fixture()
  const laterThan = (partition: number, term: number) => fixture.promisedTerms.admit(partition, term)?.extra?.['term']
  assert.deepEqual([laterThan(1, second), laterThan(1, second), laterThan(1, first)], [undefined, undefined, second])
  assert.equal(laterThan(2, first), undefined)
  assert.equal(fixture.promisedTerms.highestOf(1), second)
  fixture.epoch++
  assert.equal(laterThan(1, second), firstTerm(2))
})

test('PromisedTerms.adopt() durably refuses every leader of that round', () => {
  const fixture = new Fixture()
  fixture.promisedTerms.adopt(1, second, (error) => fixture.results.push(error?.code ?? 'adopted'))
  assert.equal(fixture.results.length, 0)
  fixture.catalog.drain()
  assert.deepEqual(fixture.results, ['adopted'])
  const promisedTerms = fixture.restart()
  const last = nextTerm(first, 2 * Limits.replicasMax - 1)
  assert.equal(promisedTerms.admit(1, last)?.code, 'NOT_LEADER')
  assert.equal(promisedTerms.admit(1, nextTerm(last, 0)), undefined)
})

test('PromisedTerms: a row has exactly these bytes, and a damaged one stops the node', () => {
  const fixture = new Fixture()
  fixture.promise(1, second)
  fixture.catalog.drain()
  const row = fixture.catalog.get('promises')!
  assert.equal(toHex(row), `02${'00'.repeat(8)}2100004000000000${'00'.repeat(8 * (Limits.partitions - 2))}`)
  for (const value of [row.with(0, 1), row.slice(0, -1), Uint8Array.of(...row, 0), row.with(8, 0xff)]) {
    fixture.catalog.commit([{ op: 'put', key: 'promises', value }], assert.ifError)
    fixture.catalog.drain()
    assert.throws(() => fixture.restart(), { code: 'CATALOG_CORRUPT' })
  }
})
