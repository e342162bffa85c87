import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Backoff } from '../../../src/buckets/strong/backoff.ts'
import { firstTerm, nextTerm } from '../../../src/buckets/strong/term.ts'

test('Backoff: each leader that follows soon gets twice as long, and one after a calm time gets none', () => {
  const backoff = new Backoff()
  let term = firstTerm(1)
  let nowMs = 0
  const graceOfNext = (afterMs: number): number => {
    term = nextTerm(term, 0)
    nowMs += afterMs
    let graceMs = 0
    while (backoff.protects(7, term, nowMs + graceMs)) graceMs += 100
    return graceMs
  }
  const pausesMs = [0, 4000, 4000, 4000, 4000, 4000, 4000, 10_000]
  assert.deepEqual(pausesMs.map(graceOfNext), [0, 200, 400, 800, 1600, 3200, 3200, 0])
})
