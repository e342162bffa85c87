import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { EpochMs, MonotonicMs } from '../../src/base/ids.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { ClockSkewMonitor, clockCodec, medianOffset } from '../../src/cluster/clock-skew.ts'

/** Nodes whose wall clocks are off by `offsets` milliseconds. Messages take `delayMs` each way. */
class Clocks {
  readonly watches: ClockSkewMonitor[]
  readonly offsets: number[]
  readonly alive: boolean[]
  #nowMs = 1000
  readonly #messages: { readonly at: number; readonly deliver: () => void }[] = []

  constructor(offsets: readonly number[], delayMs: number) {
    this.offsets = [...offsets]
    this.alive = offsets.map(() => true)
    const names = offsets.map((_, index) => `n${index}`)
    this.watches = offsets.map(
      (_, index) =>
        new ClockSkewMonitor({
          clock: {
            monotonicMs: () => this.#nowMs as MonotonicMs,
            epochMs: () => (1_000_000 + this.#nowMs + this.offsets[index]!) as EpochMs,
          },
          random: new SeededRandom(`clock ${index}`),
          peers: () => names.filter((_, other) => other !== index && this.alive[other]),
          send: (to, bytes) => {
            const target = names.indexOf(to)
            const deliver = (): void => this.watches[target]!.receive(names[index]!, bytes)
            this.#messages.push({ at: this.#nowMs + delayMs, deliver })
          },
        }),
    )
  }

  pass(durationMs: number): void {
    for (const end = this.#nowMs + durationMs; this.#nowMs < end; this.#nowMs += 50) {
      for (const watch of this.watches) watch.tick(this.#nowMs)
      for (const due of this.#messages.splice(0)) {
        if (due.at <= this.#nowMs) due.deliver()
        else this.#messages.push(due)
      }
    }
  }

  get astray(): readonly boolean[] {
    return this.watches.map(({ isSkewed }) => isSkewed)
  }
}

test('ClockSkewMonitor: of three nodes, only the one with a wrong clock distrusts its clock', () => {
  const clocks = new Clocks([0, 40, 900], 20)
  clocks.pass(10_000)
  assert.deepEqual(clocks.astray, [false, false, true])
  assert.ok(Math.abs(clocks.watches[2]!.offsetMs + 880) < 100, `${clocks.watches[2]!.offsetMs}`)
  clocks.offsets[2] = 0
  clocks.pass(10_000)
  assert.deepEqual(clocks.astray, [false, false, false])
})

test('ClockSkewMonitor: two nodes that differ both distrust their clocks, and a single node does not', () => {
  const clocks = new Clocks([0, -3_600_000], 5)
  clocks.pass(5000)
  assert.deepEqual(clocks.astray, [true, true])
  const alone = new Clocks([7_000_000], 5)
  alone.pass(5000)
  assert.deepEqual(alone.astray, [false])
  // The offset of a peer that is gone expires after a while.
  clocks.alive[1] = false
  clocks.pass(130_000)
  assert.equal(clocks.watches[0]!.isSkewed, false)
})

test('ClockSkewMonitor: a wrong clock is corrected to the others, or to the earlier one of two nodes', () => {
  const hourMs = 3_600_000
  const three = new Clocks([0, 3 * hourMs, 0], 5)
  const corrections = (clocks: Clocks): number[] =>
    clocks.watches.map(({ correctionMs }) => Math.round(correctionMs / 1000) * 1000 + 0)
  assert.deepEqual(corrections(three), [Number.NaN, Number.NaN, Number.NaN], 'no peer has reported its time yet')
  three.pass(10_000)
  assert.deepEqual(corrections(three), [0, -3 * hourMs, 0])
  // A node that no longer hears its peers keeps its correction.
  three.alive.fill(false)
  three.pass(130_000)
  assert.deepEqual(corrections(three), [0, -3 * hourMs, 0])
  const two = new Clocks([0, hourMs], 5)
  two.pass(5000)
  assert.deepEqual(corrections(two), [0, -hourMs])
})

test('ClockSkewMonitor: a node with a wrong clock keeps distrusting it while it hears no peers', () => {
  const clocks = new Clocks([0, 0, 3_600_000], 5)
  clocks.pass(10_000)
  clocks.alive.fill(false)
  clocks.pass(300_000)
  assert.deepEqual(clocks.astray, [false, false, true])
  clocks.alive.fill(true)
  clocks.offsets[2] = 0
  clocks.pass(10_000)
  assert.deepEqual(clocks.astray, [false, false, false])
})

test('ClockSkewMonitor: a slow network does not make a correct clock look wrong', () => {
  const clocks = new Clocks([0, 100, -100, 0, 50], 800)
  clocks.pass(60_000)
  assert.deepEqual(clocks.astray, [false, false, false, false, false])
})

test('ClockSkewMonitor: unsolicited responses and malformed messages are ignored', () => {
  const clocks = new Clocks([0, 0], 5)
  clocks.pass(3000)
  const [watch] = clocks.watches
  watch!.receive('n1', clockCodec.encode({ type: 'response', sentMs: 77, epochMs: 9_000_000_000 }))
  watch!.receive('n1', new Uint8Array(0))
  watch!.receive('n1', Uint8Array.of(1, 2, 3))
  assert.equal(watch!.isSkewed, false)
})

test('medianOffset() counts this node as 0, and takes the larger of two middle offsets', () => {
  assert.equal(medianOffset([]), 0)
  assert.equal(medianOffset([800]), 800)
  assert.equal(medianOffset([-800]), -800)
  assert.equal(medianOffset([800, 10]), 10)
  assert.equal(medianOffset([800, 900]), 800)
  assert.equal(medianOffset([800, 900, 0]), 800)
})
