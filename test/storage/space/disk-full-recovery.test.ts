/**
 * Fills a disk while data goes to tables. Growth is refused in time, all other work continues, and
 * space is freed again.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scale } from '../../tier.ts'
import { DiskFullRig } from './disk-full-rig.ts'

const KiB = 1024
const keyOf = (index: number): string => `{${index % 499}}key${index}`
const textFor = (index: number, round = 0): string => `${index}.${round} `.padEnd(400 + ((index * 37) % 300), 'x')

/** Puts keys until growth is refused even after compactions. Returns all keys that were tried. */
function fill(rig: DiskFullRig, round = 0, valueBytes = 0): string[] {
  const keys: string[] = []
  for (let index = 0; ; index++) {
    assert.ok(index < 20_000, 'The disk fills up')
    keys.push(keyOf(index))
    const code = rig.put(keyOf(index), textFor(index, round).padEnd(valueBytes, 'x'))
    if (index % 8 === 0) rig.pass(20)
    if (code === undefined) continue
    assert.equal(code, 'DISK_FULL')
    rig.pass(6_000)
    if (rig.reserve.isFull) return keys
  }
}

const disks = [
  [1, 2048, 64],
  [2, 4096, 128],
] as const
for (const [shards, capacityKiB, reserveKiB] of disks) {
  const disk = `${capacityKiB} KiB with a reserve of ${reserveKiB}`
  test(`${shards} shards fill a disk of ${disk}: growth is refused, deletes succeed, compactions free space, writes are accepted again (slow)`, () => {
    const rig = new DiskFullRig({
      seed: 1,
      shards,
      reserveBytes: reserveKiB * KiB,
      capacityBytes: capacityKiB * KiB,
    })
    rig.pass(1000)
    assert.equal(rig.reserve.reserveBytes, reserveKiB * KiB)
    const keys = fill(rig)
    // Refused at once in every shard, until space is freed.
    for (let index = 0; index < 40; index++) assert.equal(rig.put(`{${index}}more`, textFor(index)), 'DISK_FULL')
    rig.verify(keys)
    const held = rig.held.size
    assert.ok(held > (capacityKiB * KiB) / 3 / 700, `${held} keys fit`)
    for (const key of [...rig.held.keys()]) assert.equal(rig.delete(key), undefined, `${key} can be deleted`)
    rig.verify(keys)
    rig.pass(20_000)
    assert.equal(rig.reserve.isFull, false, `${rig.freeBytes} bytes are free, ${rig.bytesOfTables} in tables`)
    assert.equal(rig.reserve.reserveBytes, reserveKiB * KiB)
    assert.equal(rig.failedJobs, 0, 'No job began without enough space')
    // About as much fits as at first.
    const again = fill(rig, 1)
    assert.ok(rig.held.size > held * 0.6, `${rig.held.size} of ${held}`)
    rig.verify(again)
  })
}

test('Deletes free space on a full disk even if all tombstones fit into memory (slow)', () => {
  const rig = new DiskFullRig({
    seed: 4,
    shards: 2,
    capacityBytes: 4096 * KiB,
    reserveBytes: 128 * KiB,
    budgetBytes: 320 * KiB,
  })
  rig.pass(1000)
  const keys = fill(rig, 0, 9000)
  for (const key of [...rig.held.keys()]) assert.equal(rig.delete(key), undefined, `${key} can be deleted`)
  rig.pass(30_000)
  assert.equal(rig.reserve.isFull, false, `${rig.freeBytes} bytes are free, ${rig.bytesOfTables} in tables`)
  assert.equal(rig.put('more', 'value'), undefined)
  rig.verify([...keys, 'more'])
})

test('Deletes release disk space within a minute, even if the node is idle and the disk not full', () => {
  const rig = new DiskFullRig({ seed: 5, capacityBytes: 32_768 * KiB, reserveBytes: 128 * KiB, budgetBytes: 320 * KiB })
  rig.pass(1000)
  const keys = Array.from({ length: 160 }, (_, index) => keyOf(index))
  for (const [index, key] of keys.entries()) {
    assert.equal(rig.put(key, textFor(index).padEnd(9000, 'x')), undefined)
    if (index % 8 === 0) rig.pass(20)
  }
  rig.pass(2000)
  const before = rig.bytesOfTables
  assert.ok(before > 500 * KiB, `${before} bytes in tables`)
  const kept = new Set(keys.filter((_, index) => index % 10 === 0))
  for (const key of keys) if (!kept.has(key)) assert.equal(rig.delete(key), undefined)
  rig.pass(30_000)
  assert.ok(rig.bytesOfTables < before * 0.2, `${rig.bytesOfTables} of ${before} bytes are left`)
  rig.verify(keys)
  rig.crash()
  rig.verify(keys)
})

test('A compaction that drops keys deleted in memory commits only once those deletes are synced (slow)', () => {
  for (let seed = 1; seed <= 3; seed++) {
    const rig = new DiskFullRig({ seed, capacityBytes: 2048 * KiB, reserveBytes: 128 * KiB, budgetBytes: 320 * KiB })
    rig.pass(1000)
    fill(rig, 0, 9000)
    const deleted = [...rig.held.keys()]
    for (const key of deleted) assert.equal(rig.delete(key, { durability: 'os' }), undefined)
    const tables = rig.rig.store.tables
    const compactionsBefore = tables.compactions
    for (let steps = 0; tables.compactions === compactionsBefore; steps++) {
      assert.ok(steps < 100, 'Compactions begin at once')
      rig.pass(20)
    }
    rig.crash()
    for (const key of deleted)
      assert.equal(rig.read(key), undefined, `${key} is gone in the order of deletes (seed ${seed})`)
  }
})

