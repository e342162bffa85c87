/**
 * When compactions start that depend on the progress of other replicas, with made-up stats. The
 * policy has its own tests.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits } from '../../../../../src/config.ts'
import { ControlWord } from '../../../../../src/engine/storage/shard-memory.ts'
import { fullCompaction } from '../../../../../src/engine/storage/tables/compaction/compaction-policy.ts'
import { CompactionScheduler } from '../../../../../src/engine/storage/tables/compaction/compaction-scheduler.ts'
import { noPurgeTimes, type PurgeTimes, purgeShareUnit } from '../../../../../src/engine/storage/tables/purge-times.ts'
import { TableManifest } from '../../../../../src/engine/storage/tables/table-manifest.ts'
import type { TableStats } from '../../../../../src/engine/storage/tables/table-stats.ts'
import { defaultStats } from '../default-stats.ts'

const partitions = { firstPartition: 0, endPartition: 4 }
const diskState = { freeBytes: Number.POSITIVE_INFINITY, isLowOnSpace: false, isFull: false }
const pickMs = 10_000
const tombstonesUntil = (timeMs: number): PurgeTimes => ({ share: purgeShareUnit / 2, timesMs: [timeMs] })

/** An idle shard with one table. Half of its records are tombstones that were kept for other replicas. */
class Scene {
  readonly stats = new Map<string, TableStats>()
  manifest = TableManifest.empty(partitions)
  /** The time up to which all replicas have all writes, by partition. */
  readonly stableMs: (number | undefined)[] = [0, 0, 0, 0]
  readonly schedule: CompactionScheduler
  nowMs = 1_000_000
  #tables = 1

  constructor() {
    this.schedule = new CompactionScheduler({
      control: new Int32Array(ControlWord.runningCompactions + 1),
      idleThreads: undefined,
      sliceBytesMin: 0,
      isShortOfMemory: () => false,
      stableMsOf: (partition) => this.stableMs[partition],
    })
    this.write('0000000000000001', tombstonesUntil(this.nowMs + 15_000))
  }

  write(tableId: string, purgeTimes: PurgeTimes): void {
    const entry = { tableId, sequence: 1, level: 1, ...partitions }
    const sizes = { fileBytes: 4000, bandBytes: [1000, 1000, 1000, 1000], records: 100 }
    this.manifest = TableManifest.from(partitions, [entry])
    this.stats.clear()
    this.stats.set(tableId, {
      ...defaultStats,
      ...partitions,
      ...sizes,
      tableId,
      purgeTimes,
    })
  }

  /** Returns the compaction that is picked some time later. */
  pick(freeBytes = diskState.freeBytes): ReturnType<CompactionScheduler['pick']> {
    this.nowMs += pickMs
    assert.ok(this.schedule.update(this.nowMs, diskState))
    const scene = { manifest: this.manifest, stats: this.stats, reservedRanges: [], debt: 0 }
    return this.schedule.pick(scene, this.nowMs, this.nowMs, { ...diskState, freeBytes })
  }

