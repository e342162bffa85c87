/** How the ingests of a large partition append to one table, and how it is sealed or abandoned. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlWord } from '../../../../src/engine/storage/shard-memory.ts'
import { readKeySample } from '../../../../src/engine/storage/tables/format/key-sample.ts'
import { formatOfMeta } from '../../../../src/engine/storage/tables/format/sstable.ts'
import { filesOf } from '../../../../src/engine/storage/tables/format/table-journal.ts'
import { hashSeed, resultOf } from '../../../support/engine/sim-store.ts'
import { treeFromScratch, visitPartition } from '../partitions/partition-scan.ts'
import { GrowingFixture, type GrowingOptions, pageOf, partitionOf, tags } from './growing-fixture.ts'

const [tag] = tags
const partition = partitionOf(tag)

function withPages(pages: number, options?: GrowingOptions, seed?: number): GrowingFixture {
  const fixture = new GrowingFixture(options, seed)
  for (let page = 0; page < pages; page++) assert.ifError(fixture.ingest(pageOf(tag, page)))
  return fixture
}

/** Builds the hash tree from the leaf indexes, and compares it with the records. Returns the error's code. */
function buildTree(fixture: GrowingFixture): string | undefined {
  const { node } = fixture
  const { trees } = node.store.partitions
  while (trees.treeOf(partition) === undefined) {
    const { error } = resultOf(
      (done) => trees.build(partition, done),
      () => fixture.work(10),
    )
    if (error !== undefined) return error.code
  }
  assert.ok(trees.treeOf(partition)!.equals(treeFromScratch(node.store, hashSeed, partition)))
  return undefined
}

/** Checks every table, and returns the number of damaged ones. */
function scrub(fixture: GrowingFixture): number {
  const { health, snapshot } = fixture.tables
  for (const { tableId } of snapshot.stats) health.suspect(tableId)
  while (health.hasSuspects) fixture.work(1)
  return health.damagedTables
}

/** Checks the data now, and again when only ordinary tables are left. */
function checkToTheEnd(fixture: GrowingFixture): void {
  fixture.checkReads()
  assert.equal(scrub(fixture), 0)
  fixture.rest()
  fixture.checkReads()
  assert.deepEqual([scrub(fixture), buildTree(fixture), fixture.journals], [0, undefined, []])
  assert.equal(fixture.disk.listNow('tables').length, fixture.tables.tableCount)
}

test('Growing tables: interleaved partitions are written about once, while clients write (slow)', () => {
  const fixture = new GrowingFixture()
  const { disk, tables, random } = fixture
  for (let count = 0; tables.flushes === 0; count++) fixture.write(`${tags[count % 3]}early${count}`)
  for (let page = 0; page < 32; page++) {
    for (const each of tags) {
      assert.ifError(fixture.ingest(pageOf(each, page, 60)))
      for (const at of [page, random.below(32)]) fixture.write(pageOf(each, at, 60)[random.below(60)]!)
    }
    assert.ok(tables.runs <= 6)
  }
  checkToTheEnd(fixture)
  assert.ok(fixture.jobs.counts['flush']! > 3 && tables.compactions > 0)
  const amplification = disk.bytesWritten / tables.fileBytes
  // A twentieth of the records come from clients. They pass the log, a flush and several compactions.
  assert.ok(amplification < 1.3, `Each byte was written ${amplification} times`)
})

test('Growing tables: pages share one table, which has filters, order and counts before its seal', () => {
  const fixture = withPages(8)
  const { tables, disk } = fixture
  const reads = disk.calls.read
  for (const key of fixture.model.keys()) assert.deepEqual(fixture.read(`${key}-absent`), [])
  assert.equal(disk.calls.read, reads)
  let listed = 0
  visitPartition(fixture.node.store, hashSeed, partition, () => listed++)
  const counts = [...tables.reads.metas()].map(([, meta]) => readKeySample(meta, 1, 1)!.keys)
  assert.deepEqual([listed, counts], [96, [96]])
  checkToTheEnd(fixture)
  assert.deepEqual([tables.tableCount, tables.compactions], [1, 0])
})

test('Growing tables: repair gets its tree soon after the last page, but does not interrupt the pages', () => {
  const fixture = withPages(2)
  assert.equal(buildTree(fixture), 'NOT_READY')
  fixture.work(3, 1000)
  assert.equal(buildTree(fixture), 'NOT_READY')
  fixture.work(2)
  assert.equal(buildTree(fixture), undefined)
})

test('Growing tables: large buckets that arrive at different times are not compacted with each other', () => {
  const fixture = withPages(4, { sliceBytesMax: 64 * 1024 })
  fixture.rest()
  for (let page = 0; page < 4; page++) assert.ifError(fixture.ingest(pageOf(tag, page), 7))
  checkToTheEnd(fixture)
  assert.deepEqual([fixture.tables.tableCount, fixture.tables.compactions], [2, 0])
})

test('Growing tables: acknowledged pages survive a power cut', () => {
  const fixture = withPages(3)
  fixture.cutPower()
  assert.ifError(fixture.ingest(pageOf(tag, 3)))
  checkToTheEnd(fixture)
})

test('Growing tables: a power cut at any step loses no acknowledged page (slow)', () => {
  for (let step = 1, hasCrashed = true; hasCrashed; step++) {
    const fixture = withPages(0, {}, step)
    fixture.disk.crashAtChange(step)
    try {
      for (let page = 0; page < 3; page++) assert.ifError(fixture.ingest(pageOf(tag, page)))
      fixture.rest()
      assert.equal(fixture.jobs.counts['seal'], 1)
    } catch (error) {
      if (!fixture.disk.hasCrashed) throw error
    }
    hasCrashed = fixture.disk.hasCrashed
    fixture.cutPower()
    checkToTheEnd(fixture)
  }
})

