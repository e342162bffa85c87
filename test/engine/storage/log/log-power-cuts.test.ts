/**
 * Cuts the power of a log again and again: while several segments are unsynced, while one is
 * retired, and while recovery runs. All values are filled with the same byte, so new writes often
 * equal the bytes that an earlier cut lost.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { LogPosition } from '../../../../src/engine/storage/log/log-group.ts'
import { SimCrash, SimDisk } from '../../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { logDirectory } from '../../../support/engine/sim-store.ts'
import { decodeLogged, readLog, StoreFixture } from '../../../support/engine/store-fixture.ts'
import { cases, seed as firstSeed } from '../../../tier.ts'

type Write = { readonly number: number; readonly sequence: number }

/** A log on a simulated disk, and what it must contain. */
class LogHistory {
  readonly #seed: number
  readonly #random: SeededRandom
  readonly #disk: SimDisk
  readonly #preallocate: boolean
  readonly #valueBytes: number
  /** The writes in segments that are not retired, oldest first. */
  #writes: Write[] = []
  /** How many of them were synced. */
  #synced = 0
  /** The segment whose retirement was interrupted, or 0. Its writes may be there or not. */
  #retiring = 0
  #number = 0
  /** What the catalog records. Every other history has none, like a log of the previous release. */
  #syncedEnd: LogPosition | undefined

  constructor(seed: number) {
    this.#seed = seed
    this.#random = new SeededRandom(seed)
    this.#disk = new SimDisk({ random: new SeededRandom(seed) })
    this.#disk.makeDirectoryNow(logDirectory)
    this.#preallocate = this.#random.chance(1, 2)
    this.#valueBytes = this.#random.pick([200, 700, 1500, 3000, 3000])
  }

  /** Starts a store and writes until several segments are unsynced. */
  run(): void {
    const random = this.#random
    const fixture = new StoreFixture(this.#disk, { segments: 64, preallocate: this.#preallocate }).open()
    const { log } = fixture.store
    for (let rounds = random.below(3); rounds > 0; rounds--) {
      const segments = log.segmentsUsed + random.below(4)
      const syncsEach = random.chance(1, 2)
      while (log.segmentsUsed < segments) this.#write(fixture, syncsEach)
      this.#write(fixture, true)
      if (log.hasSuccessor && random.chance(1, 5)) return this.#interruptRetirement(fixture)
      this.#retire(fixture, random.pick([0, 1, 2, log.segmentsUsed, log.segmentsUsed]))
    }
    const unsynced = random.between(1, 7)
    const retiresLate = random.chance(1, 4)
    while (log.unsyncedSegments < unsynced) {
      this.#write(fixture, false)
      if (retiresLate && random.chance(1, 5)) this.#retire(fixture, 1)
    }
    if (random.chance(1, 2)) this.#write(fixture, false)
  }

  /** Checks `cuts` different power cuts of the same state, and goes on from the last one. */
  cutPower(cuts: number): void {
    const image = this.#disk.snapshot()
    let kept: readonly Write[] = []
    for (let cut = 0; cut < cuts; cut++) {
      this.#disk.restore(image)
      kept = this.#cutAndRecover()
    }
    this.#writes = [...kept]
    this.#synced = kept.length
    this.#retiring = 0
  }

  #write(fixture: StoreFixture, sync: boolean): void {
    const number = ++this.#number
    const value = toBytes(`${number} ${'x'.repeat(this.#random.between(this.#valueBytes >> 1, this.#valueBytes))}`)
    assert.equal(typeof fixture.put(`{one}${number}`, value, { sync }), 'number')
    fixture.store.commit()
    this.#writes.push({ number, sequence: fixture.store.log.writtenEnd.sequence })
    if (sync) this.#synced = this.#writes.length
    if (this.#seed % 2 === 1) this.#syncedEnd = fixture.store.log.syncedEnd
  }

  #retire({ store: { log } }: StoreFixture, segments: number): void {
    for (let left = segments; left > 0 && log.oldest !== undefined && log.hasSuccessor; left--) {
      const { sequence } = log.oldest
      log.retireOldest(assert.ifError)
      const live = this.#writes.filter((write) => write.sequence > sequence)
      this.#synced -= this.#writes.length - live.length
      this.#writes = live
    }
  }

  #interruptRetirement({ store: { log } }: StoreFixture): void {
    this.#retiring = log.oldest!.sequence
    // A retirement writes and syncs two markers.
    this.#disk.crashAtChange(this.#random.between(1, 4))
    untilCrash(() => log.retireOldest(() => {}))
  }

  /** Returns the writes that survive. */
  #cutAndRecover(): readonly Write[] {
    const random = this.#random
    if (random.chance(1, 12)) this.#disk.kill(random)
    else this.#disk.crash(random)
    this.#recover('salvage', { salvage: true })
    if (random.chance(1, 2)) this.#interruptRecovery()
    const kept = this.#recover('recovery', { readOnly: false })
    this.#disk.crash(random)
    assert.deepEqual(
      this.#recover('a cut after recovery'),
      kept,
      `seed ${this.#seed}: a cut changed what was recovered`,
    )
    return kept
  }

  #interruptRecovery(): void {
    this.#disk.crashAtChange(this.#random.between(1, 14))
    untilCrash(() => readLog(this.#disk, { readOnly: false, syncedEnd: this.#syncedEnd }))
    if (this.#random.chance(1, 4)) this.#disk.kill(this.#random)
    else this.#disk.crash(this.#random)
  }

  /** Recovers the log and returns its writes. They must be a prefix that has all synced ones. */
  #recover(step: string, options: Parameters<typeof readLog>[1] = {}): readonly Write[] {
    const what = `seed ${this.#seed}, ${step}`
    const { error, log, records } = readLog(this.#disk, { ...options, syncedEnd: this.#syncedEnd })
    assert.equal(error?.message, undefined, `${what}: ${error?.message}`)
    assert.deepEqual(log!.damages, [], what)
    const found = records.map((record) => Number.parseInt(textOf(decodeLogged(record).set.versions[0]!.value), 10))
    const isRetired = !log!.segments.some(({ sequence }) => sequence === this.#retiring)
    const first = isRetired ? this.#writes.filter(({ sequence }) => sequence === this.#retiring).length : 0
    const writes = this.#writes.slice(first, Math.max(this.#synced, first + found.length))
    const wanted = writes.map(({ number }) => number)
    assert.deepEqual(found, wanted, `${what}: found ${found}, wanted ${wanted}`)
    return writes
  }
}

function untilCrash(work: () => void): void {
  try {
    work()
  } catch (error) {
    if (!(error instanceof SimCrash)) throw error
  }
}

function cutRepeatedly(from: number, seeds: number): void {
  for (let seed = from; seed < from + seeds; seed++) {
    const history = new LogHistory(seed)
    for (let run = 0; run < 6; run++) {
      history.run()
      history.cutPower(4)
    }
  }
}

test('Log recovery: repeated power cuts leave a prefix with every synced write (slow)', () => cutRepeatedly(0, 25))

test('Log recovery: many repeated power cuts leave a prefix with every synced write (slow)', () =>
  cutRepeatedly(25 + firstSeed, cases(150)))
