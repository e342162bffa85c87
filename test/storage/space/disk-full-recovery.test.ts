/**
 * Fills a disk while data goes to tables. Growth is refused in time, all other work continues, and
 * space is freed again.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scale } from '../../tier.ts'
import { DiskFullFixture } from './disk-full-fixture.ts'

const KiB = 1024
const keyOf = (index: number): string => `{${index % 499}}key${index}`
const textFor = (index: number, round = 0): string => `${index}.${round} `.padEnd(400 + ((index * 37) % 300), 'x')

/** Puts keys until growth is refused even after compactions. Returns all keys that were tried. */
function fill(fixture: DiskFullFixture, round = 0, valueBytes = 0): string[] {
  const keys: string[] = []
  for (let index = 0; ; index++) {
    assert.ok(index < 20_000, 'The disk fills up')
    keys.push(keyOf(index))
    const code = fixture.put(keyOf(index), textFor(index, round).padEnd(valueBytes, 'x'))
    if (index % 8 === 0) fixture.pass(20)
    if (code === undefined) continue
    assert.equal(code, 'DISK_FULL')
    fixture.pass(6_000)
    if (fixture.reserve.isFull) return keys
  }
}

const disks = [
  [1, 2048, 64],
  [2, 4096, 128],
] as const
for (const [shards, capacityKiB, reserveKiB] of disks) {
  const disk = `${capacityKiB} KiB with a reserve of ${reserveKiB}`
  test(`${shards} shards fill a disk of ${disk}: growth is refused, deletes succeed, compactions free space, writes are accepted again (slow)`, () => {
    const fixture = new DiskFullFixture({
      seed: 1,
      shards,
      reserveBytes: reserveKiB * KiB,
      capacityBytes: capacityKiB * KiB,
    })
    fixture.pass(1000)
    assert.equal(fixture.reserve.reserveBytes, reserveKiB * KiB)
    const keys = fill(fixture)
    // Refused at once in every shard, until space is freed.
    for (let index = 0; index < 40; index++) assert.equal(fixture.put(`{${index}}more`, textFor(index)), 'DISK_FULL')
    fixture.verify(keys)
    const held = fixture.held.size
    assert.ok(held > (capacityKiB * KiB) / 3 / 700, `${held} keys fit`)
    for (const key of [...fixture.held.keys()]) assert.equal(fixture.delete(key), undefined, `${key} can be deleted`)
    fixture.verify(keys)
    fixture.pass(20_000)
    assert.equal(
      fixture.reserve.isFull,
      false,
      `${fixture.freeBytes} bytes are free, ${fixture.bytesOfTables} in tables`,
    )
    assert.equal(fixture.reserve.reserveBytes, reserveKiB * KiB)
    assert.equal(fixture.failedJobs, 0, 'No job began without enough space')
    // About as much fits as at first.
    const again = fill(fixture, 1)
    assert.ok(fixture.held.size > held * 0.6, `${fixture.held.size} of ${held}`)
    fixture.verify(again)
  })
}

test('Deletes free space on a full disk even if all tombstones fit into memory (slow)', () => {
  const fixture = new DiskFullFixture({
    seed: 4,
    shards: 2,
    capacityBytes: 4096 * KiB,
    reserveBytes: 128 * KiB,
    budgetBytes: 320 * KiB,
  })
  fixture.pass(1000)
  const keys = fill(fixture, 0, 9000)
  for (const key of [...fixture.held.keys()]) assert.equal(fixture.delete(key), undefined, `${key} can be deleted`)
  fixture.pass(30_000)
  assert.equal(fixture.reserve.isFull, false, `${fixture.freeBytes} bytes are free, ${fixture.bytesOfTables} in tables`)
  assert.equal(fixture.put('more', 'value'), undefined)
  fixture.verify([...keys, 'more'])
})

