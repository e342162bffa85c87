/**
 * When compactions start that depend on the progress of other replicas, with made-up stats. The
 * policy has its own tests.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { ControlWord } from '../../../src/storage/shard-memory.ts'
import { CompactionScheduler } from '../../../src/storage/tables/compaction-scheduler.ts'
import type { MemoryDeletions } from '../../../src/storage/tables/memory-deletions.ts'
import { TableManifest, type TableStats } from '../../../src/storage/tables/table-manifest.ts'
import { defaultStats } from './default-stats.ts'

const partitions = { firstPartition: 0, endPartition: 4 }
const diskState = { freeBytes: Number.POSITIVE_INFINITY, isLowOnSpace: false, isFull: false }
const pickMs = 10_000

/**
 * An idle shard with one table. Half of its records are tombstones that were kept for other
 * replicas.
 */
class Scene {
  readonly stats = new Map<string, TableStats>()
  rows = TableManifest.empty(partitions)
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
      buckets: () => ({ live: new Set(), below: 0 }),
      deletions: { restart: () => {}, step: () => false, of: () => 0 } as unknown as MemoryDeletions,
      stableMsOf: (partition) => this.stableMs[partition],
    })
    this.write('0000000000000001', 50)
  }

  write(tableId: string, tombstones: number, retainedTombstones = tombstones): void {
    const row = { tableId, sequence: 1, level: 1, ...partitions }
    const sizes = { fileBytes: 4000, bandBytes: [1000, 1000, 1000, 1000], records: 100 }
    this.rows = TableManifest.from(partitions, [row])
    this.stats.clear()
    this.stats.set(tableId, {
      ...defaultStats,
      ...partitions,
      ...sizes,
      tableId,
      tombstones,
      retainedTombstones,
    })
  }

  /** Returns the compaction that is picked some time later. */
  pick(): ReturnType<CompactionScheduler['pick']> {
    this.nowMs += pickMs
    assert.ok(this.schedule.update(this.nowMs, diskState))
    const scene = { rows: this.rows, stats: this.stats, damagedRanges: [], debt: 0 }
    return this.schedule.pick(scene, this.nowMs, this.nowMs, diskState)
  }

  /**
   * Runs for an hour in which `horizonAt` gives the horizon. Rewrites remove the tombstones only
   * once it has passed `neededUntilMs`. Returns the time of each rewrite, from the start.
   */
  rewrites(neededUntilMs: number, horizonAt: (nowMs: number) => number | undefined): number[] {
    const times: number[] = []
    for (const startMs = this.nowMs; this.nowMs < startMs + 3_600_000; ) {
      const horizonMs = horizonAt(this.nowMs)
      this.stableMs.fill(horizonMs)
      const compaction = this.pick()
      if (compaction === undefined) continue
      times.push(this.nowMs - startMs)
      const areGone = (horizonMs ?? this.nowMs) > neededUntilMs
      const tableId = String(++this.#tables).padStart(16, '0')
      this.schedule.begin(compaction)
      this.write(tableId, areGone ? 0 : 50)
      const fileBytes = compaction.inputBytes / (areGone ? 2 : 1)
      this.schedule.ended(compaction, [{ tableId, fileBytes }], this.nowMs, this.nowMs)
    }
    return times
  }
}

test('CompactionScheduler: drops retained tombstones once the replicas of all partitions have caught up', () => {
  const scene = new Scene()
  assert.equal(scene.pick(), undefined)
  scene.stableMs.fill(scene.nowMs + 1)
  scene.stableMs[2] = 5
  assert.equal(scene.pick(), undefined, 'One partition has a replica that is away')
  scene.stableMs[2] = scene.nowMs + 1
  assert.equal(scene.pick()?.reason, 'rewrite')
})

test('CompactionScheduler: stops rewriting tombstones that outlast the horizon and any idempotency record', () => {
  assert.equal(new Scene().rewrites(Number.POSITIVE_INFINITY, (nowMs) => nowMs - 120_000).length, 2)
})

test('CompactionScheduler: tombstones that were flushed before the horizon cost one more rewrite', () => {
  const scene = new Scene()
  scene.write('0000000000000001', 50, 0)
  const times = scene.rewrites(scene.nowMs, (nowMs) => nowMs - 120_000)
  assert.equal(times.length, 2)
  assert.equal([...scene.stats.values()][0]!.tombstones, 0)
})

test('CompactionScheduler: idempotency records cost one early rewrite, and go soon after their time', () => {
  for (const horizonAt of [(nowMs: number) => nowMs - 120_000, () => undefined]) {
    const scene = new Scene()
    const times = scene.rewrites(scene.nowMs + Limits.idempotencyMs, horizonAt)
    assert.equal(times.length, 2)
    assert.ok(times[1]! > Limits.idempotencyMs && times[1]! < Limits.idempotencyMs + 300_000, `${times}`)
    assert.equal([...scene.stats.values()][0]!.tombstones, 0)
  }
})