test('Compactions on a full disk stop even if other programs use the space that they free (slow)', () => {
  const rig = new DiskFullRig({ seed: 4, capacityBytes: 6144 * KiB, reserveBytes: 128 * KiB, budgetBytes: 640 * KiB })
  rig.pass(1000)
  const small = Array.from({ length: 6000 }, (_, index) => `{t${index % 60}}s${index}`)
  for (const [index, key] of small.entries()) {
    rig.put(key, 'x'.repeat(60))
    if (index % 64 === 0) rig.pass(20)
  }
  for (let index = 0; index < 260; index++) {
    rig.put(`{t${index % 60}}L${index}`, 'y'.repeat(9000))
    if (index % 4 === 0) rig.pass(20)
  }
  rig.pass(20_000)
  rig.disk.makeDirectoryNow('other')
  let files = 0
  const takeAllBut = (bytes: number): void => {
    if (rig.freeBytes > bytes + 4096) rig.disk.create(`other/${files++}`, rig.freeBytes - bytes, () => {})
  }
  takeAllBut(100 * KiB)
  rig.jobsPerTick = 1
  rig.pass(6000)
  for (const key of small.slice(0, 5900)) rig.delete(key)
  const tables = rig.rig.store.tables
  const passTicks = (count: number): number => {
    const before = tables.compactions
    for (let tick = 0; tick < count; tick++) {
      rig.pass(20)
      if (rig.reserve.isFull) takeAllBut(600 * KiB)
    }
    return tables.compactions - before
  }
  passTicks(3000)
  assert.equal(passTicks(500), 0, 'Nothing is left to compact')
})

test('A disk too full for deletes refuses them, loses nothing, and recovers within 2 s', () => {
  const rig = new DiskFullRig({ seed: 2, capacityBytes: 2048 * KiB, reserveBytes: 64 * KiB })
  rig.pass(1000)
  const keys = fill(rig)
  // Another program takes the remaining space, including that of the reserve.
  rig.disk.capacityBytes = rig.disk.usedBytes
  rig.pass(2000)
  rig.disk.capacityBytes = rig.disk.usedBytes
  let refusal: string | undefined
  for (const key of [...rig.held.keys()]) {
    refusal = rig.delete(key)
    if (refusal !== undefined) break
  }
  assert.equal(refusal, 'DISK_FULL')
  rig.verify(keys)
  const before = rig.freeBytes
  rig.pass(5000)
  assert.ok(rig.freeBytes >= before - 4096, 'Nothing grows')
  rig.disk.capacityBytes += 4096 * KiB
  rig.pass(2000)
  assert.equal(rig.reserve.isFull, false)
  assert.equal(rig.put('new', 'value'), undefined)
  for (const key of keys.slice(0, 200)) assert.equal(rig.delete(key), undefined)
  rig.verify([...keys, 'new'])
})

test('A node with a full disk starts, serves reads, accepts deletes and recovers (slow)', () => {
  const rig = new DiskFullRig({ seed: 3, shards: 2, capacityBytes: 4096 * KiB, reserveBytes: 128 * KiB })
  rig.pass(1000)
  const keys = fill(rig)
  rig.rig.close()
  // No byte is free.
  rig.disk.capacityBytes = rig.disk.usedBytes
  rig.open()
  assert.equal(rig.reserve.isFull, true, 'The first check finds the full disk')
  rig.verify(keys)
  assert.equal(rig.put('more', 'value'.repeat(100)), 'DISK_FULL')
  rig.disk.capacityBytes = 4096 * KiB
  for (const key of [...rig.held.keys()]) assert.equal(rig.delete(key), undefined)
  rig.pass(20_000)
  assert.equal(rig.reserve.isFull, false, `${rig.freeBytes} bytes are free, ${rig.bytesOfTables} in tables`)
  assert.equal(rig.put('more', 'value'), undefined)
  rig.verify([...keys, 'more'])
})

test('Power cuts on a full disk lose no acknowledged writes and leave no orphaned files (slow)', () => {
  let crashes = 0
  for (let seed = 1; seed <= 2 * scale; seed++) {
    const rig = new DiskFullRig({ seed, shards: 2, capacityBytes: 4096 * KiB, reserveBytes: 128 * KiB })
    rig.pass(1000)
    const keys = fill(rig)
    for (const [index, key] of [...rig.held.keys()].entries()) {
      if (index % 97 === 0) rig.disk.crashAtChange(rig.random.between(1, 60))
      assert.equal(rig.delete(key), undefined, `${key} (seed ${seed})`)
      if (index % 50 === 0) rig.surviving(() => rig.pass(40))
    }
    rig.disk.crashAtChange(Number.MAX_SAFE_INTEGER)
    rig.verify(keys)
    rig.pass(20_000)
    assert.equal(rig.reserve.isFull, false, `seed ${seed}: ${rig.freeBytes} free, ${rig.bytesOfTables} in tables`)
    assert.equal(rig.put('more', 'value'), undefined)
    rig.verify([...keys, 'more'])
    const listed = rig.disk.listNow('tables').length
    const named = rig.rig.shards.reduce((sum, { store }) => sum + store.tables.tableCount, 0)
    assert.equal(listed, named, `Seed ${seed}: every file is a table`)
    crashes += rig.crashes
  }
  assert.ok(crashes > 2, `${crashes} crashes`)
})