test('Growing tables: an error of any disk call loses no acknowledged page (slow)', () => {
  for (const kind of ['create', 'open', 'read', 'write', 'sync', 'syncDirectory'] as const) {
    for (let nth = 1; ; nth++) {
      const fixture = withPages(0, {}, nth)
      fixture.disk.fail({ kind, nth, path: 'tables', error: kind === 'write' ? 'ENOSPC' : 'EIO' })
      const errors = [0, 1, 2].flatMap((page) => fixture.ingest(pageOf(tag, page)) ?? [])
      fixture.rest()
      if (errors.length + fixture.node.reports.length === 0) break
      fixture.disk.dropCaches()
      checkToTheEnd(fixture)
    }
  }
})

test('Growing tables: a page whose commit is in doubt is not overwritten', () => {
  const fixture = withPages(2)
  const commit = fixture.catalog.commit.bind(fixture.catalog)
  // The commit reaches the disk, but reports an error.
  fixture.catalog.commit = (edits, done) => {
    fixture.catalog.commit = commit
    commit(edits, () => {})
    fixture.catalog.fail({ nth: 1, error: 'EIO' })
    commit([], done)
  }
  assert.equal(fixture.ingest(pageOf(tag, 2))?.code, 'DISK_FAILED')
  assert.equal(fixture.ingest(pageOf(tag, 3, 50))?.code, 'DISK_FAILED')
  fixture.cutPower()
  checkToTheEnd(fixture)
})

test('Growing tables: keys of any shape, in pages of any order, among writes and restarts (slow)', () => {
  for (let seed = 0; seed < 4; seed++) {
    const fixture = new GrowingFixture({ valueBytes: seed % 4 < 2 ? 150 : 900, compresses: seed % 2 === 1 }, seed)
    const { random } = fixture
    const part = (): string => ['', '\0', 'a', 'b/', 'a long common part'][random.below(5)]!
    const keys = [...new Set(Array.from({ length: 600 }, () => tag + Array.from({ length: 6 }, part).join('')))].sort()
    const pages: string[][] = []
    for (let at = 0; at < keys.length; at += pages.at(-1)!.length) pages.push(keys.slice(at, at + 1 + random.below(40)))
    for (const page of pages) {
      assert.ifError(fixture.ingest(random.chance(1, 10) ? pages[random.below(pages.length)]! : page))
      if (random.chance(1, 10)) assert.ifError(fixture.ingest(page, 7))
      for (let left = 8; left > 0; left--) fixture.write(keys[random.below(keys.length)]!)
      if (random.chance(1, 12)) fixture.tick(31_000)
      if (random.chance(1, 20)) fixture.cutPower()
    }
    checkToTheEnd(fixture)
  }
})

test('Growing tables: a partition that is dropped before or during the seal leaves no file', () => {
  for (const idleMs of [0, 31_000]) {
    const fixture = withPages(2)
    fixture.tick(idleMs)
    fixture.node.replica.drop([partition], 1000, () => {})
    for (let left = 10; left > 0; left--) fixture.tick(100)
    fixture.rest()
    assert.deepEqual([fixture.disk.listNow('tables'), fixture.node.reports], [[], []])
  }
})

test('Growing tables: damage in a block or in the journal is found, and is not sealed in', () => {
  for (const file of [0, 1]) {
    const fixture = withPages(2)
    fixture.disk.flipBit(`tables/${fixture.disk.listNow('tables')[file]}`, 200, 1)
    fixture.rest()
    assert.deepEqual([fixture.tables.health.damagedTables, buildTree(fixture)], [1, 'TABLE_CORRUPT'])
  }
})

test('Growing tables: the bytes that a checkpoint has pinned outlast later pages and the seal', () => {
  const fixture = withPages(2)
  const { tables, disk } = fixture
  tables.files.pin()
  const stats = tables.snapshot.stats[0]!
  const files = filesOf(`tables/${stats.tableId}.sst`, stats)
  const pinned = files.map(({ path }) => disk.contentsOf(path))
  assert.ifError(fixture.ingest(pageOf(tag, 2)))
  fixture.rest()
  assert.deepEqual(
    files.map(({ path, bytes }) => disk.contentsOf(path).slice(0, bytes)),
    pinned,
  )
  tables.files.release()
  checkToTheEnd(fixture)
})

test('A growing table keeps the format of its first piece when the cluster version rises', () => {
  for (const [version, format] of [
    [2, 8],
    [3, 9],
  ] as const) {
    const fixture = new GrowingFixture({ valueBytes: 9000, segmentBytes: 32_768 })
    const control = new Int32Array(fixture.node.store.options.memory.control)
    for (const [page, active] of [version, 3, 3].entries()) {
      control[ControlWord.clusterVersion] = active
      assert.ifError(fixture.ingest(pageOf(tag, page)))
    }
    const formats = () => [...fixture.tables.reads.metas()].map(([, meta]) => formatOfMeta(meta))
    assert.deepEqual([formats(), fixture.journals.length], [[format], 1])
    fixture.rest()
    assert.deepEqual([formats(), fixture.journals.length], [[format], 0])
    fixture.cutPower()
    fixture.checkReads()
  }
})
