import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type FlushedStore, Flusher } from '../../../../src/engine/storage/space/flusher.ts'
import type { Tables } from '../../../../src/engine/storage/tables/tables.ts'

test('Flusher: leaves mostly dead segments to the recycler only while recycling gains memory', () => {
  const recycler = { willHelp: true }
  const store = {
    recycler,
    arena: { segments: 6, segmentBytes: 16_384 },
    index: { hasCapacity: () => true },
    live: { sizeOfSegment: () => 1000 },
    log: { segmentsUsed: 3, full: [{ segment: 0 }, { segment: 1 }] },
    budget: { segmentsAllowed: () => 6, isDiskFull: false },
  }
  const flusher = new Flusher(store as unknown as FlushedStore, {} as Tables)
  assert.equal(flusher.isDue, false)
  recycler.willHelp = false
  assert.equal(flusher.isDue, true)
})
