/** Tests the policy in three ways: measured with a simulated shard, against a model of reads, and case by case. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../../src/base/seeded-random.ts'
import { debt } from '../../../../../src/engine/storage/tables/compaction/compaction-debt.ts'
import {
  type CompactionParameters,
  compactionDefaults,
  runsMax,
} from '../../../../../src/engine/storage/tables/compaction/compaction-parameters.ts'
import {
  type Compaction,
  type CompactionState,
  pickCompaction,
} from '../../../../../src/engine/storage/tables/compaction/compaction-policy.ts'
import { deadBytesAfter, deadBytesOfFlush } from '../../../../../src/engine/storage/tables/compaction/dead-bytes.ts'
import type { PartitionRange } from '../../../../../src/engine/storage/tables/partition-range.ts'
import { type PurgeTimes, purgeShareUnit } from '../../../../../src/engine/storage/tables/purge-times.ts'
import {
  decodeRow,
  type ManifestEntry,
  rowEdits,
  TableManifest,
} from '../../../../../src/engine/storage/tables/table-manifest.ts'
import {
  bandCountOf,
  decodeStats,
  emptyBitmapOf,
  encodeStats,
  statsKey,
  type TableStats,
} from '../../../../../src/engine/storage/tables/table-stats.ts'
import { CompactionThrottle } from '../../../../../src/threads/compaction-throttle.ts'
import { fc } from '../../../../support/property.ts'
import { scale } from '../../../../tier.ts'
import { defaultStats, measured } from '../default-stats.ts'
import { tablesWithoutEntries } from '../tables-without-entries.ts'

const valueRecordBytes = 140
const tombstoneBytes = 40

type LoadOptions = {
  readonly partitions: number
  readonly keys: number
  readonly flushBytes: number
  readonly parameters: CompactionParameters
  /** Bytes that compactions may write per flushed byte. */
  readonly compactionRate: number
  /** Maximum number of concurrent compactions. */
  readonly jobs: number
  /** Whether the replaced bytes of tables are measured. */
  readonly knowsDead: boolean
  readonly partitionOf: (key: number) => number
}

/** Costs of one phase of the load. */
type Measures = {
  flushBytes: number
  compactionBytes: number
  compactions: number
  runsMost: number
  /** Average number of runs in the partitions that have any, summed over time. */
  runsTime: number
  time: number
  debtMost: number
  /** The largest input of a compaction, and the largest size of all tables, in bytes. */
  inputMost: number
  fileBytesMost: number
}

/** Keys of one table by partition, ascending. A key is stored as `2 * key`, plus 1 for a tombstone. */
type Content = { readonly stats: TableStats; readonly cells: readonly Uint32Array[] }
type Job = { readonly compaction: Compaction; readonly outputs: readonly Content[]; bytesLeft: number }

/**
 * Simulates a shard under load, record by record. Entries and policy are real. Tables are sorted
 * arrays of keys. Compactions write at a given rate beside the flushes. Time is measured in bytes
 * that compactions could have written.
 */
class SimulatedShard {
  manifest: TableManifest
  readonly contents = new Map<string, Content>()
  readonly stats = new Map<string, TableStats>()
  measures = SimulatedShard.#noMeasures()
  readonly #options: LoadOptions
  readonly #random = new SeededRandom(7)
  readonly #throttle = new CompactionThrottle()
  readonly #state: Uint8Array
  readonly #running: Job[] = []
  #tables = 0
  #runs = 0

  constructor(options: LoadOptions) {
    this.#options = options
    this.manifest = TableManifest.empty({ firstPartition: 0, endPartition: options.partitions })
    this.#state = new Uint8Array(options.keys)
  }

