import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ChunkPacer, chunkTimeoutMs } from '../../../src/cluster/repair/chunk-pacer.ts'
import { RepairBudget } from '../../../src/cluster/repair/repair-budget.ts'
import { RepairLimits } from '../../../src/config.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const full = { end: Uint8Array.of(1), isCongested: false }
const short = { ...full, end: undefined }
const quickMs = 1
const slowMs = chunkTimeoutMs / 2

function setUp(bytesPerSecond = 1e9) {
  const budget = new RepairBudget(new SimClock(), bytesPerSecond)
  const pacer = new ChunkPacer(budget)
  /** Returns the size of the next chunk, as a multiple of a small one. */
  const scaleOf = (source: string): number => pacer.nextSize(source).bytesMax / RepairLimits.transferChunkBytesMax
  /** Returns the scale after a request to node a. */
  const scaleAfter = (tookMs: number, page: Parameters<ChunkPacer['record']>[2]): number => {
    pacer.record('a', tookMs, page)
    return scaleOf('a')
  }
  return { budget, pacer, scaleOf, scaleAfter }
}

test('ChunkPacer: a chunk is large only after a quick, full one', () => {
  const { scaleOf, scaleAfter } = setUp()
  assert.equal(scaleOf('a'), 1)
  assert.equal(scaleAfter(quickMs, short), 1)
  assert.equal(scaleAfter(slowMs, full), 1)
  assert.equal(scaleAfter(quickMs, full), 4)
  assert.equal(scaleAfter(quickMs, short), 4)
  assert.equal(scaleAfter(slowMs, short), 1)
})

test('ChunkPacer: a chunk is small after a failure, however quick that was', () => {
  const { scaleAfter } = setUp()
  assert.equal(scaleAfter(quickMs, undefined), 1)
  assert.equal(scaleAfter(quickMs, full), 4)
  assert.equal(scaleAfter(quickMs, undefined), 1)
  assert.equal(scaleAfter(quickMs, short), 1)
})

test('ChunkPacer: each source has its own size, until it leaves the cluster', () => {
  const { pacer, scaleOf } = setUp()
  const sources = ['quick', 'slow', 'congested', 'failing', 'unasked', 'leaving']
  pacer.record('quick', quickMs, full)
  pacer.record('slow', slowMs, full)
  pacer.record('congested', 400, { ...full, isCongested: true })
  pacer.record('failing', quickMs, undefined)
  pacer.record('leaving', quickMs, full)
  const large = (): string[] => sources.filter((source) => scaleOf(source) > 1)
  assert.deepEqual(large(), ['quick', 'leaving'])
  pacer.retain((node) => node !== 'leaving')
  assert.deepEqual(large(), ['quick'])
})

test('ChunkPacer: a congested source must be quicker for a large chunk', () => {
  const { scaleAfter } = setUp()
  const congested = { ...full, isCongested: true }
  assert.deepEqual([scaleAfter(400, full), scaleAfter(400, congested), scaleAfter(20, congested)], [4, 1, 4])
})

test('ChunkPacer: a chunk of a congested source delays the next by its own time, up to a limit', () => {
  const pauseMsOf = (tookMs: number, isCopyMissing: boolean): number => {
    const { budget, pacer } = setUp()
    pacer.yieldToClients(tookMs, isCopyMissing)
    return budget.yieldedMs
  }
  assert.deepEqual([pauseMsOf(40, false), pauseMsOf(40, true), pauseMsOf(4000, false)], [40, 20, 250])
})

test('ChunkPacer: a large chunk is at most a tenth of a second of the repair rate', () => {
  const scaleAt = (chunksPerSecond: number): number =>
    setUp(chunksPerSecond * RepairLimits.transferChunkBytesMax).scaleAfter(quickMs, full)
  assert.deepEqual([1, 25, 1000].map(scaleAt), [1, 2, 4])
})