test('Deletes release disk space within a minute, even if the node is idle and the disk not full (slow)', () => {
  const fixture = new DiskFullFixture({
    seed: 5,
    capacityBytes: 32_768 * KiB,
    reserveBytes: 128 * KiB,
    budgetBytes: 320 * KiB,
  })
  fixture.pass(1000)
  const keys = Array.from({ length: 160 }, (_, index) => keyOf(index))
  for (const [index, key] of keys.entries()) {
    assert.equal(fixture.put(key, textFor(index).padEnd(9000, 'x')), undefined)
    if (index % 8 === 0) fixture.pass(20)
  }
  fixture.pass(2000)
  const before = fixture.bytesOfTables
  assert.ok(before > 500 * KiB, `${before} bytes in tables`)
  const kept = new Set(keys.filter((_, index) => index % 10 === 0))
  for (const key of keys) if (!kept.has(key)) assert.equal(fixture.delete(key), undefined)
  fixture.pass(30_000)
  assert.ok(fixture.bytesOfTables < before * 0.2, `${fixture.bytesOfTables} of ${before} bytes are left`)
  fixture.verify(keys)
  fixture.crash()
  fixture.verify(keys)
})

test('A compaction that drops keys deleted in memory commits only once those deletes are synced (slow)', () => {
  for (let seed = 1; seed <= 3; seed++) {
    const fixture = new DiskFullFixture({
      seed,
      capacityBytes: 2048 * KiB,
      reserveBytes: 128 * KiB,
      budgetBytes: 320 * KiB,
    })
    fixture.pass(1000)
    fill(fixture, 0, 9000)
    const deleted = [...fixture.held.keys()]
    for (const key of deleted) assert.equal(fixture.delete(key, { durability: 'os' }), undefined)
    const tables = fixture.fixture.store.tables
    const compactionsBefore = tables.compactions
    for (let steps = 0; tables.compactions === compactionsBefore; steps++) {
      assert.ok(steps < 100, 'Compactions begin at once')
      fixture.pass(20)
    }
    fixture.crash()
    for (const key of deleted)
      assert.equal(fixture.read(key), undefined, `${key} is gone in the order of deletes (seed ${seed})`)
  }
})

test('Compactions on a full disk stop even if other programs use the space that they free (slow)', () => {
  const fixture = new DiskFullFixture({
    seed: 4,
    capacityBytes: 6144 * KiB,
    reserveBytes: 128 * KiB,
    budgetBytes: 640 * KiB,
  })
  fixture.pass(1000)
  const small = Array.from({ length: 6000 }, (_, index) => `{t${index % 60}}s${index}`)
  for (const [index, key] of small.entries()) {
    fixture.put(key, 'x'.repeat(60))
    if (index % 64 === 0) fixture.pass(20)
  }
  for (let index = 0; index < 260; index++) {
    fixture.put(`{t${index % 60}}L${index}`, 'y'.repeat(9000))
    if (index % 4 === 0) fixture.pass(20)
  }
  fixture.pass(20_000)
  fixture.disk.makeDirectoryNow('other')
  let files = 0
  const takeAllBut = (bytes: number): void => {
    if (fixture.freeBytes > bytes + 4096) fixture.disk.create(`other/${files++}`, fixture.freeBytes - bytes, () => {})
  }
  takeAllBut(100 * KiB)
  fixture.jobsPerTick = 1
  fixture.pass(6000)
  for (const key of small.slice(0, 5900)) fixture.delete(key)
  const tables = fixture.fixture.store.tables
  const passTicks = (count: number): number => {
    const before = tables.compactions
    for (let tick = 0; tick < count; tick++) {
      fixture.pass(20)
      if (fixture.reserve.isFull) takeAllBut(600 * KiB)
    }
    return tables.compactions - before
  }
  passTicks(3000)
  assert.equal(passTicks(500), 0, 'Nothing is left to compact')
})