  static #noMeasures(): Measures {
    const most = { runsMost: 0, debtMost: 0, inputMost: 0, fileBytesMost: 0 }
    return { flushBytes: 0, compactionBytes: 0, compactions: 0, runsTime: 0, time: 0, ...most }
  }

  /** Writes or deletes all `keys` in order. After each flush, compactions work at their rate. */
  write(keys: Uint32Array, isDelete: boolean): void {
    const perFlush = Math.floor(this.#options.flushBytes / (isDelete ? tombstoneBytes : valueRecordBytes))
    for (let at = 0; at < keys.length; at += perFlush) {
      this.#flush(keys.subarray(at, Math.min(at + perFlush, keys.length)), isDelete)
      this.#work(this.#options.flushBytes * this.#options.compactionRate)
    }
  }

  /**
   * Flushes `keys` at `bytesPerSecond`, while requests are slow and so the throttle gives
   * compactions only what their debt demands. Returns the size of the tables right after the flush.
   */
  writeThrottled(keys: Uint32Array, isDelete: boolean, bytesPerSecond: number): number {
    this.#flush(keys, isDelete)
    const { fileBytes } = this
    const steps = 8
    const seconds = (keys.length * valueRecordBytes) / bytesPerSecond / steps
    for (let step = 0; step < steps; step++) {
      const signals = { debt: debt(this.manifest, this.stats, this.#options.parameters), slowReads: 1000, lateMs: 0 }
      const rate = this.#throttle.next(signals).bytesPerSecond || 512e6
      // The rate covers reads and writes.
      this.#work((rate / 2) * seconds)
    }
    return fileBytes
  }

  /** Runs compactions until none is left. Returns their number. */
  settle(nowMs = 0): number {
    const before = this.measures.compactions
    this.#work(Number.POSITIVE_INFINITY, true, nowMs)
    return this.measures.compactions - before
  }

  takeMeasures(): Measures {
    const taken = this.measures
    this.measures = SimulatedShard.#noMeasures()
    return taken
  }

  get fileBytes(): number {
    let bytes = 0
    for (const stats of this.stats.values()) bytes += stats.fileBytes
    return bytes
  }

  get liveBytes(): number {
    return valueRecordBytes * this.#state.reduce((sum, state) => sum + (state === 1 ? 1 : 0), 0)
  }

  #flush(keys: Uint32Array, isDelete: boolean): void {
    const { partitions, partitionOf } = this.#options
    const lists = Array.from({ length: partitions }, (): number[] => [])
    let dead = 0
    for (const key of new Set(keys)) {
      lists[partitionOf(key)]!.push(key * 2 + (isDelete ? 1 : 0))
      if (this.#state[key] === 1) dead += valueRecordBytes
      if (this.#state[key] === 2) dead += tombstoneBytes
      this.#state[key] = isDelete ? 2 : 1
    }
    const table = this.#table(
      0,
      lists.map((list) => Uint32Array.from(list).sort()),
      dead,
      false,
    )
    assert.ok(table !== undefined)
    const { firstPartition, endPartition, tableId } = table.stats
    const entry = { tableId, sequence: this.manifest.newestSequence + 1, level: 0, firstPartition, endPartition }
    this.manifest = this.manifest.apply({ remove: [], add: [{ entry, stats: table.stats }] })
    this.#add(table)
    this.measures.flushBytes += table.stats.fileBytes
    this.#poll()
  }

  /** Counts exactly what the shard measures by samples: the share of each table that newer ones replace. */
  #measureReplaced(): void {
    const seen = new Uint8Array(this.#options.keys)
    const tallies = new Map([...this.stats.keys()].map((tableId) => [tableId, { all: 0, replaced: 0 }]))
    for (let partition = 0; partition < this.#options.partitions; partition++) {
      for (const { tableId } of this.manifest.stackOf(partition)) {
        const tally = tallies.get(tableId)!
        const cell = this.contents.get(tableId)!.cells[partition]!
        for (let index = 0; index < cell.length; index++) {
          const bytes = cell[index]! & 1 ? tombstoneBytes : valueRecordBytes
          tally.all += bytes
          tally.replaced += bytes * seen[cell[index]! >>> 1]!
          seen[cell[index]! >>> 1] = 1
        }
      }
    }
    for (const [tableId, { all, replaced }] of tallies) {
      const stats = this.stats.get(tableId)!
      const shares = { replaced: replaced / Math.max(1, all), purgeTimes: stats.purgeTimes }
      this.stats.set(tableId, { ...stats, ...measured(shares) })
    }
  }

  #poll(): void {
    if (this.#options.knowsDead) this.#measureReplaced()
    let runs = 0
    let covered = 0
    for (let partition = 0; partition < this.#options.partitions; partition++) {
      const { length } = this.manifest.stackOf(partition)
      runs += length
      if (length > 0) covered++
      this.measures.runsMost = Math.max(this.measures.runsMost, length)
    }
    this.#runs = covered === 0 ? 0 : runs / covered
    this.measures.debtMost = Math.max(this.measures.debtMost, debt(this.manifest, this.stats, this.#options.parameters))
  }

  /** Runs compactions until they have written `bytes`. In an idle shard, runs them until nothing is left. */
  #work(bytes: number, isIdle = false, nowMs = 0): void {
    let left = bytes
    for (;;) {
      while (this.#running.length < this.#options.jobs) {
        const busy = this.#running.map(({ compaction }) => ({
          firstPartition: compaction.firstPartition,
          endPartition: compaction.endPartition,
          newestSequence: compaction.outputSequence,
        }))
        const picked = pickCompaction(
          this.manifest,
          this.stats,
          { busy, isIdle, horizonMsOf: () => nowMs },
          this.#options.parameters,
        )
        if (picked === undefined) break
        this.#running.push(this.#begin(picked))
      }
      if (this.#running.length === 0) break
      const share = Math.min(...this.#running.map(({ bytesLeft }) => bytesLeft))
      const step = Math.min(left, share * this.#running.length)
      left -= step
      for (const job of this.#running) job.bytesLeft -= step / this.#running.length
      this.#pass(step)
      if (left <= 0) return
      for (let index = this.#running.length - 1; index >= 0; index--) {
        if (this.#running[index]!.bytesLeft < 1) this.#finish(this.#running.splice(index, 1)[0]!)
      }
    }
    if (Number.isFinite(left)) this.#pass(left)
  }

  #pass(time: number): void {
    this.measures.time += time
    this.measures.runsTime += time * this.#runs
  }

  #begin(compaction: Compaction): Job {
    const cells: Uint32Array[] = Array.from({ length: this.#options.partitions }, () => new Uint32Array(0))
    let held = 0
    for (let partition = compaction.firstPartition; partition < compaction.endPartition; partition++) {
      let merged = new Uint32Array(0)
      for (const entry of compaction.inputs) {
        if (partition < entry.firstPartition || partition >= entry.endPartition) continue
        merged = mergeKeys(merged, this.contents.get(entry.tableId)!.cells[partition]!)
      }
      cells[partition] = compaction.isLast ? merged.filter((key) => (key & 1) === 0) : merged
      held += cells[partition]!.length
    }
    if (held === 0) return { compaction, outputs: [], bytesLeft: 0 }
    const table = this.#table(1, cells, 0, compaction.isLast)!
    const stats = { ...table.stats, deadBytes: deadBytesAfter(compaction, this.stats, [table.stats.fileBytes])[0]! }
    return { compaction, outputs: [{ cells, stats }], bytesLeft: stats.fileBytes }
  }

  #finish({ compaction, outputs }: Job): void {
    const { outputSequence: sequence, outputLevel: level } = compaction
    const add = outputs.map(({ stats }) => {
      const { tableId, firstPartition, endPartition } = stats
      return { entry: { tableId, sequence, level, firstPartition, endPartition }, stats }
    })
    this.manifest = this.manifest.apply({ remove: compaction.inputs, add })
    for (const table of outputs) {
      this.#add(table)
      this.measures.compactionBytes += table.stats.fileBytes
    }
    this.measures.compactions++
    this.measures.inputMost = Math.max(this.measures.inputMost, compaction.inputBytes)
    this.measures.fileBytesMost = Math.max(this.measures.fileBytesMost, this.fileBytes)
    for (const tableId of tablesWithoutEntries(this.stats.keys(), [this.manifest])) {
      this.stats.delete(tableId)
      this.contents.delete(tableId)
    }
    this.#poll()
  }

  #add(table: Content): void {
    this.contents.set(table.stats.tableId, table)
    this.stats.set(table.stats.tableId, table.stats)
  }

  #table(kind: number, cells: readonly Uint32Array[], deadBytes: number, isLast: boolean): Content | undefined {
    const firstPartition = cells.findIndex((cell) => cell.length > 0)
    if (firstPartition < 0) return undefined
    const endPartition = cells.findLastIndex((cell) => cell.length > 0) + 1
    const partitions = endPartition - firstPartition
    const bandBytes = new Array<number>(bandCountOf(partitions)).fill(0)
    let records = 0
    let tombstones = 0
    for (let partition = firstPartition; partition < endPartition; partition++) {
      let dead = 0
      for (const key of cells[partition]!) dead += key & 1
      const all = cells[partition]!.length
      records += all
      tombstones += dead
      const band = Math.floor(((partition - firstPartition) * bandBytes.length) / partitions)
      bandBytes[band]! += (all - dead) * valueRecordBytes + dead * tombstoneBytes
    }
    const fileBytes = bandBytes.reduce((sum, bytes) => sum + bytes, 0)
    const tableId = (kind * 2 ** 40 + this.#tables++).toString(16).padStart(16, '0')
    const stats = {
      tableId,
      firstPartition,
      endPartition,
      fileBytes,
      records,
      tombstones,
      retainedTombstones: isLast ? tombstones : 0,
      deadBytes,
      bandBytes,
      emptyBitmap: emptyBitmapOf(cells.slice(firstPartition, endPartition).map((cell) => cell.length)),
      buckets: [],
      purgeTimes: purgeable(isLast ? 0 : (tombstones * tombstoneBytes) / fileBytes),
    }
    return { cells, stats }
  }

  /** Returns all keys in random order. */
  permutation(): Uint32Array {
    const keys = Uint32Array.from({ length: this.#options.keys }, (_, key) => key)
    for (let last = keys.length - 1; last > 0; last--) {
      const other = this.#random.below(last + 1)
      const held = keys[last]!
      keys[last] = keys[other]!
      keys[other] = held
    }
    return keys
  }

  draws(count: number): Uint32Array {
    return Uint32Array.from({ length: count }, () => this.#random.below(this.#options.keys))
  }
}

let scratch = new Uint32Array(1024)

/** Merges two sorted lists of keys. For equal keys, `newer` wins. */
function mergeKeys(newer: Uint32Array, older: Uint32Array): Uint32Array<ArrayBuffer> {
  if (newer.length === 0) return older.slice()
  if (scratch.length < newer.length + older.length) scratch = new Uint32Array(2 * (newer.length + older.length))
  let from = 0
  let below = 0
  let count = 0
  while (from < newer.length && below < older.length) {
    const a = newer[from]!
    const b = older[below]!
    if (a >>> 1 === b >>> 1) below++
    scratch[count++] = a >>> 1 <= b >>> 1 ? newer[from++]! : older[below++]!
  }
  while (from < newer.length) scratch[count++] = newer[from++]!
  while (below < older.length) scratch[count++] = older[below++]!
  return scratch.slice(0, count)
}

/**
 * The load of the project's targets: 20M records of 140 bytes, flushed 24 MB at a time. All sizes
 * are scaled by one factor.
 */
function loadOptions(changes: Partial<LoadOptions> = {}): LoadOptions {
  const size = Math.min(1, scale / 20)
  const parameters: CompactionParameters = {
    ...compactionDefaults,
    wasteBytesMin: compactionDefaults.wasteBytesMin * size,
    sliceBytesMin: compactionDefaults.sliceBytesMin * size,
    sliceBytesMax: compactionDefaults.sliceBytesMax * size,
    pendingBytesMax: compactionDefaults.pendingBytesMax * size,
    liveBytesMin: compactionDefaults.liveBytesMin * size,
  }
  const partitions = 1024
  return {
    partitions,
    keys: 20e6 * size,
    flushBytes: 24e6 * size,
    parameters,
    compactionRate: 8,
    jobs: 1,
    knowsDead: true,
    partitionOf: (key) => key % partitions,
    ...changes,
  }
}

type Phase = {
  readonly amplification: number
  readonly runsMost: number
  readonly runsMean: number
  readonly debtMost: number
  /** Bytes that compactions wrote after the load had ended, per flushed byte. */
  readonly settling: number
  readonly fileBytes: number
  readonly liveBytes: number
}

/** Runs one phase until the shard is at rest, and reports its costs. */
function measure(shard: SimulatedShard, name: string, load: () => void, report: (line: string) => void): Phase {
  load()
  const busy = shard.takeMeasures()
  const busySpace = shard.fileBytes / shard.liveBytes
  shard.settle()
  const idle = shard.takeMeasures()
  assert.equal(shard.settle(), 0, 'A store at rest stays at rest')
  const phase: Phase = {
    amplification: (busy.flushBytes + busy.compactionBytes) / busy.flushBytes,
    runsMost: busy.runsMost,
    runsMean: busy.runsTime / busy.time,
    debtMost: busy.debtMost,
    settling: idle.compactionBytes / busy.flushBytes,
    fileBytes: shard.fileBytes,
    liveBytes: shard.liveBytes,
  }
  const figures = [
    `write amplification ${phase.amplification.toFixed(2)} and ${phase.settling.toFixed(2)} to settle`,
    `runs ${phase.runsMean.toFixed(2)} on average, ${phase.runsMost} at most`,
    `space ${phase.liveBytes === 0 ? 'all dead' : busySpace.toFixed(2)}, settled ${phase.liveBytes === 0 ? `${phase.fileBytes} B` : (phase.fileBytes / phase.liveBytes).toFixed(2)}`,
    `debt ${phase.debtMost.toFixed(2)}`,
    `${busy.compactions} and ${idle.compactions} compactions`,
  ]
  report(`${name}: ${figures.join('; ')}`)
  return phase
}

test('CompactionPolicy: loading, overwriting and deleting uniform keys meets the cost targets (nightly)', (t) => {
  const options = loadOptions()
  const shard = new SimulatedShard(options)
  const report = (line: string): void => t.diagnostic(line)
  const load = measure(shard, 'load', () => shard.write(shard.permutation(), false), report)
  assert.ok(load.amplification + load.settling <= 6)
  const overwrite = measure(shard, 'overwrite', () => shard.write(shard.draws(options.keys), false), report)
  assert.ok(overwrite.amplification + overwrite.settling <= 8)
  const again = measure(shard, 'overwrite again', () => shard.write(shard.draws(options.keys), false), report)
  assert.ok(again.amplification + again.settling <= 8)
  const deletion = measure(shard, 'delete all', () => shard.write(shard.permutation(), true), report)
  assert.deepEqual([deletion.fileBytes, deletion.liveBytes, shard.manifest.entries.length], [0, 0, 0])
  for (const phase of [load, overwrite, again, deletion]) {
    assert.ok(phase.runsMost <= 10 && phase.runsMean <= 6)
    assert.ok(phase.fileBytes <= 1.3 * phase.liveBytes)
    assert.ok(phase.debtMost < 0.25)
  }
})

test('CompactionPolicy: without counts of dead bytes, space is reclaimed when the shard is idle (nightly)', (t) => {
  const options = loadOptions({ knowsDead: false })
  const shard = new SimulatedShard(options)
  const report = (line: string): void => t.diagnostic(line)
  shard.write(shard.permutation(), false)
  const overwrite = measure(
    shard,
    'overwrite, not knowing',
    () => shard.write(shard.draws(options.keys), false),
    report,
  )
  assert.ok(overwrite.amplification + overwrite.settling <= 8 && overwrite.runsMost <= 10)
  assert.ok(overwrite.fileBytes <= 1.3 * overwrite.liveBytes)
  const deletion = measure(shard, 'delete all, not knowing', () => shard.write(shard.permutation(), true), report)
  assert.equal(deletion.fileBytes, 0)
})

test('CompactionPolicy: costs stay bounded if all data is in one partition and cannot be sliced (nightly)', (t) => {
  const options = loadOptions({ partitions: 8, partitionOf: () => 5, jobs: 2 })
  const shard = new SimulatedShard(options)
  const report = (line: string): void => t.diagnostic(line)
  const load = measure(shard, 'load of one partition', () => shard.write(shard.permutation(), false), report)
  const overwrite = measure(shard, 'overwrite', () => shard.write(shard.draws(options.keys), false), report)
  const deletion = measure(shard, 'delete all', () => shard.write(shard.permutation(), true), report)
  assert.ok(load.amplification + load.settling <= 6 && overwrite.amplification + overwrite.settling <= 8)
  for (const { runsMost, fileBytes, liveBytes, debtMost } of [load, overwrite, deletion]) {
    assert.ok(runsMost <= 12 && debtMost < 0.5)
    assert.ok(fileBytes <= 1.3 * liveBytes)
  }
})

for (const flushes of [8, 40]) {
  test(`CompactionPolicy: sustained writes keep data of ${flushes} flushes below twice its size (slow)`, (t) => {
    const perFlush = 1000
    const keys = flushes * perFlush
    const flushBytes = perFlush * valueRecordBytes
    const parameters = { ...compactionDefaults, sliceBytesMin: 0, sliceBytesMax: flushBytes, liveBytesMin: flushBytes }
    const shard = new SimulatedShard(
      loadOptions({ keys, flushBytes, parameters, partitions: 64, partitionOf: (key) => key % 64 }),
    )
    shard.write(shard.permutation(), false)
    shard.takeMeasures()
    let spaceMost = 0
    for (let flush = 0; flush < 100 + 2 * flushes; flush++) {
      const fileBytes = shard.writeThrottled(shard.draws(perFlush), flush % 10 === 9, 20e6)
      spaceMost = Math.max(spaceMost, fileBytes / shard.liveBytes)
    }
    const { debtMost, compactionBytes, flushBytes: flushed } = shard.takeMeasures()
    t.diagnostic(`space ${spaceMost}, debt ${debtMost}, write amplification ${1 + compactionBytes / flushed}`)
    assert.ok(spaceMost < 2, `Tables took ${spaceMost} times the live data`)
    assert.ok(debtMost < 0.75, `A debt of ${debtMost} more than halves the rate of writers`)
  })
}

/** Spreads keys like a hash, so that the sizes of partitions vary by chance. */
function hashOf(key: number): number {
  const mixed = Math.imul(key ^ (key >>> 15), 0x2c1b3c6d)
  return Math.imul(mixed ^ (mixed >>> 12), 0x297a2d39) >>> 8
}

/** A shard with 512 partitions, in which `recordsPerMb` records stand for one MB. */
function scaledShard(recordsPerMb: number, changes: Pick<LoadOptions, 'keys' | 'flushBytes' | 'partitionOf'>) {
  const megabyte = recordsPerMb * valueRecordBytes
  const sizes = { wasteBytesMin: megabyte, sliceBytesMin: 4 * megabyte, sliceBytesMax: 16 * megabyte }
  const parameters = { ...compactionDefaults, ...sizes }
  return new SimulatedShard({ partitions: 512, parameters, compactionRate: 8, jobs: 1, knowsDead: true, ...changes })
}

for (const writes of ['new keys', 'overwrites']) {
  test(`CompactionPolicy: idle compactions after small flushes of ${writes} keep the tables large (slow)`, () => {
    const [stored, perFlush, flushes] = [40_000, 1000, 10]
    const shard = scaledShard(500, {
      keys: stored + (writes === 'new keys' ? flushes * perFlush : 0),
      flushBytes: stored * valueRecordBytes,
      partitionOf: (key) => hashOf(key) % 512,
    })
    const keys = shard.permutation()
    shard.write(keys.subarray(0, stored), false)
    for (let flush = 1; flush <= flushes; flush++) {
      shard.write(keys.subarray(keys.length - flush * perFlush).subarray(0, perFlush), false)
      const compactions = shard.settle()
      const slices = shard.fileBytes / (4 * 500 * valueRecordBytes)
      assert.ok(shard.stats.size <= slices, `${shard.stats.size} tables after flush ${flush}`)
      assert.ok(compactions <= slices, `${compactions} compactions after flush ${flush}`)
      assert.equal(shard.settle(), 0, 'A store at rest stays at rest')
    }
    let estimates = 0
    const horizonMsOf = (): number => 0 * estimates++
    assert.equal(pickCompaction(shard.manifest, shard.stats, { ...idle, horizonMsOf }), undefined)
    assert.ok(estimates <= 512, 'A choice estimates each partition once')
  })
}

test('CompactionPolicy: one partition of 1 GB among small ones has bounded costs (nightly)', (t) => {
  const [recordsPerMb, large, perFlush] = [50, 50_000, 800]
  const shard = scaledShard(recordsPerMb, {
    keys: large + large / 10,
    flushBytes: perFlush * valueRecordBytes,
    partitionOf: (key) => (key < large ? 300 : hashOf(key) % 512),
  })
  const largeBytes = large * valueRecordBytes
  const check = (name: string, amplificationMax: number, keys: Uint32Array, isIdle: boolean): void => {
    for (let at = 0; at < keys.length; at += perFlush) {
      shard.write(keys.subarray(at, at + perFlush), false)
      if (isIdle) shard.settle()
    }
    shard.settle()
    const { flushBytes, compactionBytes, inputMost, fileBytesMost } = shard.takeMeasures()
    const [amplification, input, space] = [
      1 + compactionBytes / flushBytes,
      inputMost / largeBytes,
      fileBytesMost / largeBytes,
    ]
    const report = `${name}: write amplification ${amplification}, largest input ${input}, space ${space}, ${shard.stats.size} tables`
    t.diagnostic(report)
    // Tables stay below twice the live data, and the partition exists once more while it is compacted.
    assert.ok(amplification <= amplificationMax && input <= 2 && space <= 3.2 && shard.stats.size <= 1100 / 16, report)
  }
  check('load', 7, shard.permutation(), false)
  check('overwrites', 8, shard.draws(large), false)
  check('overwrites with pauses', 15, shard.draws(large / 2), true)
  const others = shard.draws(large).filter((key) => key >= large)
  check('overwrites of the others', 8, others, true)
})

const idOf = (name: number): string => name.toString(16).padStart(16, '0')
/** Returns the purge times of a table in which a share of the bytes is transient. */
function purgeable(share: number, timesMs = [0]): PurgeTimes {
  return { share: Math.round(share * purgeShareUnit), timesMs }
}

const idle: CompactionState = { busy: [], isIdle: true, horizonMsOf: () => 0 }
const atWork: CompactionState = { ...idle, isIdle: false }
/** The defaults, adjusted to tables of some hundred bytes. */
const small: CompactionParameters = { ...compactionDefaults, sliceBytesMin: 0, sliceBytesMax: 640, wasteBytesMin: 1 }

test('CompactionPolicy: a shard that lacks some partitions compacts no more than one that has all (slow)', () => {
  const keys = Uint32Array.from({ length: 96_000 }, (_, key) => key)
  const bytes = keys.length * valueRecordBytes
  // The proportions of a shard of 400 MB.
  const slices = { sliceBytesMin: bytes / 100, sliceBytesMax: bytes / 12, wasteBytesMin: bytes / 400 }
  const options = {
    partitions: 256,
    keys: keys.length,
    flushBytes: bytes / 4,
    compactionRate: 0,
    jobs: 1,
    knowsDead: true,
  }
  const costOf = (partitionOf: (key: number) => number): Measures => {
    const shard = new SimulatedShard({ ...options, parameters: { ...compactionDefaults, ...slices }, partitionOf })
    shard.write(keys, false)
    shard.settle()
    Object.assign(shard.measures, { compactionBytes: 0, compactions: 0 })
    for (let flush = 0; flush < 4; flush++) {
      shard.write(keys.subarray(1536 * flush, 1536 * (flush + 1)), false)
      shard.settle()
    }
    return shard.measures
  }
  const all = costOf((key) => key % 256)
  const threeOfFour = costOf((key) => Math.floor(((key % 192) * 4) / 3))
  for (const figure of ['compactionBytes', 'compactions'] as const) {
    assert.ok(threeOfFour[figure] <= 1.5 * all[figure], `${figure}: ${threeOfFour[figure]} against ${all[figure]}`)
  }
})

type Table = { readonly entry: ManifestEntry; readonly stats: TableStats }

/** Creates a table with `bytesPerPartition` in every partition and records of 10 bytes. */
function tableOf(entry: ManifestEntry, bytesPerPartition: number, changes: Partial<TableStats> = {}): Table {
  const { tableId, firstPartition, endPartition } = entry
  const partitions = endPartition - firstPartition
  const bandBytes = new Array<number>(bandCountOf(partitions)).fill(bytesPerPartition)
  assert.equal(bandBytes.length, partitions, 'One band for each partition')
  const fileBytes = bytesPerPartition * partitions
  const stats = {
    ...defaultStats,
    tableId,
    firstPartition,
    endPartition,
    fileBytes,
    records: fileBytes / 10,
    bandBytes,
    ...changes,
  }
  return { entry, stats }
}

/** Returns the entries and stats of `tables` in a shard of 16 partitions. */
function shardOf(tables: readonly Table[]): { manifest: TableManifest; stats: Map<string, TableStats> } {
  const range = { firstPartition: 0, endPartition: 16 }
  return {
    manifest: TableManifest.from(
      range,
      tables.map(({ entry }) => entry),
    ),
    stats: new Map(tables.map(({ stats }) => [stats.tableId, stats])),
  }
}

function entryOf(name: number, level = 0, firstPartition = 0, endPartition = 16): ManifestEntry {
  return { tableId: idOf(name), sequence: name, level, firstPartition, endPartition }
}

/** Returns the table ids of the inputs as numbers, newest first. */
const inputsOf = (compaction: Compaction | undefined): number[] =>
  (compaction?.inputs ?? []).map(({ tableId }) => Number.parseInt(tableId, 16))

/** Creates a stack of equal flushes over all partitions. `levels` starts with the oldest. */
function stackOf(levels: readonly number[], changes: Partial<TableStats> = {}): ReturnType<typeof shardOf> {
  return shardOf(levels.map((level, index) => tableOf(entryOf(index + 1, level), 10, index === 0 ? {} : changes)))
}

test('CompactionPolicy: compacts a stack with too many runs by the binomial schedule', () => {
  const cases: [number[], number[], number][] = [
    // Levels, oldest first; compacted tables, newest first; level of the result.
    [[0, 0, 0, 0, 0], [], 0],
    [[0, 0, 0, 0, 0, 0], [6, 5, 4, 3, 2, 1], 1],
    [[1, 0, 0, 0, 0, 0], [6, 5, 4, 3, 2], 1],
    [[1, 1, 1, 0, 0, 0], [6, 5, 4], 1],
    [[1, 1, 1, 1, 1, 0], [6, 5, 4, 3, 2, 1], 2],
    [[3, 2, 2, 1, 1, 0], [6, 5, 4], 2],
    // Two runs too many: the compaction takes enough of them.
    [[3, 2, 1, 1, 1, 0, 0], [7, 6, 5, 4, 3], 2],
    // Far too many runs: the cheapest compaction of the newest ones.
    [[3, 2, 1, 1, 1, 0, 0, 0, 0], [9, 8, 7, 6], 1],
  ]
  for (const [levels, inputs, level] of cases) {
    const { manifest, stats } = stackOf(levels)
    const picked = pickCompaction(manifest, stats, atWork)
    assert.deepEqual(inputsOf(picked), inputs, String(levels))
    if (picked === undefined) continue
    assert.equal(picked.outputLevel, level, String(levels))
    assert.equal(picked.isLast, inputs.includes(1))
    assert.equal(picked.outputSequence, levels.length)
    assert.equal(picked.reason, levels.length > 8 ? 'urgent' : 'crowded')
    assert.deepEqual([picked.firstPartition, picked.endPartition], [0, 16])
    assert.equal(picked.inputBytes, 160 * inputs.length)
  }
})

test('CompactionPolicy: slices compactions at partition boundaries; a large partition is its own slice', () => {
  const { manifest, stats } = stackOf([0, 0, 0, 0, 0, 0])
  const slice = { ...small, sliceBytesMax: 300 }
  const first = pickCompaction(manifest, stats, atWork, slice)!
  assert.deepEqual([first.firstPartition, first.endPartition, first.inputBytes], [0, 5, 300])
  const second = pickCompaction(manifest, stats, { ...atWork, busy: [first] }, slice)!
  assert.deepEqual([second.firstPartition, second.endPartition], [5, 10])
  const alone = pickCompaction(manifest, stats, atWork, { ...small, sliceBytesMax: 10 })!
  assert.deepEqual([alone.firstPartition, alone.endPartition], [0, 1])
  assert.ok(alone.inputs.every((entry) => entry.firstPartition === 0 && entry.endPartition === 1))
  // All partitions are being compacted.
  assert.equal(
    pickCompaction(manifest, stats, { ...atWork, busy: [{ firstPartition: 0, endPartition: 16 }] }),
    undefined,
  )
})

test('CompactionPolicy: extends a small compaction to neighbouring partitions that are not busy', () => {
  // Only partitions 4 to 6 have enough dead data. Another compaction uses partition 12.
  const tables = [tableOf(entryOf(1, 1), 10), tableOf(entryOf(2, 0, 4, 7), 10, measured({ obsolete: 1 }))]
  const { manifest, stats } = shardOf(tables)
  const state = { ...atWork, busy: [{ firstPartition: 12, endPartition: 13 }] }
  const rangeFor = (sliceBytesMin: number): number[] => {
    const picked = pickCompaction(manifest, stats, state, { ...small, sliceBytesMin })!
    assert.deepEqual([picked.reason, picked.isLast], ['dead', true])
    return [picked.firstPartition, picked.endPartition, picked.inputBytes]
  }
  assert.deepEqual(rangeFor(0), [4, 7, 60])
  assert.deepEqual(rangeFor(60), [4, 7, 60])
  assert.deepEqual(rangeFor(75), [4, 12, 110], 'A partition range is not cut')
  assert.deepEqual(rangeFor(1000), [0, 12, 150])
})

test('CompactionPolicy: compacts newer runs above a running compaction once there are too many', () => {
  const levels = [2, 1, 1, 0, 0, 0, 0]
  const { manifest, stats } = stackOf(levels)
  const below = { firstPartition: 0, endPartition: 16, newestSequence: 3 }
  const picked = pickCompaction(manifest, stats, { ...atWork, busy: [below] })!
  assert.deepEqual([inputsOf(picked), picked.isLast, picked.outputSequence], [[7, 6, 5, 4], false, 7])
  assert.equal(pickCompaction(manifest, stats, { ...atWork, busy: [{ ...below, newestSequence: 4 }] }), undefined)
  assert.equal(
    pickCompaction(manifest, stats, { ...atWork, busy: [{ firstPartition: 0, endPartition: 16 }] }),
    undefined,
  )
  // Half of the partitions are free. One compaction does not mix them with those above a running
  // compaction.
  const half = { ...below, endPartition: 8 }
  const above = pickCompaction(manifest, stats, { ...atWork, busy: [half] })!
  assert.deepEqual([above.firstPartition, above.endPartition, inputsOf(above)], [0, 8, [7, 6, 5, 4]])
  const beside = pickCompaction(manifest, stats, { ...atWork, busy: [half, { ...half, newestSequence: 7 }] })!
  assert.deepEqual([beside.firstPartition, beside.endPartition], [8, 16])
})

test('CompactionPolicy: compacts the whole stack once a quarter of it is dead', () => {
  // Four runs of 160 bytes. The share applies to the second and the third.
  const dead = (replaced: number) => stackOf([3, 2, 1, 0], measured({ replaced }))
  const reason = (state: CompactionState, { manifest, stats }: ReturnType<typeof stackOf>): string | undefined => {
    const picked = pickCompaction(manifest, stats, state)
    if (picked !== undefined)
      assert.deepEqual([inputsOf(picked), picked.isLast, picked.outputLevel], [[4, 3, 2, 1], true, 3])
    return picked?.reason
  }
  assert.equal(reason(atWork, dead(0.5)), 'dead')
  assert.equal(reason(atWork, dead(0.49)), undefined)
  // Tombstones themselves count as dead.
  assert.equal(reason(atWork, stackOf([3, 2, 1, 0], { purgeTimes: purgeable(0.34) })), 'dead')
  assert.equal(reason(atWork, stackOf([3, 2, 1, 0], { purgeTimes: purgeable(0.33) })), undefined)
  // No run is left that could replace records of the newest.
  const alone = shardOf([tableOf(entryOf(1, 3), 10, measured({ replaced: 1 }))])
  assert.equal(pickCompaction(alone.manifest, alone.stats, idle), undefined)
})

test('CompactionPolicy: an idle shard compacts runs unless each is over four times those above it', () => {
  const stack = (bytes: readonly number[], changes: Partial<TableStats> = {}) =>
    shardOf(bytes.map((each, index) => tableOf(entryOf(index + 1, 0), each, index === 0 ? changes : {})))
  const picked = (tables: ReturnType<typeof shardOf>): number[] =>
    inputsOf(pickCompaction(tables.manifest, tables.stats, idle))
  assert.deepEqual(picked(stack([1000, 200, 40])), [])
  assert.deepEqual(picked(stack([1000, 200, 50])), [3, 2, 1])
  assert.deepEqual(picked(stack([1000, 100, 50])), [3, 2])
  assert.deepEqual(picked(stack([1000, 100, 20, 10])), [4, 3, 2])
  assert.deepEqual(picked(stack([1000])), [])
  // If a tenth is dead, the whole stack is compacted.
  assert.deepEqual(picked(stack([1000, 100], measured({ replaced: 0.109 }))), [])
  assert.deepEqual(picked(stack([1000, 100], measured({ replaced: 0.111 }))), [2, 1])
})

test('CompactionPolicy: purges tombstones and expired records once the horizon has passed enough of them', () => {
  const purgeTimes = purgeable(0.32, [1000, 2000, 3000, 4000])
  const { manifest, stats } = shardOf([tableOf(entryOf(1, 2), 10, { purgeTimes }), tableOf(entryOf(2), 1)])
  const pick = (state: CompactionState, horizonMs: number): Compaction | undefined =>
    pickCompaction(manifest, stats, { ...state, horizonMsOf: () => horizonMs })
  assert.equal(pick(idle, 0), undefined, 'another replica may still need them')
  assert.equal(pick(idle, 2000), undefined, 'too few bytes are due')
  const picked = pick(idle, 2001)
  assert.deepEqual([inputsOf(picked), picked?.isLast, picked?.outputLevel], [[2, 1], true, 2])
  assert.equal(pick(atWork, 4000), undefined)
  assert.equal(pick(atWork, 4001)?.reason, 'dead', 'the oldest run counts under load, too')
})

test('CompactionPolicy: rewrites tables with many bytes of deleted buckets, sooner when idle', () => {
  const counted = (sixteenths: number): Partial<TableStats> => measured({ obsolete: sixteenths / 16 })
  const pick = (old: number, young: number, state: CompactionState): Compaction | undefined => {
    const { manifest, stats } = shardOf([
      tableOf(entryOf(1, 2), 10, counted(old)),
      tableOf(entryOf(2), 1, counted(young)),
    ])
    return pickCompaction(manifest, stats, state)
  }
  assert.equal(pick(1, 1, idle), undefined)
  assert.deepEqual([inputsOf(pick(2, 0, idle)), pick(2, 0, idle)?.reason], [[2, 1], 'settle'])
  const young = pick(0, 2, idle)
  assert.deepEqual([inputsOf(young), young?.reason, young?.isLast], [[2], 'rewrite', false])
  assert.equal(pick(2, 2, atWork), undefined)
  assert.deepEqual([inputsOf(pick(5, 0, atWork)), pick(5, 0, atWork)?.reason], [[2, 1], 'dead'])
})

test('CompactionPolicy: when idle, rewrites a file if a fifth of it is no longer referenced', () => {
  const large = tableOf(entryOf(1, 1), 100)
  const other = tableOf(entryOf(2, 1, 0, 12), 100)
  const { manifest, stats } = shardOf([large, other])
  const rest = manifest.apply({ remove: [entryOf(1, 1, 0, 9)], add: [] })
  const picked = pickCompaction(rest, stats, idle, { ...small, idleYoungShare: 10, sliceBytesMax: 6400 })
  assert.deepEqual([inputsOf(picked), picked?.firstPartition, picked?.endPartition], [[1], 9, 16])
  assert.equal(picked?.reason, 'rewrite')
  // Three nodes give this many partitions to a fourth one.
  const fewer = manifest.apply({ remove: [entryOf(1, 1, 0, 4)], add: [] })
  const parameters = { ...small, idleYoungShare: 10, sliceBytesMax: 6400 }
  assert.deepEqual(inputsOf(pickCompaction(fewer, stats, idle, parameters)), [1])
  const most = manifest.apply({ remove: [entryOf(1, 1, 0, 3)], add: [] })
  assert.equal(pickCompaction(most, stats, idle, parameters), undefined)
  assert.equal(pickCompaction(rest, stats, atWork, small), undefined)
  // The part of the file that another shard uses is not waste.
  const half = TableManifest.from({ firstPartition: 9, endPartition: 16 }, [large.entry])
  assert.equal(pickCompaction(half, stats, idle, small), undefined)
})

test('CompactionPolicy: counts records that memory replaces as dead, and sizes slices without them', () => {
  const large = { ...small, sliceBytesMax: 6400 }
  const pick = (hidden: number, parameters = large, readsMemory = true) => {
    const tables = [tableOf(entryOf(1, 1, 0, 8), 100, measured({ hidden })), tableOf(entryOf(2, 1, 8), 100)]
    const { manifest, stats } = shardOf(tables)
    return pickCompaction(manifest, stats, { ...atWork, readsMemory }, parameters)
  }
  assert.equal(pick(1, large, false), undefined)
  assert.equal(pick(0), undefined)
  const all = pick(1)!
  assert.deepEqual([all.reason, all.firstPartition, all.endPartition, all.isLast], ['dead', 0, 8, true])
  assert.deepEqual([all.inputBytes, all.droppedBytes], [800, 800])
  assert.equal(pick(1, { ...large, outputBytesMax: 0 })?.endPartition, 8, 'Nothing is written')
  const half = pick(0.5, { ...large, outputBytesMax: 100 })!
  assert.deepEqual([half.endPartition, half.inputBytes, half.droppedBytes], [2, 200, 100])
})

test('CompactionPolicy: a small store is compacted once and then left alone', () => {
  const options = loadOptions({
    partitions: 16,
    keys: 1000,
    flushBytes: 50_000,
    partitionOf: (key) => key % 16,
    parameters: compactionDefaults,
  })
  const shard = new SimulatedShard(options)
  shard.write(shard.draws(300), false)
  assert.equal(shard.settle(), 0, 'One flush is left as it is')
  shard.write(shard.draws(300), false)
  assert.equal(shard.settle(), 1)
  assert.equal(shard.settle(Number.MAX_SAFE_INTEGER), 0)
  assert.equal(shard.manifest.runs, 1)
})

test('CompactionPolicy.deadBytesAfter() subtracts the bytes that a compaction saved', () => {
  const { manifest, stats } = stackOf([1, 1, 1, 0, 0, 0], { deadBytes: 100 })
  const picked = pickCompaction(manifest, stats, atWork, { ...compactionDefaults, deadShareMax: 10 })!
  assert.deepEqual([inputsOf(picked), picked.inputBytes], [[6, 5, 4], 480])
  assert.deepEqual(deadBytesAfter(picked, stats, [480]), [300])
  assert.deepEqual(deadBytesAfter(picked, stats, [300]), [120])
  assert.deepEqual(deadBytesAfter(picked, stats, [500]), [300])
  assert.deepEqual(
    deadBytesAfter(picked, stats, [120, 240, 120]),
    [75, 150, 75],
    'Outputs share the dead bytes by size',
  )
  assert.deepEqual(deadBytesAfter(picked, stats, [0, 0]), [0, 0])
  assert.deepEqual(deadBytesAfter(picked, stats, []), [])
  assert.deepEqual(deadBytesAfter({ ...picked, isLast: true }, stats, [480]), [0])
})

test('CompactionPolicy.debt() rises evenly from 0 to 1, two runs below the maximum', () => {
  const debts = Array.from({ length: runsMax + 1 }, (_, runs) => {
    const { manifest, stats } = stackOf(new Array<number>(runs).fill(0))
    return debt(manifest, stats)
  })
  const easy = compactionDefaults.runsWanted + compactionDefaults.runsLate
  // These few bytes are negligible: gigabytes may be pending.
  assert.ok(debts.slice(0, easy + 1).every((each) => each < 1e-6))
  assert.deepEqual(debts.slice(runsMax - 2), [1, 1, 1])
  for (let runs = easy; runs < runsMax - 2; runs++) {
    assert.ok(Math.abs(debts[runs + 1]! - debts[runs]! - 1 / (runsMax - 2 - easy)) < 1e-6)
  }
  const heavy = stackOf([0, 0, 0, 0, 0, 0, 0])
  assert.equal(debt(heavy.manifest, heavy.stats, { ...small, pendingBytesMax: 640 }), 0.5)
})

test('CompactionPolicy.debt() follows the overwritten share of the data, whatever its size', () => {
  for (const unit of [1e6, 1e9]) {
    const debtOf = (bytes: number, deadBytes: number): number => {
      const older = tableOf(entryOf(1, 2), 30 * unit, measured({ replaced: deadBytes / 30 }))
      const { manifest, stats } = shardOf([older, tableOf(entryOf(2, 1), bytes * unit)])
      return Number(debt(manifest, stats).toFixed(3))
    }
    assert.deepEqual([debtOf(10, 10), debtOf(18.125, 18.125), debtOf(26.25, 26.25)], [0, 0.5, 1])
    assert.equal(debtOf(30, 0), 0, 'New keys cause no debt')
    assert.equal(debtOf(1, 30), 0, 'Deletes do not slow writers down')
  }
})

test('CompactionPolicy: one compaction takes at most an eighth of a shard', () => {
  const { manifest, stats } = shardOf([
    tableOf(entryOf(1, 1), 8e6, measured({ replaced: 0.5 })),
    tableOf(entryOf(2), 4e6),
  ])
  assert.equal(pickCompaction(manifest, stats, atWork)?.inputBytes, 24e6)
})

test('CompactionPolicy: dead records count whatever their size if filters and indexes are short of memory', () => {
  const values = tableOf(entryOf(1, 1), 100_000, { records: 1600 })
  const { entry, stats: flushed } = tableOf(entryOf(2), 2000, { records: 800, tombstones: 800 })
  const deadBytes = deadBytesOfFlush(flushed, 1, shardOf([values]).stats)
  assert.equal(deadBytes, values.stats.fileBytes / 2)
  const { manifest, stats } = shardOf([values, { entry, stats: { ...flushed, deadBytes } }])
  assert.equal(pickCompaction(manifest, stats, atWork), undefined)
  assert.equal(pickCompaction(manifest, stats, { ...atWork, isShortOfMemory: true })?.reason, 'dead')
})

test('CompactionPolicy.debt() for runs and pending bytes never falls with another flush', () => {
  const flushes = fc.array(
    fc.record({
      first: fc.nat(15),
      partitions: fc.integer({ min: 1, max: 16 }),
      bytes: fc.integer({ min: 1, max: 100 }),
      dead: fc.nat(3000),
      tombstones: fc.nat(10),
    }),
    { maxLength: 30 },
  )
  // The debt for space does fall, when new keys make the dead share smaller.
  const parameters = { ...small, pendingBytesMax: 20_000 }
  fc.assert(
    fc.property(flushes, (list) => {
      const tables: Table[] = []
      let before = 0
      for (const [index, { first, partitions, bytes, dead, tombstones }] of list.entries()) {
        const entry = entryOf(index + 1, 0, first, Math.min(16, first + partitions))
        tables.push(tableOf(entry, bytes * 10, { deadBytes: dead, tombstones }))
        const { manifest, stats } = shardOf(tables)
        const now = debt(manifest, stats, parameters)
        assert.ok(now >= before && now <= 1, `${before} before, ${now} after flush ${index}`)
        before = now
      }
    }),
    { numRuns: 200 * scale },
  )
})

type Write = { readonly partition: number; readonly key: number; readonly isDelete: boolean }
type Command =
  | { readonly kind: 'flush'; readonly writes: readonly Write[]; readonly dead: number }
  | { readonly kind: 'begin'; readonly isIdle: boolean; readonly sharesBusy: boolean }
  | { readonly kind: 'finish'; readonly which: number }
  | { readonly kind: 'crash' }
  | { readonly kind: 'trim'; readonly range: PartitionRange }

/** One record: the number of the write that set its value, or a tombstone. */
type ModelRecord = { readonly partition: number; readonly key: number; readonly value: number | undefined }

const modelPartitions = 6
const modelParameters: CompactionParameters = {
  ...compactionDefaults,
  runsWanted: 3,
  runsLate: 1,
  sliceBytesMax: 120,
  wasteBytesMin: 1,
}

/** Tables as plain lists of records, and the expected newest value of each key. */
class ModelShard {
  manifest = TableManifest.empty({ firstPartition: 0, endPartition: modelPartitions })
  stats = new Map<string, TableStats>()
  readonly #records = new Map<string, readonly ModelRecord[]>()
  readonly #newest = new Map<string, number>()
  readonly #catalog = new Map<string, Uint8Array>()
  #running: Compaction[] = []
  /** Compactions that were running when the shard lost partitions. Their edits may no longer apply. */
  readonly #overtaken = new Set<Compaction>()
  #writes = 0
  #tables = 0

  run(command: Command): void {
    if (command.kind === 'flush') this.#flush(command)
    if (command.kind === 'begin') this.#begin(command.isIdle, command.sharesBusy)
    if (command.kind === 'finish' && this.#running.length > 0) {
      this.#finish(this.#running.splice(command.which % this.#running.length, 1)[0]!)
    }
    if (command.kind === 'crash') this.#restart()
    if (command.kind === 'trim') this.#trim(command.range)
    this.check()
  }

  /** Runs compactions until the idle shard has none left. */
  settle(): void {
    while (this.#running.length > 0) this.#finish(this.#running.pop()!)
    let surplus = this.#surplusRuns
    let rewritesLeft = this.#cells
    while (this.#begin(true, false)) {
      const [compaction] = this.#running.splice(0)
      this.#finish(compaction!)
      assert.ok(this.#surplusRuns <= surplus, 'Compaction never adds a run to another')
      rewritesLeft = this.#surplusRuns < surplus ? this.#cells : rewritesLeft - 1
      assert.ok(rewritesLeft >= 0, 'A store at rest is not rewritten for ever')
      surplus = this.#surplusRuns
    }
    this.check()
  }

  /** Checks that a search through the entries, newest first, finds the last write of every key. */
  check(): void {
    for (let partition = this.manifest.firstPartition; partition < this.manifest.endPartition; partition++) {
      for (let key = 0; key < 4; key++) {
        assert.equal(this.#search(partition, key), this.#newest.get(`${partition}/${key}`), `${partition}/${key}`)
      }
    }
  }

  get #cells(): number {
    return this.manifest.entries.reduce((sum, entry) => sum + entry.endPartition - entry.firstPartition, 0)
  }

  /**
   * Counts the runs beyond the first of each partition. An empty partition may get a run, because a
   * compaction of its neighbours can cover it.
   */
  get #surplusRuns(): number {
    let surplus = 0
    for (let partition = this.manifest.firstPartition; partition < this.manifest.endPartition; partition++) {
      surplus += Math.max(0, this.manifest.stackOf(partition).length - 1)
    }
    return surplus
  }

  #search(partition: number, key: number): number | undefined {
    for (const { tableId } of this.manifest.stackOf(partition)) {
      const found = this.#records.get(tableId)!.find((one) => one.partition === partition && one.key === key)
      if (found !== undefined) return found.value
    }
    return undefined
  }

  #flush({ writes, dead }: Extract<Command, { kind: 'flush' }>): void {
    const records = new Map<string, ModelRecord>()
    for (const { partition, key, isDelete } of writes) {
      if (partition < this.manifest.firstPartition || partition >= this.manifest.endPartition) continue
      const value = isDelete ? undefined : ++this.#writes
      records.set(`${partition}/${key}`, { partition, key, value })
      if (value === undefined) this.#newest.delete(`${partition}/${key}`)
      else this.#newest.set(`${partition}/${key}`, value)
    }
    if (records.size === 0) return
    const stats = this.#table([...records.values()], dead, 0)
    const { tableId, firstPartition, endPartition } = stats
    const entry = { tableId, sequence: this.manifest.newestSequence + 1, level: 0, firstPartition, endPartition }
    this.#become(this.manifest.apply({ remove: [], add: [{ entry, stats }] }), [stats])
  }

  #begin(isIdle: boolean, sharesBusy: boolean): boolean {
    const busy = this.#running.map(({ firstPartition, endPartition, outputSequence }) =>
      sharesBusy ? { firstPartition, endPartition, newestSequence: outputSequence } : { firstPartition, endPartition },
    )
    const state = { busy, isIdle, horizonMsOf: () => 0 }
    const picked = pickCompaction(this.manifest, this.stats, state, modelParameters)
    if (picked === undefined) return false
    assert.ok(picked.inputBytes <= modelParameters.sliceBytesMax || picked.endPartition === picked.firstPartition + 1)
    this.#running.push(picked)
    return true
  }

  #finish(compaction: Compaction): void {
    const newest = new Map<string, ModelRecord>()
    for (const { tableId, firstPartition, endPartition } of compaction.inputs) {
      for (const one of this.#records.get(tableId)!) {
        if (one.partition < firstPartition || one.partition >= endPartition) continue
        const name = `${one.partition}/${one.key}`
        if (!newest.has(name)) newest.set(name, one)
      }
    }
    // Some tombstones are kept: another replica needs those of key 0.
    const kept = [...newest.values()].filter(({ value, key }) => value !== undefined || !compaction.isLast || key === 0)
    const outputs: TableStats[] = []
    const half = Math.floor((compaction.firstPartition + compaction.endPartition) / 2)
    for (const part of [
      kept.filter(({ partition }) => partition < half),
      kept.filter(({ partition }) => partition >= half),
    ]) {
      if (part.length === 0) continue
      const held = compaction.isLast ? part.filter(({ value }) => value === undefined).length : 0
      outputs.push(this.#table(part, compaction.isLast ? 0 : 7, held))
    }
    const { outputSequence: sequence, outputLevel: level } = compaction
    const add = outputs.map((stats) => {
      const { tableId, firstPartition, endPartition } = stats
      return { entry: { tableId, sequence, level, firstPartition, endPartition }, stats }
    })
    const edit = { remove: compaction.inputs, add }
    const problem = this.manifest.problemOf(edit)
    if (problem !== undefined) {
      assert.ok(this.#overtaken.has(compaction), problem)
      return
    }
    this.#become(this.manifest.apply(edit), outputs)
  }

  /** Restarts the process. Running compactions are lost, and the state is read from the catalog. */
  #restart(): void {
    this.#running = []
    const entries: ManifestEntry[] = []
    this.stats = new Map()
    for (const [key, bytes] of this.#catalog) {
      const entry = decodeRow(key, bytes)
      const stats = decodeStats(key, bytes)
      assert.ok(entry !== undefined || stats !== undefined)
      if (entry !== undefined) entries.push(entry.entry)
      if (stats !== undefined) this.stats.set(stats.tableId, stats)
    }
    this.manifest = TableManifest.from(this.manifest, entries)
  }

  #trim(range: PartitionRange): void {
    for (const compaction of this.#running) this.#overtaken.add(compaction)
    this.#become(TableManifest.from(range, this.manifest.entries), [])
    for (const name of this.#newest.keys()) {
      const partition = Number(name.split('/')[0])
      if (partition < range.firstPartition || partition >= range.endPartition) this.#newest.delete(name)
    }
  }

  /** Commits an edit to the catalog, and deletes tables without entries. */
  #become(manifest: TableManifest, added: readonly TableStats[]): void {
    for (const stats of added) {
      this.stats.set(stats.tableId, stats)
      this.#catalog.set(statsKey(stats.tableId), encodeStats(stats))
    }
    for (const edit of rowEdits(0, this.manifest, manifest)) {
      if (edit.op === 'put') this.#catalog.set(edit.key, edit.value)
      else this.#catalog.delete(edit.key)
    }
    this.manifest = manifest
    for (const tableId of tablesWithoutEntries(this.stats.keys(), [manifest])) {
      this.stats.delete(tableId)
      this.#catalog.delete(statsKey(tableId))
    }
  }

  #table(records: readonly ModelRecord[], deadBytes: number, retainedTombstones: number): TableStats {
    const tableId = idOf(++this.#tables)
    this.#records.set(tableId, records)
    const partitions = records.map(({ partition }) => partition)
    const firstPartition = Math.min(...partitions)
    const endPartition = Math.max(...partitions) + 1
    const bandBytes = new Array<number>(endPartition - firstPartition).fill(0)
    for (const partition of partitions) bandBytes[partition - firstPartition]! += 10
    const tombstones = records.filter(({ value }) => value === undefined).length
    const entry = { tableId, sequence: 0, level: 0, firstPartition, endPartition }
    const counts = { records: records.length, fileBytes: 10 * records.length, tombstones, retainedTombstones }
    return tableOf(entry, 1, {
      ...counts,
      bandBytes,
      deadBytes,
      emptyBitmap: emptyBitmapOf(bandBytes),
      purgeTimes: purgeable((tombstones - retainedTombstones) / records.length),
    }).stats
  }
}

const writeOf = fc.record({
  partition: fc.nat(modelPartitions - 1),
  key: fc.nat(3),
  isDelete: fc.boolean(),
})
const commandOf: fc.Arbitrary<Command> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      kind: fc.constant('flush' as const),
      writes: fc.array(writeOf, { minLength: 1, maxLength: 16 }),
      dead: fc.nat(200),
    }),
  },
  {
    weight: 5,
    arbitrary: fc.record({ kind: fc.constant('begin' as const), isIdle: fc.boolean(), sharesBusy: fc.boolean() }),
  },
  { weight: 4, arbitrary: fc.record({ kind: fc.constant('finish' as const), which: fc.nat(9) }) },
  { weight: 1, arbitrary: fc.constant({ kind: 'crash' as const }) },
  {
    weight: 1,
    arbitrary: fc.tuple(fc.nat(modelPartitions - 1), fc.nat(modelPartitions - 1)).map(([a, b]) => ({
      kind: 'trim' as const,
      range: { firstPartition: Math.min(a, b), endPartition: Math.max(a, b) + 1 },
    })),
  },
)

test('CompactionPolicy: the newest value is found after any flushes, compactions, crashes and moves (slow)', () => {
  fc.assert(
    fc.property(fc.array(commandOf, { maxLength: 80, size: 'max' }), (commands) => {
      const shard = new ModelShard()
      for (const command of commands) shard.run(command)
      shard.settle()
    }),
    { numRuns: 800 * scale },
  )
})
