import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ETags } from '../../../src/buckets/strong/etags.ts'
import { changesPerTerm } from '../../../src/model/versions/strong/etag-base.ts'

const term = 2 ** 30 + 16

function next(etags: ETags, leaderTerm: number): { term: number; sequence: number } {
  const etag = { term: leaderTerm, sequence: 7 }
  etags.assign(etag, 0, leaderTerm)
  return etag
}

test('ETags: a term keeps the base of its first step, and a single node uses a new one at once', () => {
  const store = { etagBase: 0 }
  const etags = new ETags(store)
  etags.beginTerm(0)
  store.etagBase = 1000
  assert.deepEqual(next(etags, term), { term, sequence: 7 })
  assert.deepEqual(next(etags, 0), { term: 1001, sequence: 7 })
  etags.beginTerm(0)
  assert.deepEqual(next(etags, term), { term: 1016, sequence: 16 * changesPerTerm })
})

test('ETags: a term is exhausted before its count reaches the next term (slow)', () => {
  const etags = new ETags({ etagBase: 1000 })
  etags.beginTerm(0)
  for (let count = 0; count < changesPerTerm && !etags.isExhausted(0); count++) next(etags, term)
  assert.ok(next(etags, term).sequence < 17 * changesPerTerm)
})
