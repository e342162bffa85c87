import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { ClockSync, clockCodec } from '../../../src/cluster/time/clock-sync.ts'
import { offsetsMax, StoreClock, wallClockOf, wallMsOf } from '../../../src/cluster/time/store-clock.ts'
import { TimeAgreement } from '../../../src/cluster/time/time-agreement.ts'
import { EventQueue } from '../../sim/cluster/event-queue.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { scale, seed } from '../../tier.ts'

const hourMs = 3_600_000
const tickMs = 100

class Member {
  readonly machine = new SimClock()
  readonly catalog = new SimCatalog({ random: new SeededRandom('catalog') })
  readonly logged: string[] = []
  time!: TimeAgreement
  sync!: ClockSync
  isCutOff = false
}

/** Members that only compare their clocks. Messages take `delayMs` each way. */
class Clocks {
  readonly members: Member[]
  readonly #exact = new SimClock()
  readonly #events = new EventQueue()
  readonly #delayMs: number

  constructor(offsetsMs: readonly number[], delayMs = 5) {
    this.#delayMs = delayMs
    this.members = offsetsMs.map(() => new Member())
    this.set(offsetsMs)
    this.restartAll()
    this.pass(5000)
  }

  /** Starts a member from its catalog, as after a kill. */
  restart(index: number): void {
    const member = this.members[index]!
    const logger = { emit: (name: string) => void member.logged.push(name) }
    member.time = new TimeAgreement(new StoreClock(member.machine), member.catalog, logger)
    const send = (to: string, bytes: Uint8Array): void =>
      this.#events.after(this.#delayMs, () => {
        const target = this.members[Number(to)]!
        target.machine.advanceTo(this.#events.nowMs)
        if (!member.isCutOff && !target.isCutOff) target.sync.receive(`${index}`, bytes)
      })
    member.sync = new ClockSync({ self: `${index}`, time: member.time, isAlive: () => true, send })
    member.sync.adopt(Object.keys(this.members))
  }

  restartAll(): void {
    for (const index of this.members.keys()) this.restart(index)
  }

  /** Sets how far each machine is ahead of the exact time. */
  set(offsetsMs: readonly number[]): void {
    for (const [index, { machine }] of this.members.entries())
      machine.jumpEpoch(this.#exact.epochMs() + offsetsMs[index]! - machine.epochMs())
  }

  pass(durationMs: number, check?: () => void): void {
    for (let leftMs = durationMs; leftMs > 0; leftMs -= tickMs) {
      const endMs = this.#events.nowMs + tickMs
      while (this.#events.step(endMs));
      this.#events.nowMs = endMs
      this.#exact.advanceTo(endMs)
      for (const { machine, sync } of this.members) {
        machine.advanceTo(endMs)
        sync.tick()
      }
      check?.()
    }
  }

  /** Seconds that each member's store time is ahead of the exact time. */
  get store(): number[] {
    return this.members.map(({ time }) => this.#secondsAhead(time.clock.epochMs()))
  }

  get wall(): number[] {
    return this.members.map(({ time }) => this.#secondsAhead(wallClockOf(time.clock).epochMs()))
  }

  get skewed(): boolean[] {
    return this.members.map(({ sync }) => sync.isSkewed)
  }

  #secondsAhead(timeMs: number): number {
    return Math.round((timeMs - this.#exact.epochMs()) / 1000) + 0
  }
}

test('Clocks: a jump of a minority never moves the time, and only those nodes report it', () => {
  for (const offsetsMs of [
    [hourMs, 0],
    [-hourMs, 0],
    [0, hourMs, 0],
    [-900, 0, 0],
    [hourMs, hourMs, 0, 0, 0],
  ]) {
    const exact = offsetsMs.map(() => 0)
    const clocks = new Clocks(exact)
    const check = (): void => assert.deepEqual([clocks.store, clocks.wall], [exact, exact])
    for (const next of [offsetsMs, exact]) {
      clocks.set(next)
      check()
      clocks.pass(10_000, check)
      assert.deepEqual(clocks.skewed, next.map(Boolean))
    }
  }
})

test('Clocks: a node that is cut off keeps its time through a jump', () => {
  const clocks = new Clocks([0, 0, 0])
  clocks.members[2]!.isCutOff = true
  clocks.set([0, 0, hourMs])
  clocks.pass(200_000)
  assert.deepEqual(
    [clocks.store, clocks.skewed],
    [
      [0, 0, 0],
      [false, false, true],
    ],
  )
})

test('Clocks: a node that starts with a wrong clock exchanges and removes nothing until it has the time', () => {
  for (const offsetMs of [hourMs, -hourMs]) {
    const clocks = new Clocks([0, 0, offsetMs])
    assert.deepEqual(clocks.store, [0, 0, 0])
    const member = clocks.members[2]!
    member.isCutOff = true
    clocks.restart(2)
    clocks.pass(5000)
    assert.deepEqual([member.sync.admits('0'), member.time.clock.removalMs()], [false, 0])
    member.isCutOff = false
    clocks.pass(tickMs)
    assert.deepEqual([member.sync.admits('0'), clocks.store], [true, [0, 0, 0]])
  }
})

test('Clocks: a node that was cut off while all clocks jumped asks for the time with its first data', () => {
  const clocks = new Clocks([0, 0, 0])
  const member = clocks.members[2]!
  member.isCutOff = true
  clocks.set([hourMs, hourMs, hourMs])
  clocks.pass(500)
  assert.deepEqual(clocks.store, [3600, 3600, 0])
  member.isCutOff = false
  member.sync.admits('0')
  clocks.pass(tickMs)
  assert.deepEqual(clocks.store, [3600, 3600, 3600])
})

test('Clocks: two nodes that start with different clocks use the earlier one', () => {
  assert.deepEqual(new Clocks([0, hourMs]).store, [0, 0])
})

test('Clocks: a clock that runs fast is corrected, and does not move the others', () => {
  const clocks = new Clocks([0, 0, 0])
  clocks.members[0]!.machine.setRate(1.1)
  clocks.pass(60_000)
  assert.deepEqual(
    [clocks.store, clocks.skewed],
    [
      [0, 0, 0],
      [true, false, false],
    ],
  )
})

test('Clocks: the wall time follows a majority or a single node, and the store time never goes back', () => {
  for (const count of [1, 2, 3]) {
    const all = (value: number): number[] => new Array(count).fill(value)
    const clocks = new Clocks(all(0))
    for (const [wall, store] of [
      [-3600, 0],
      [0, 0],
      [3600, 3600],
      [0, 3600],
    ] as const) {
      clocks.set(all(1000 * wall))
      clocks.pass(2 * tickMs)
      assert.deepEqual([clocks.wall, clocks.store], [all(wall), all(store)])
      clocks.pass(3000)
      assert.ok(!clocks.skewed.includes(true))
    }
    const { logged, time } = clocks.members[0]!
    assert.deepEqual(logged, ['clock.setBack', 'clock.setForward', 'clock.setForward', 'clock.setBack'])
    assert.equal(time.recentJumpMs, -hourMs)
    if (count > 1) continue
    clocks.pass(600_000)
    assert.equal(time.recentJumpMs, 0)
  }
})

test('Clocks: a single node follows a jump forward before its next tick', () => {
  const clocks = new Clocks([0])
  clocks.set([hourMs])
  assert.deepEqual(clocks.store, [3600])
})

test('Clocks: times from before a jump are shown unchanged, and the number of offsets is limited', () => {
  const clocks = new Clocks([0])
  const { time } = clocks.members[0]!
  const beforeMs = time.clock.epochMs()
  for (let hours = 1; hours < 2 * offsetsMax; hours++) {
    clocks.set([-hours * hourMs])
    clocks.pass(tickMs)
    assert.deepEqual([wallMsOf(time.clock, beforeMs), clocks.wall], [beforeMs, [-3600 * hours]])
  }
  assert.equal(time.generation.offsets.length, offsetsMax)
})

test('Clocks: the store time catches up with a horizon that is later than the saved time', () => {
  const clocks = new Clocks([0, 0, 0])
  const { clock } = clocks.members[1]!.time
  clock.recordHorizon(clock.epochMs() + hourMs)
  clocks.pass(3000)
  assert.deepEqual(clocks.wall, [0, 0, 0])
  assert.ok(clocks.store.every((seconds) => seconds >= 3597))
})

test('Clocks: a member that missed a restart at a later time does not move the store time back', () => {
  const clocks = new Clocks([0, 0, 0])
  const [, second, third] = clocks.members
  third!.isCutOff = true
  clocks.set([hourMs, hourMs, 0])
  clocks.restart(0)
  clocks.restart(1)
  clocks.pass(3000)
  assert.deepEqual(clocks.store, [3600, 3600, 0])
  second!.isCutOff = true
  third!.isCutOff = false
  clocks.set([0, 0, 0])
  clocks.pass(3000)
  assert.deepEqual([clocks.store, clocks.wall[0], third!.logged], [[3600, 3600, 3600], 0, ['clock.setBack']])
})

test('Clocks: after any jumps, cuts and restarts, all nodes agree and the store time has not gone back (slow)', () => {
  for (let run = seed; run < seed + 15 * scale; run++) {
    const random = new SeededRandom(`clocks ${run}`)
    const exact = new Array<number>(random.between(1, 5)).fill(0)
    const clocks = new Clocks(exact, random.pick([1, 20]))
    const draw = (): number => random.pick([0, 0, hourMs, -hourMs, 24 * hourMs])
    let reached = 0
    for (let step = 0; step < 6; step++) {
      const common = draw()
      clocks.set(exact.map(() => (random.chance(1, 4) ? draw() : common)))
      const restartsAll = random.chance(1, 4)
      for (const [index, member] of clocks.members.entries()) {
        member.isCutOff = random.chance(1, 6)
        if (restartsAll || random.chance(1, 6)) clocks.restart(index)
      }
      clocks.pass(random.pick([200, 3000]))
      reached = Math.max(reached, ...clocks.store.filter((_, index) => clocks.members[index]!.time.clock.isConfirmed))
    }
    clocks.set(exact)
    for (const member of clocks.members) member.isCutOff = false
    clocks.pass(10_000)
    assert.deepEqual(clocks.wall, exact, `Run ${run}`)
    assert.equal(new Set(clocks.store).size, 1, `Run ${run}`)
    // A kill may lose the time since the last save.
    assert.ok(clocks.store[0]! >= reached - 30, `Run ${run}: ${clocks.store[0]} s after ${reached} s`)
  }
})

test('Clocks: the store time does not go back if all clocks are set back while all nodes are down', () => {
  for (const exact of [[0], [0, 0, 0]]) {
    const clocks = new Clocks(exact.map(() => hourMs))
    clocks.set(exact)
    clocks.restartAll()
    clocks.pass(tickMs)
    assert.deepEqual(clocks.wall, exact)
    assert.ok(
      clocks.store.every((seconds) => seconds >= 3600 && seconds <= 3611),
      `${clocks.store}`,
    )
  }
})

test('Clocks: a slow network does not make a correct clock look wrong', () => {
  const clocks = new Clocks([0, 100, -100, 0, 50], 800)
  clocks.pass(30_000, () => assert.deepEqual([clocks.store, clocks.skewed.includes(true)], [[0, 0, 0, 0, 0], false]))
})

test('Clocks: responses of strangers and malformed messages are ignored', () => {
  const clocks = new Clocks([0, 0])
  const { sync, time } = clocks.members[0]!
  const report = { ...time.report(), storeMs: 9e12, generation: { sinceMs: 9e12, jumpMs: 1, offsets: [] } }
  sync.receive('stranger', clockCodec.encode({ type: 'response', sentMs: 77, report }))
  sync.receive('1', Uint8Array.of(1, 2, 3))
  assert.deepEqual(clocks.store, [0, 0])
})
