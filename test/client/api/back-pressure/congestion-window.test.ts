import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  CongestionWindow,
  type Flight,
  initialSize,
} from '../../../../src/client/api/back-pressure/congestion-window.ts'

type Model = { perSecond: number; distanceMs: number; limitMs: number; clients?: number }

/** Lets clients with endless work use a store that serves one request at a time. Measures the last 10 of 30 s. */
function saturate({ perSecond, distanceMs, limitMs, clients = 1 }: Model) {
  const windows = Array.from({ length: clients }, () => new CongestionWindow(256))
  const flights: { window: CongestionWindow; flight: Flight; endsAtMs: number }[] = []
  let [freeAtMs, served, slowestMs, slowestEverMs] = [0, 0, 0, 0]
  const fill = (window: CongestionWindow, nowMs: number): void => {
    while (!window.isFull) {
      freeAtMs = Math.max(freeAtMs, nowMs) + 1000 / perSecond
      flights.push({ window, flight: window.occupy(1, nowMs), endsAtMs: freeAtMs + distanceMs })
    }
  }
  for (const window of windows) fill(window, 0)
  for (const { window, flight, endsAtMs } of flights) {
    if (endsAtMs > 30_000) break
    const tookMs = endsAtMs - flight.sentAtMs
    window.release(flight, endsAtMs)
    if (tookMs > limitMs) window.recordOverload(flight)
    else window.recordResponse(flight, limitMs, endsAtMs)
    slowestEverMs = Math.max(slowestEverMs, tookMs)
    if (endsAtMs > 20_000) [served, slowestMs] = [served + 1, Math.max(slowestMs, tookMs)]
    fill(window, endsAtMs)
  }
  return { utilization: served / 10 / perSecond, slowestMs, slowestEverMs }
}

for (const [name, model, slowestMsMax] of [
  ['a near store', { perSecond: 3000, distanceMs: 5, limitMs: 5000 }, 300],
  ['a distant store', { perSecond: 2000, distanceMs: 700, limitMs: 5000 }, 1500],
  ['a distant store with a short time limit', { perSecond: 3000, distanceMs: 80, limitMs: 200 }, 120],
  ['a slow store', { perSecond: 100, distanceMs: 5, limitMs: 1000 }, 600],
  ['a store with twenty clients', { perSecond: 2000, distanceMs: 5, limitMs: 1000, clients: 20 }, 600],
] as const) {
  test(`A window keeps ${name} busy, and its requests well within their time limit`, () => {
    const { utilization, slowestMs } = saturate(model)
    assert.ok(utilization > 0.95 && slowestMs < slowestMsMax, `${utilization} busy, up to ${slowestMs} ms`)
  })
}

test('A window grows only while it is needed, and returns to its first size afterwards', () => {
  const window = new CongestionWindow(64)
  const round = (count: number, atMs: number): number => {
    for (const flight of Array.from({ length: count }, () => window.occupy(1, atMs))) {
      window.release(flight, atMs + 1)
      window.recordResponse(flight, 5000, atMs + 1)
    }
    return Math.round(window.size)
  }
  assert.deepEqual([round(10, 0), round(64, 10), round(10, 20), round(10, 60_000)], [64, 128, 128, 64])
})

test('The first burst at a very slow store uses less than half of the time limit', () => {
  for (const clients of [1, 3]) {
    const { utilization, slowestEverMs } = saturate({ perSecond: 40 * clients, distanceMs: 5, limitMs: 5000, clients })
    assert.ok(utilization > 0.95 && slowestEverMs < 2500, `${utilization} busy, up to ${slowestEverMs} ms`)
  }
})

test('One fast response opens a new window to its burst size, but a slow one does not', () => {
  const sizeAfter = (tookMs: number): number => {
    const window = new CongestionWindow(256)
    const flight = window.occupy(1, 0)
    window.release(flight, tookMs)
    window.recordResponse(flight, 5000, tookMs)
    return window.size
  }
  assert.deepEqual([sizeAfter(2), sizeAfter(500)], [256, initialSize])
})
