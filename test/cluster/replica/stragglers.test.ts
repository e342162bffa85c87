import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Stragglers } from '../../../src/cluster/replica/stragglers.ts'
import { DurabilityNumber } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { RequestFrame } from '../../../src/engine/frames/request-frame.ts'

function frameOf(kind: number, bodyBytes = 0): RequestFrame {
  const frame = new RequestFrame().create(kind, 1, Uint8Array.of(1), bodyBytes)
  frame.durability = DurabilityNumber.sync
  return frame
}

class Fixture {
  readonly stragglers = new Stragglers({ isFar: (node) => node === 'far', overdue: () => [] })
  #nowMs = 0

  /** Lets each node respond once per tick, after its time. With Infinity it never does. Returns the stragglers. */
  pass(
    durationMs: number,
    timesMs: Record<string, number>,
    frame = frameOf(FrameKind.read),
    responseBytes = 0,
  ): string[] {
    for (const endMs = this.#nowMs + durationMs; this.#nowMs < endMs; ) {
      for (const [node, timeMs] of Object.entries(timesMs)) {
        const estimate = this.stragglers.estimateFor(node, frame)
        estimate?.requested(this.#nowMs)
        if (timeMs < Infinity) estimate?.responded(timeMs, responseBytes)
      }
      this.#nowMs += 25
      this.stragglers.tick(this.#nowMs)
    }
    return ['a', 'b', 'c', 'far'].filter((node) => this.stragglers.has(node))
  }
}

test('Stragglers: a much slower peer straggles, until its estimate has decayed', () => {
  const fixture = new Fixture()
  assert.deepEqual(fixture.pass(500, { a: 1, b: 3 }), [])
  assert.deepEqual(fixture.pass(200, { a: 1, b: 30 }), ['b'])
  assert.deepEqual(fixture.pass(1000, { a: 1 }), ['b'])
  assert.deepEqual(fixture.pass(3000, { a: 1 }), [])
})

test('Stragglers: an open request counts before its response, but a lost one not for ever', () => {
  const fixture = new Fixture()
  fixture.pass(500, { a: 1, b: 1 })
  assert.deepEqual(fixture.pass(50, { a: 1, b: Infinity }), ['b'])
  assert.deepEqual(fixture.pass(8000, { a: 1 }), [])
})

test('Stragglers: there is none if most peers are slow, and another site is not slow', () => {
  assert.deepEqual(new Fixture().pass(500, { a: 1, b: 40, c: 50 }), [])
  assert.deepEqual(new Fixture().pass(500, { a: 1, b: 1, far: 80 }), [])
})

test('Stragglers: only requests of the same class are compared', () => {
  const fixture = new Fixture()
  fixture.pass(500, { a: 1, b: 1 })
  for (const frame of [frameOf(FrameKind.replicate), frameOf(FrameKind.apply), frameOf(FrameKind.list)])
    assert.deepEqual(fixture.pass(500, { b: 40 }, frame), [])
  assert.deepEqual(fixture.pass(500, { b: 40 }, frameOf(FrameKind.read), 1 << 20), [])
  assert.deepEqual(fixture.pass(500, { a: 400 }, frameOf(FrameKind.replicate, 1 << 20)), [])
  assert.deepEqual(fixture.pass(500, { a: 2, b: 40 }, frameOf(FrameKind.replicate)), ['b'])
})
