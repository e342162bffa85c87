/**
 * A store and the row of its synced end on a simulated disk, with a crash at every disk call. The
 * crash alone must never look like damage, and damage to an older write must never go unreported.
 */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { groupHeaderBytes } from '../../../../src/engine/storage/log/log-group.ts'
import { listSegments } from '../../../../src/engine/storage/log/log-recovery.ts'
import { SegmentFile } from '../../../../src/engine/storage/log/segment-file.ts'
import {
  recordedEnds,
  recordIntervalMs,
  SharedSyncedEnd,
  SyncedEnds,
} from '../../../../src/engine/storage/log/synced-ends.ts'
import { Arena, createArenaMemory } from '../../../../src/engine/storage/memory/arena.ts'
import { controlWords } from '../../../../src/engine/storage/shard-memory.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimCrash, SimDisk } from '../../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { logDirectory, seal } from '../../../support/engine/sim-store.ts'
import { decodeLogged, type LogReading, readLog, StoreFixture } from '../../../support/engine/store-fixture.ts'
import { cases, seed as firstSeed } from '../../../tier.ts'

const generation = 1
const stepMs = 250
/** The time after its sync from which a write is protected. */
const protectedAfterMs = 3000

type Write = { readonly key: string; readonly number: number; syncedAtMs: number }
type Run = {
  readonly writes: number
  readonly idleSteps?: number
  /** False for a release that knows nothing of the row. */
  readonly knowsRow?: boolean
}

class Machine {
  readonly random: SeededRandom
  readonly disk: SimDisk
  readonly catalog: SimCatalog
  /** Whether writes wait for their sync, or an interval syncs them. */
  readonly #isSync: boolean
  #writes: Write[] = []
  #number = 0
  #nowMs = 0
  retired = 0

  constructor(seed: number) {
    this.random = new SeededRandom(seed)
    this.disk = new SimDisk({ random: this.random.fork('disk') })
    this.catalog = new SimCatalog({ random: this.random.fork('catalog'), completions: 'queued' })
    this.disk.makeDirectoryNow(logDirectory)
    this.#isSync = seed % 2 === 0
  }

