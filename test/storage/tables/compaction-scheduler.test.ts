/**
 * When compactions start that depend on the progress of other replicas, with made-up stats. The
 * policy has its own tests.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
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

  write(tableId: string, tombstones: number): void {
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
      retainedTombstones: tombstones,
    })
  }

  /** Returns the compaction that is picked some time later. */
  pick(): ReturnType<CompactionScheduler['pick']> {
    this.nowMs += pickMs
    assert.ok(this.schedule.update(this.nowMs, diskState))
    const scene = { rows: this.rows, stats: this.stats, damagedRanges: [], debt: 0 }
    return this.schedule.pick(scene, this.nowMs, this.nowMs, diskState)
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
  scene.stableMs[0] = undefined
  assert.equal(scene.pick(), undefined, 'Tombstones without other replicas cause no compaction')
})

test('CompactionScheduler: does not rewrite a table again if the last rewrite removed no tombstones', () => {
  const scene = new Scene()
  assert.equal(scene.pick(), undefined)
  scene.stableMs.fill(scene.nowMs + 1)
  const compaction = scene.pick()!
  const epochMs = scene.nowMs
  scene.schedule.begin(compaction)
  const tableId = '0000000000000002'
  scene.write(tableId, 50)
  scene.schedule.ended(compaction, [{ tableId, fileBytes: compaction.inputBytes }], scene.nowMs, epochMs)
  for (let round = 0; round < 1000; round++) {
    scene.stableMs.fill(scene.nowMs)
    assert.equal(scene.pick(), undefined)
  }
})
