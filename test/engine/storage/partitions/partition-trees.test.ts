/**
 * Hash trees of a partition that is written to all the time. More and more of its data becomes
 * stable, and data moves between memory and tables. During a pass and after it, a tree must equal
 * one that is built from all data at once.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { CompareVerb } from '../../../../src/engine/shard/command.ts'
import { listLeaves } from '../../../../src/engine/shard/leaf-keys.ts'
import type { FollowedTree } from '../../../../src/engine/storage/partitions/tree-checker.ts'
import { encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import type { ShardStore } from '../../../../src/engine/storage/store.ts'
import { partitionOfSlot, slotOfKey } from '../../../../src/model/slots.ts'
import { type HashTree, treeLeaves } from '../../../../src/model/versions/hash-tree.ts'
import type { Version } from '../../../../src/model/versions/version-set.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { toBytes } from '../../../support/bytes.ts'
import { isWholeTree } from '../../../support/engine/hash-trees.ts'
import { mergeEntry, writeEntry } from '../../../support/engine/request-frames.ts'
import { ShardFixture } from '../../../support/engine/shard-fixture.ts'
import { closeStore, tableJobs } from '../../../support/engine/sim-store.ts'
import { scale, seed } from '../../../tier.ts'
import { decodeListing, keysFromScratch, treeFromScratch } from './partition-scan.ts'

const hashSeed = { low: 5, high: 6 }
const segmentBytes = 8192
/**
 * Hash tags whose partitions are in the middle and near the end. A flush reaches them some
 * iterations later, between writes.
 */
const tags = ['tag', 'root', 'x']
/** Actors of other nodes, by index. */
const others = { lowOf: (index: number) => 100 + index, highOf: () => 5 }

type Side = FollowedTree & { isStepping: boolean }

class Run {
  readonly random: SeededRandom
  readonly disk: SimDisk
  readonly clock = new SimClock()
  readonly catalog: SimCatalog
  /** The partition of all keys. */
  readonly partition: number
  readonly keys: readonly Uint8Array[]
  jobs!: SimJobs
  fixture!: ShardFixture
  /** Passes that this test advances step by step. */
  sides: Side[] = []
  theirCounter = 0
  readonly tally = {
    passes: 0,
    requested: 0,
    kept: 0,
    followed: 0,
    listings: 0,
    flushes: 0,
    compactions: 0,
    merges: 0,
    checks: 0,
    starts: 0,
  }

  constructor(seed: number, keys: number, keyBytes = 0) {
    this.random = new SeededRandom(seed)
    this.disk = new SimDisk({ random: this.random.fork('disk'), completions: 'queued' })
    this.catalog = new SimCatalog({ random: this.random.fork('catalog'), completions: 'immediate' })
    const tag = this.random.pick(tags)
    this.keys = Array.from({ length: keys }, (_, index) => toBytes(`{${tag}}${index}`.padEnd(keyBytes, '.')))
    this.partition = partitionOfSlot(slotOfKey(this.keys[0]!, 0, this.keys[0]!.length))
    this.start()
  }

  get store(): ShardStore {
    return this.fixture.store
  }

  start(): void {
    this.jobs = new SimJobs(this.disk, tableJobs)
    const policyRandom = this.random.fork('pace')
    this.fixture = new ShardFixture({
      disk: this.disk,
      clock: this.clock,
      actor: { low: ++this.tally.starts, high: 9 },
      segmentBytes,
      // Enough segments to accept writes during a flush.
      segments: 48,
      budgetBytes: 32 * segmentBytes,
      unsyncedRecorded: true,
      tables: {
        catalog: this.catalog,
        jobs: this.jobs,
        random: this.random.fork('tables'),
        readPolicy: { mayWait: () => policyRandom.chance(3, 4), begin: () => 0, end: () => false },
        sliceBytesMin: 0,
        scrubBytesPerSecond: 1 << 20,
      },
    }).open(() => this.disk.drain(this.random))
    this.fixture.replica.track([this.partition], false, 60_000, (error) => assert.equal(error, undefined))
    this.settle()
    this.sides = []
  }

  stop(): void {
    this.recordTables()
    const { trees } = this.store.partitions
    assert.equal(trees.checker.differences, 0, 'A check found what the test did not')
    this.tally.checks += trees.checker.checks
    if (this.random.chance(1, 2)) {
      this.settle()
      assert.ifError(closeStore(this.store, () => this.disk.drain(this.random)))
    } else this.disk.kill(this.random)
  }

  recordTables(): void {
    this.tally.flushes += this.store.tables.flushes
    this.tally.compactions += this.store.tables.compactions
  }