  /** Starts a store, and overwrites a few keys, so that segments are retired and their files reused. */
  run({ writes, idleSteps = 0, knowsRow = true }: Run): void {
    const fixture = new StoreFixture(this.disk, {
      segments: 8,
      preallocate: this.#isSync,
      syncIntervalMs: 3 * stepMs,
      syncedEnd: knowsRow ? recordedEnds(this.catalog, generation)?.[0] : undefined,
    }).open()
    const { store, memory } = fixture
    const ends = new SyncedEnds({ catalog: this.catalog, generation, memories: () => [memory] })
    if (knowsRow) ends.record([], assert.ifError)
    for (let step = 0; step < writes + idleSteps; step++) {
      this.#nowMs += stepMs
      store.tick(this.#nowMs, this.#nowMs)
      store.commit()
      if (this.disk.hasCrashed) return
      if (!store.log.hasUnsynced)
        for (const write of this.#writes) write.syncedAtMs = Math.min(write.syncedAtMs, this.#nowMs)
      if (step < writes) this.#write(fixture)
      if (knowsRow) ends.tick(this.#nowMs, assert.ifError)
      if (step % 2 === 1 || this.random.chance(1, 2)) this.catalog.step()
      this.retired = Math.max(this.retired, store.recycler.segments)
    }
  }

  /** Runs until the `nth` disk call, or to the end, and then crashes. Returns whether that call was reached. */
  crashDuring(run: Run, nth: number): boolean {
    this.disk.crashAtCall(nth)
    try {
      this.run(run)
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
    }
    const isReached = this.disk.hasCrashed
    if (this.random.chance(1, 4)) this.disk.kill(this.random)
    else this.disk.crash(this.random)
    this.catalog.crash(this.random)
    this.#writes = this.#writes.filter(({ syncedAtMs }) => syncedAtMs <= this.#nowMs)
    return isReached
  }

  read(salvage = false): LogReading {
    return readLog(this.disk, { salvage, syncedEnd: recordedEnds(this.catalog, generation)?.[0] })
  }

  /** Returns the writes that were synced at least `ageMs` ago, and that a reading has lost. */
  lostIn({ records }: LogReading, ageMs: number): Write[] {
    const numbers = new Map(
      records.map(decodeLogged).map(({ key, set }) => [key, Number.parseInt(textOf(set.versions[0]!.value), 10)]),
    )
    const isOld = ({ syncedAtMs }: Write): boolean => syncedAtMs <= this.#nowMs - ageMs
    return this.#writes.filter((write) => isOld(write) && (numbers.get(write.key) ?? 0) < write.number)
  }

  #write(fixture: StoreFixture): void {
    const write = { key: `{one}${this.random.below(4)}`, number: ++this.#number, syncedAtMs: Number.POSITIVE_INFINITY }
    const value = toBytes(`${write.number} ${'x'.repeat(this.random.between(600, 1800))}`)
    // A store that waits for a free segment refuses the write.
    if (typeof fixture.put(write.key, value, { sync: this.#isSync }) !== 'number') return
    fixture.store.commit()
    if (this.disk.hasCrashed) return
    this.#writes.push(write)
    if (this.#isSync) write.syncedAtMs = this.#nowMs
  }
}

function overwrite(disk: SimDisk, path: string, from: number): void {
  const file = disk.openNow(path)
  const zeros = new Uint8Array(file.sizeNow() - from)
  file.writeNow(zeros, 0, zeros.length, from)
  file.close()
}

/** Each gets an offset within the used part of the file. */
const damages: Readonly<Record<string, (disk: SimDisk, path: string, offset: number) => void>> = {
  'a flipped bit': (disk, path, offset) => disk.flipBit(path, offset, offset % 8),
  'a cut': (disk, path, offset) => disk.truncate(path, offset),
  'zeros at the end': overwrite,
  'only zeros': (disk, path) => overwrite(disk, path, 0),
  'a removal': (disk, path) => disk.removeNow(path),
}

function assertIntact(machine: Machine, what: string): void {
  const reading = machine.read()
  assert.equal(reading.error?.message, undefined, `${what}: a crash is no damage`)
  assert.deepEqual(machine.lostIn(reading, 0), [], what)
}

/** Whether the crash has torn a retirement marker, or the first group of a segment. */
function hasTornStart(disk: SimDisk): boolean {
  const arena = new Arena(createArenaMemory(8192, 8))
  return listSegments(disk, logDirectory).some((segment) => {
    const loaded = new SegmentFile({ disk, directory: logDirectory, arena, seal }, segment, () => {})
    loaded.load()
    loaded.file.close()
    return loaded.isTorn
  })
}

/** Damages each file in each way. Returns how many of these cases were reported. */
function assertDamageIsReported(machine: Machine, what: string, ageMs: number): number {
  const { disk, random } = machine
  const image = disk.snapshot()
  let reported = 0
  for (const path of disk.listNow(logDirectory).map((name) => `${logDirectory}/${name}`)) {
    const usedBytes = disk.contentsOf(path).findLastIndex((byte) => byte !== 0) + 1
    if (usedBytes < groupHeaderBytes) continue
    for (const [name, damage] of Object.entries(damages)) {
      const offset = random.chance(1, 2) ? usedBytes - 1 : random.below(usedBytes)
      const where = `${what}, ${name} in ${path} at ${offset}`
      damage(disk, path, offset)
      const reading = machine.read()
      if (reading.error === undefined) assert.deepEqual(machine.lostIn(reading, ageMs), [], `${where} is not reported`)
      else {
        assert.equal(reading.error.code, 'LOG_CORRUPT', where)
        assert.notDeepEqual(machine.read(true).log!.damages, [], `${where}: salvage names it`)
        reported++
      }
      disk.restore(image)
    }
  }
  return reported
}

function crashAtEveryCall(t: TestContext, seed: number): void {
  const counts = { reported: 0, retired: 0 }
  for (let nth = 1, isReached = true; isReached; nth++) {
    const what = `seed ${seed}, call ${nth}`
    const machine = new Machine(seed)
    isReached = machine.crashDuring({ writes: 50, idleSteps: 20 }, nth)
    assertIntact(machine, what)
    // A torn start of a file can make a lost segment look retired: see "Limits of recovery" in the guarantees.
    if (!hasTornStart(machine.disk)) counts.reported += assertDamageIsReported(machine, what, protectedAfterMs)
    counts.retired = Math.max(counts.retired, machine.retired)
    // These crashes hit the recovery, or the first writes after it.
    for (const knowsRow of [nth % 2 === 0, true]) {
      machine.crashDuring({ writes: 8, knowsRow }, 1 + ((nth * 7 + machine.random.below(20)) % 45))
      assertIntact(machine, `${what}, after a run that ${knowsRow ? 'knows' : 'ignores'} the row`)
    }
  }
  expectCoverage(t, counts, { reported: 100, retired: 3 })
}

test('Synced ends: after a crash at any disk call, damage is reported and a torn write is not (slow)', (t) => {
  for (const seed of [0, 1]) crashAtEveryCall(t, seed)
})

test('Synced ends: the same holds for many histories (nightly)', (t) => {
  for (let seed = 2 + firstSeed; seed < 2 + firstSeed + cases(12); seed++) crashAtEveryCall(t, seed)
})

test('Synced ends: an idle store protects its last write, and then commits nothing', () => {
  for (const seed of [0, 1]) {
    const commitsAfter = (idleSteps: number): number => {
      const machine = new Machine(seed)
      machine.run({ writes: 5, idleSteps })
      assert.ok(assertDamageIsReported(machine, `seed ${seed}`, 0) >= Object.keys(damages).length)
      return machine.catalog.commits
    }
    assert.equal(commitsAfter(200), commitsAfter(16))
  }
})

test('Synced ends: a start protects what it has recovered', () => {
  const machine = new Machine(0)
  machine.run({ writes: 5, knowsRow: false })
  machine.run({ writes: 0 })
  machine.catalog.drain()
  assert.ok(assertDamageIsReported(machine, 'after a start', 0) >= Object.keys(damages).length)
})

test('Synced ends: one commit at a time covers all shards, is repeated after a full disk, and never goes back', () => {
  const catalog = new SimCatalog({ completions: 'queued' })
  const newMemory = () => ({ control: new SharedArrayBuffer(4 * controlWords) })
  const memories = [newMemory(), newMemory()]
  const ends = new SyncedEnds({ catalog, generation, memories: () => memories })
  const sync = (shard: number, sequence: number, bytes: number): void =>
    new SharedSyncedEnd(memories[shard]!.control).store({ sequence, bytes })
  const codes: (string | undefined)[] = []
  const tick = (intervals: number): void => ends.tick(intervals * recordIntervalMs, (error) => codes.push(error?.code))

  sync(0, 0xffff_ffff, 8192)
  sync(1, 1, 100)
  catalog.fail({ error: 'ENOSPC' })
  for (const intervals of [0, 1]) tick(intervals)
  catalog.drain()
  assert.equal(recordedEnds(catalog, generation), undefined)
  tick(2)
  catalog.drain()

  memories[0] = newMemory()
  sync(1, 2, 40)
  for (const intervals of [2.9, 3, 4]) {
    tick(intervals)
    catalog.drain()
  }
  assert.deepEqual(codes, ['DISK_FULL', undefined, undefined])
  assert.deepEqual(recordedEnds(catalog, generation), [
    { sequence: 0xffff_ffff, bytes: 8192 },
    { sequence: 2, bytes: 40 },
  ])
  assert.equal(recordedEnds(catalog, generation + 1), undefined, 'A rewritten log has other positions')
})
