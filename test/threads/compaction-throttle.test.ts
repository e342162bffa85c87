import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CompactionThrottle, JobBursts, type JobSignals } from '../../src/threads/compaction-throttle.ts'

const MiB = 1024 * 1024
const calm = { debt: 0, slowReads: 0, lateMs: 0 }
const disturbed = { debt: 0, slowReads: 100, lateMs: 0 }

const rateOf = (throttle: CompactionThrottle, signals: JobSignals): number => throttle.next(signals).bytesPerSecond

test('CompactionThrottle throttles jobs while requests are slow and recovers afterwards', () => {
  const throttle = new CompactionThrottle()
  assert.equal(rateOf(throttle, calm), 0, 'Jobs are not throttled at first')
  const rates = Array.from({ length: 8 }, () => rateOf(throttle, disturbed))
  assert.equal(rates[0], 256 * MiB)
  for (const [index, rate] of rates.entries()) assert.ok(index === 0 || rate <= rates[index - 1]!)
  assert.equal(rates.at(-1), 24 * MiB, 'The rate never drops below its minimum')
  assert.equal(rateOf(throttle, { ...calm, lateMs: 9 }), 24 * MiB, 'A delayed shard also throttles jobs')
  let steps = 0
  while (rateOf(throttle, calm) !== 0) assert.ok(++steps < 20)
  assert.ok(steps > 5)
})

test('CompactionThrottle raises the rate as the debt grows', () => {
  const throttle = new CompactionThrottle()
  for (let round = 0; round < 8; round++) rateOf(throttle, disturbed)
  const rates = [0, 0.1, 0.25, 0.49].map((debt) => rateOf(throttle, { ...disturbed, debt }))
  for (const [index, rate] of rates.entries()) assert.ok(index === 0 || rate > rates[index - 1]!, `${rates}`)
  assert.equal(rateOf(throttle, { ...disturbed, debt: 0.5 }), 0)
})

test('CompactionThrottle pauses jobs between bursts unless the debt is high', () => {
  const throttle = new CompactionThrottle()
  for (const debt of [0, 0.49]) assert.equal(throttle.next({ ...calm, debt }).pauses, true)
  assert.equal(throttle.next({ ...calm, debt: 0.5 }).pauses, false)
})

/**
 * Runs a job in steps of 0.05 ms and 4 KiB. Returns its longest stretch without a rest, and the
 * share of time in which it worked.
 */
function workOf(
  bursts: JobBursts,
  rate: { bytesPerSecond: number; pauses: boolean },
): { longestMs: number; share: number } {
  let nowMs = 0
  let workedMs = 0
  let stretchMs = 0
  let longestMs = 0
  for (let step = 0; step < 20_000; step++) {
    nowMs += 0.05
    workedMs += 0.05
    stretchMs += 0.05
    longestMs = Math.max(longestMs, stretchMs)
    const pauseMs = bursts.pauseMs(4096, nowMs, rate)
    if (pauseMs === 0) continue
    nowMs += pauseMs
    stretchMs = 0
    bursts.resume(nowMs)
  }
  return { longestMs, share: workedMs / nowMs }
}

test('JobBursts: jobs run in short bursts unless they are hurried', () => {
  for (const isThrottled of [true, false]) {
    const { longestMs, share } = workOf(new JobBursts(isThrottled, 0), { bytesPerSecond: 0, pauses: true })
    assert.ok(longestMs <= 0.35, `${longestMs}`)
    assert.ok(isThrottled ? share > 0.75 : share > 0.5, `${share}`)
  }
  assert.equal(workOf(new JobBursts(true, 0), { bytesPerSecond: 0, pauses: false }).share, 1)
})

test('JobBursts: a throttled job keeps its rate with and without pauses', () => {
  // 4 KiB per 0.05 ms are 78 MiB/s.
  for (const pauses of [true, false]) {
    const { share } = workOf(new JobBursts(true, 0), { bytesPerSecond: 8 * MiB, pauses })
    assert.ok(Math.abs(share - 8 / 78.125) < 0.01, `${share}`)
  }
  assert.ok(
    workOf(new JobBursts(false, 0), { bytesPerSecond: 8 * MiB, pauses: true }).share > 0.5,
    'A flush is not throttled',
  )
})