  step(): void {
    const { random } = this
    const draw = random.below(100)
    if (draw < 70) this.write()
    else if (draw < 78) this.merge()
    else if (draw < 82) this.growStable()
    else if (draw < 84) this.query()
    else if (draw < 85) this.list()
    else if (draw < 95) this.fixture.iterate()
    else {
      this.jobs.runNext(random)
      this.clock.advance(20)
      this.fixture.tick()
    }
    // Writes may wait for their sync while other work continues.
    for (let left = random.below(3); left > 0 && this.disk.step(random); left--);
    if (random.chance(1, 100)) this.clock.advance(random.below(60_000))
    this.goOn()
  }

  /** Sends a write without waiting for earlier ones. The store decides when to publish their groups. */
  write(): void {
    const { random, clock } = this
    const kind = random.below(10)
    const expiresAtMs = kind < 3 ? clock.epochMs() + random.between(1, 600_000) : 0
    const parts = {
      kind: kind >= 7 ? 'delete' : 'put',
      operand: new Uint8Array(kind >= 7 ? 0 : random.below(40)),
      expiresAtMs: Math.floor(expiresAtMs),
      // Records with a last blind stamp or dedup ids stay longer than the trees count them.
      isBlind: random.chance(1, 2),
      needsDedupId: random.chance(1, 10),
    } as const
    const durability = random.pick(['os', 'os', 'os', 'sync'] as const)
    const write = writeEntry(random.pick(this.keys), clock.epochMs(), parts, { durability })
    this.fixture.submit(write, okOrRefused, 60_000)
  }

  /** Merges a write of another node. */
  merge(): void {
    const { random, clock } = this
    const actor = random.below(3)
    const counter = ++this.theirCounter
    const isDelete = random.chance(1, 3)
    const version: Version = {
      actor,
      counter,
      tombstone: isDelete,
      expiresAtMs: !isDelete && random.chance(1, 3) ? Math.floor(clock.epochMs()) + random.below(600_000) : 0,
      stamp: undefined,
      isBlind: false,
      contentType: 'application/octet-stream',
      value: new Uint8Array(isDelete ? 0 : random.below(40)),
    }
    const vector = [{ actor, counter }, ...(actor < 2 && random.chance(1, 2) ? [{ actor: 2, counter: 1 }] : [])]
    const set = encodeSet({ versions: [version], vector, lastBlindStamp: undefined, dedupIds: [] }, others)
    this.tally.merges++
    this.fixture.submit(mergeEntry(random.pick(this.keys), set), okOrRefused, 60_000)
  }

  growStable(): void {
    const { random, store } = this
    const vector = store
      .dotSetOf(this.partition)!
      .bases()
      .map(({ actor, counter }) => ({ actor, counter: Math.ceil(counter * random.fraction()) }))
    // Dots of other nodes arrive out of order, so the bases of the dot set say little about them.
    for (let index = 0; index < 3; index++) {
      const actor = store.actors.indexOf(others.lowOf(index), others.highOf())
      const counter = random.below(this.theirCounter + 1)
      if (counter > 0 && !vector.some((entry) => entry.actor === actor)) vector.push({ actor, counter })
    }
    vector.sort((a, b) => a.actor - b.actor)
    const horizonMs = Math.max(0, Math.floor(this.clock.epochMs() / 60_000 - random.below(3)) * 60_000)
    store.partitions.trees.joinStable(this.partition, { vector, horizonMs })
    for (const { tree, pass } of this.sides)
      if (!tree.growStable(store.partitions.trees.stableOf(this.partition))) pass.restart()
  }

  /** Requests a tree, as a replica does to compare data. The tree is cached, or built during writes. */
  query(): void {
    const responded = (error: SunwiseError | undefined): void => {
      assert.equal(error, undefined)
      this.tally.requested++
    }
    this.fixture.replica.compare(CompareVerb.buildTree, this.partition, new Uint8Array(0), 600_000, responded)
  }

  /** Lists random leaves. The listing must have the keys of the moment at which it ends. */
  list(): void {
    const { random, store, partition } = this
    const oneIn = random.pick([4, 8, 200])
    const leaves = Array.from({ length: treeLeaves }, (_, leaf) => leaf).filter(() => random.chance(1, oneIn))
    listLeaves(store, partition, leaves, (error, response) => {
      assert.ifError(error)
      const { covered, lines } = decodeListing(response)
      const stored = keysFromScratch(store, partition, leaves.slice(0, covered))
      const listed = new Set(lines)
      assert.ok(covered > 0 && listed.size === lines.length)
      assert.deepEqual(
        stored.filter(({ line, isPurgeable }) => !isPurgeable && !listed.has(line)),
        [],
      )
      // Only a key that was purged or lost its values meanwhile may be listed differently.
      const kept = stored.filter(({ isPurgeable }) => !isPurgeable).map(({ line }) => line)
      const keptKeys = new Set(kept.map((line) => line.split(' ')[2]))
      assert.deepEqual(
        lines.filter((line) => keptKeys.has(line.split(' ')[2])),
        kept.sort(),
      )
      this.tally.listings++
    })
  }