test('A disk too full for deletes refuses them, loses nothing, and recovers within 2 s (slow)', () => {
  const fixture = new DiskFullFixture({ seed: 2, capacityBytes: 2048 * KiB, reserveBytes: 64 * KiB })
  fixture.pass(1000)
  const keys = fill(fixture)
  // Another program takes the remaining space, including that of the reserve.
  fixture.disk.capacityBytes = fixture.disk.usedBytes
  fixture.pass(2000)
  fixture.disk.capacityBytes = fixture.disk.usedBytes
  let refusal: string | undefined
  for (const key of [...fixture.held.keys()]) {
    refusal = fixture.delete(key)
    if (refusal !== undefined) break
  }
  assert.equal(refusal, 'DISK_FULL')
  fixture.verify(keys)
  const before = fixture.freeBytes
  fixture.pass(5000)
  assert.ok(fixture.freeBytes >= before - 4096, 'Nothing grows')
  fixture.disk.capacityBytes += 4096 * KiB
  fixture.pass(2000)
  assert.equal(fixture.reserve.isFull, false)
  assert.equal(fixture.put('new', 'value'), undefined)
  for (const key of keys.slice(0, 200)) assert.equal(fixture.delete(key), undefined)
  fixture.verify([...keys, 'new'])
})

test('A node with a full disk starts, serves reads, accepts deletes and recovers (slow)', () => {
  const fixture = new DiskFullFixture({ seed: 3, shards: 2, capacityBytes: 4096 * KiB, reserveBytes: 128 * KiB })
  fixture.pass(1000)
  const keys = fill(fixture)
  fixture.fixture.close()
  // No byte is free.
  fixture.disk.capacityBytes = fixture.disk.usedBytes
  fixture.open()
  assert.equal(fixture.reserve.isFull, true, 'The first check finds the full disk')
  fixture.verify(keys)
  assert.equal(fixture.put('more', 'value'.repeat(100)), 'DISK_FULL')
  fixture.disk.capacityBytes = 4096 * KiB
  for (const key of [...fixture.held.keys()]) assert.equal(fixture.delete(key), undefined)
  fixture.pass(20_000)
  assert.equal(fixture.reserve.isFull, false, `${fixture.freeBytes} bytes are free, ${fixture.bytesOfTables} in tables`)
  assert.equal(fixture.put('more', 'value'), undefined)
  fixture.verify([...keys, 'more'])
})

test('Power cuts on a full disk lose no acknowledged writes and leave no orphaned files (slow)', () => {
  let crashes = 0
  for (let seed = 1; seed <= 2 * scale; seed++) {
    const fixture = new DiskFullFixture({ seed, shards: 2, capacityBytes: 4096 * KiB, reserveBytes: 128 * KiB })
    fixture.pass(1000)
    const keys = fill(fixture)
    for (const [index, key] of [...fixture.held.keys()].entries()) {
      if (index % 97 === 0) fixture.disk.crashAtChange(fixture.random.between(1, 60))
      assert.equal(fixture.delete(key), undefined, `${key} (seed ${seed})`)
      if (index % 50 === 0) fixture.surviving(() => fixture.pass(40))
    }
    fixture.disk.crashAtChange(Number.MAX_SAFE_INTEGER)
    fixture.verify(keys)
    fixture.pass(20_000)
    assert.equal(
      fixture.reserve.isFull,
      false,
      `seed ${seed}: ${fixture.freeBytes} free, ${fixture.bytesOfTables} in tables`,
    )
    assert.equal(fixture.put('more', 'value'), undefined)
    fixture.verify([...keys, 'more'])
    const listed = fixture.disk.listNow('tables').length
    const named = fixture.fixture.shards.reduce((sum, { store }) => sum + store.tables.tableCount, 0)
    assert.equal(listed, named, `Seed ${seed}: every file is a table`)
    crashes += fixture.crashes
  }
  assert.ok(crashes > 2, `${crashes} crashes`)
})