  /**
   * Runs for an hour in which `horizonAt` gives the horizon. The tombstones have the purge time
   * `timeMs`, but compactions remove them only after `neededUntilMs`. Returns the time of each,
   * from the start.
   */
  rewrites(timeMs: number, neededUntilMs: number, horizonAt: (nowMs: number) => number | undefined): number[] {
    const times: number[] = []
    this.write('0000000000000001', tombstonesUntil(timeMs))
    for (const startMs = this.nowMs; this.nowMs < startMs + 3_600_000; ) {
      const horizonMs = horizonAt(this.nowMs)
      this.stableMs.fill(horizonMs)
      const compaction = this.pick()
      if (compaction === undefined) continue
      times.push(this.nowMs - startMs)
      const areGone = (horizonMs ?? this.nowMs) > neededUntilMs
      const fileBytes = compaction.inputBytes / (areGone ? 2 : 1)
      const output = { fileBytes, purgeTimes: areGone ? noPurgeTimes : tombstonesUntil(timeMs) }
      this.schedule.begin(compaction, this.nowMs, this.nowMs)
      this.write(String(++this.#tables).padStart(16, '0'), this.schedule.purgeTimesAfter(compaction, [output])[0]!)
      this.schedule.ended(compaction)
    }
    return times
  }

  get hasTombstones(): boolean {
    return [...this.stats.values()][0]!.purgeTimes.share > 0
  }
}

const keepingUp = (nowMs: number): number => nowMs - 120_000

test('CompactionScheduler: purges the partitions whose replicas have caught up', () => {
  const scene = new Scene()
  assert.equal(scene.pick(), undefined)
  scene.stableMs.fill(scene.nowMs + pickMs)
  scene.stableMs[2] = 5
  assert.equal(scene.pick()?.endPartition, 2, 'One partition has a replica that is away')
  scene.stableMs[2] = scene.nowMs
  assert.equal(scene.pick()?.endPartition, 4)
})

test('CompactionScheduler: rewrites tombstones that never become stable ever more rarely', () => {
  assert.equal(new Scene().rewrites(0, Number.POSITIVE_INFINITY, keepingUp).length, 3)
})

test('CompactionScheduler: tombstones that wait for a replica cost one more rewrite, soon after its return', () => {
  const scene = new Scene()
  const startMs = scene.nowMs
  const times = scene.rewrites(0, startMs, (nowMs) => keepingUp(nowMs < startMs + 1_800_000 ? startMs : nowMs))
  assert.deepEqual(times, [pickMs, 1_800_000 + pickMs])
  assert.ok(!scene.hasTombstones)
})

test('CompactionScheduler: idempotency records cost one rewrite, soon after their time', () => {
  for (const horizonAt of [keepingUp, () => undefined]) {
    const scene = new Scene()
    const untilMs = scene.nowMs + BucketLimits.idempotencyMs
    const times = scene.rewrites(untilMs, untilMs, horizonAt)
    assert.equal(times.length, 1)
    assert.ok(times[0]! > BucketLimits.idempotencyMs && times[0]! < BucketLimits.idempotencyMs + 180_000, `${times}`)
    assert.ok(!scene.hasTombstones)
  }
})

test('CompactionScheduler: frees the space of dropped partitions while flushes go on', () => {
  const scene = new Scene()
  const pickUnderLoad = () => {
    scene.schedule.flushBegan(scene.nowMs + pickMs)
    return scene.pick()
  }
  const drop = fullCompaction('drop', scene.manifest.entries, scene.stats, { firstPartition: 0, endPartition: 1 })
  scene.manifest = scene.manifest.apply({ remove: drop.inputs, add: [] })
  assert.equal(pickUnderLoad(), undefined, 'Other waste waits for an idle shard')
  scene.schedule.begin(drop, scene.nowMs, scene.nowMs)
  scene.schedule.ended(drop)
  assert.equal(pickUnderLoad()?.reason, 'rewrite')
})

test('CompactionScheduler: with ample space, a rewrite writes at most two bytes for each that it frees', () => {
  const reasonFor = (quartersDropped: number, freeBytes: number) => {
    const scene = new Scene()
    const remove = scene.manifest.entries.map((entry) => ({ ...entry, endPartition: quartersDropped }))
    scene.manifest = scene.manifest.apply({ remove, add: [] })
    return scene.pick(freeBytes)?.reason
  }
  assert.deepEqual([reasonFor(1, 1e6), reasonFor(2, 1e6), reasonFor(1, 15_000)], [undefined, 'rewrite', 'rewrite'])
})

test('An idle shard on a nearly full disk starts no compaction that would free nothing', () => {
  const reasonOf = (isLowOnSpace: boolean): string | undefined => {
    const scene = new Scene()
    const { schedule, stats, nowMs } = scene
    const [older, newer] = ['0000000000000001', '0000000000000002']
    scene.write(older, noPurgeTimes)
    stats.set(newer, { ...stats.get(older)!, tableId: newer })
    const entries = [older, newer].map((tableId, index) => ({ tableId, sequence: index + 1, level: 0, ...partitions }))
    const manifest = TableManifest.from(partitions, entries)
    const disk = { freeBytes: 10_000, isLowOnSpace, isFull: false }
    schedule.update(nowMs, disk)
    return schedule.pick({ manifest, stats, reservedRanges: [], debt: 0 }, nowMs, nowMs, disk)?.reason
  }
  assert.equal(reasonOf(false), 'settle')
  assert.equal(reasonOf(true), undefined)
})