  /** Waits until all pending work is done. */
  settle(): void {
    for (let round = 0; this.fixture.replica.pendingCount > 0 || !this.fixture.shards[0]!.isIdle; round++) {
      assert.ok(round < 2000, 'All work ends')
      this.jobs.runNext(this.random)
      this.disk.drain(this.random)
      this.clock.advance(20)
      this.fixture.tick()
    }
  }

  /**
   * Advances the passes of this test by a step. Checks the tree of a pass when it completes,
   * and again before the pass is released.
   */
  goOn(): void {
    const { random, store } = this
    const kept = random.chance(1, 40) ? store.partitions.trees.treeOf(this.partition) : undefined
    if (kept !== undefined) {
      this.tally.kept++
      this.verify(kept, 'that was requested')
    }
    if (this.sides.length < 3 && random.chance(1, 20)) {
      this.sides.push({ ...store.partitions.trees.follow(this.partition), isStepping: false })
    }
    for (const side of this.sides.filter(({ isStepping }) => !isStepping)) {
      const { tree, pass } = side
      if (!pass.isDone) {
        if (random.chance(1, 30)) this.stepSide(side)
      } else if (random.chance(1, 60)) {
        this.tally.followed++
        this.verify(tree.hashes, 'that was followed')
        store.passes.leave(pass)
        this.sides.splice(this.sides.indexOf(side), 1)
      }
    }
  }

  stepSide(side: Side): void {
    side.isStepping = true
    this.store.passes.step(side.pass, (error) => {
      assert.ifError(error)
      side.isStepping = false
      if (!side.pass.isDone) return
      this.tally.passes++
      this.verify(side.tree.hashes, 'whose pass is through')
    })
  }

  verify(tree: HashTree, which: string): void {
    assert.ok(tree.equals(treeFromScratch(this.store, hashSeed, this.partition)), `The tree ${which} matches the data`)
    assert.ok(isWholeTree(tree))
  }
}

/** A write without space must not be applied. Any other error is a bug. */
function okOrRefused(error: SunwiseError | undefined): void {
  if (error !== undefined) assert.equal(error.outcome, 'none', error.message)
}

test('PartitionTrees: trees match the data during and after writes, flushes and removals (slow)', (t) => {
  t.diagnostic(`SUNWISE_TEST_SEED=${seed}`)
  for (let index = 0; index < 2 * scale; index++) {
    // With long keys, a pass takes several steps in tables.
    const run = new Run(seed + index, 3000, index % 2 === 0 ? 0 : 250)
    for (let step = 0; step < 12_000; step++) {
      run.step()
      if (step % 4000 === 3999) {
        run.stop()
        run.start()
      }
    }
    run.stop()
    expectCoverage(t, run.tally, {
      passes: 21,
      requested: 101,
      kept: 51,
      followed: 21,
      checks: 1,
      listings: 51,
      flushes: 6,
      compactions: 3,
    })
  }
})

test('PartitionTrees: the scrub finds, reports and drops a tree that does not match its data (slow)', () => {
  const run = new Run(1, 600)
  for (let step = 0; step < 600; step++) run.write()
  run.query()
  run.settle()
  const { trees } = run.store.partitions
  const { partition } = run
  const pass = (seconds: number): void => {
    for (let second = 0; second < seconds; second++) {
      run.clock.advance(1000)
      run.fixture.tick()
      run.settle()
    }
  }
  trees.treeOf(partition)!.add(17, 5, 6)
  pass(300)
  assert.deepEqual([trees.checker.checks, trees.checker.differences], [1, 1])
  assert.equal(run.fixture.reports.length, 1)
  assert.match(run.fixture.reports[0]!.message, /hash tree of partition/)
  run.query()
  run.settle()
  run.verify(trees.treeOf(partition)!, 'that took its place')
  pass(300)
  assert.equal(trees.checker.checks, 1, 'The next check waits for the next scrub')
  run.clock.advance(24 * 3_600_000)
  pass(30)
  assert.deepEqual([trees.checker.checks, trees.checker.differences], [2, 1])
})
