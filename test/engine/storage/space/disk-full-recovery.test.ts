/**
 * Fills a disk while data goes to tables. Growth is refused in time, all other work continues, and
 * space is freed again.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scale } from '../../../tier.ts'
import { SmallDiskNode } from '../workload/small-disk-node.ts'

const KiB = 1024
const keyOf = (index: number): string => `{${index % 499}}key${index}`
const textFor = (index: number, round = 0): string => `${index}.${round} `.padEnd(400 + ((index * 37) % 300), 'x')

/** Puts keys until growth is refused even after compactions. Returns all keys that were tried. */
function fill(node: SmallDiskNode, round = 0, valueBytes = 0): string[] {
  const keys: string[] = []
  for (let index = 0; ; index++) {
    assert.ok(index < 20_000, 'The disk fills up')
    keys.push(keyOf(index))
    const code = node.put(keyOf(index), textFor(index, round).padEnd(valueBytes, 'x'))
    if (index % 8 === 0) node.pass(20)
    if (code === undefined) continue
    assert.equal(code, 'DISK_FULL')
    node.pass(6_000)
    if (node.reserve.isFull) return keys
  }
}

const disks = [
  [1, 2048, 64],
  [2, 4096, 128],
] as const
for (const [shards, capacityKiB, reserveKiB] of disks) {
  const disk = `${capacityKiB} KiB with a reserve of ${reserveKiB}`
  test(`${shards} shards fill a disk of ${disk}: growth is refused, deletes succeed, compactions free space, writes are accepted again (nightly)`, () => {
    const node = new SmallDiskNode({
      seed: 1,
      shards,
      reserveBytes: reserveKiB * KiB,
      capacityBytes: capacityKiB * KiB,
    })
    node.pass(1000)
    assert.equal(node.reserve.reserveBytes, reserveKiB * KiB)
    fill(node)
    // Refused at once in every shard, until space is freed.
    for (let index = 0; index < 40; index++) assert.equal(node.put(`{${index}}more`, textFor(index)), 'DISK_FULL')
    node.readAll()
    const held = node.liveKeys.length
    assert.ok(held > (capacityKiB * KiB) / 3 / 700, `${held} keys fit`)
    for (const key of node.liveKeys) assert.equal(node.delete(key), undefined, `${key} can be deleted`)
    node.readAll()
    node.pass(20_000)
    assert.equal(node.reserve.isFull, false, `${node.freeBytes} bytes are free, ${node.bytesOfTables} in tables`)
    assert.equal(node.reserve.reserveBytes, reserveKiB * KiB)
    assert.equal(node.countOf('jobsWithoutSpace'), 0, 'No job began without enough space')
    // About as much fits as at first.
    fill(node, 1)
    assert.ok(node.liveKeys.length > held * 0.6, `${node.liveKeys.length} of ${held}`)
    node.readAll()
  })
}

test('Deletes free space on a full disk even if all tombstones fit into memory (slow)', () => {
  const node = new SmallDiskNode({
    seed: 4,
    shards: 2,
    capacityBytes: 4096 * KiB,
    reserveBytes: 128 * KiB,
    budgetBytes: 320 * KiB,
  })
  node.pass(1000)
  fill(node, 0, 9000)
  for (const key of node.liveKeys) assert.equal(node.delete(key), undefined, `${key} can be deleted`)
  // Too short for the flush of an idle node, which would free the space as well.
  node.pass(5000)
  assert.equal(node.reserve.isFull, false, `${node.freeBytes} bytes are free, ${node.bytesOfTables} in tables`)
  assert.equal(node.put('more', 'value'), undefined)
  node.readAll()
})

test('Deletes release disk space within a minute, even if the node is idle and the disk not full (slow)', () => {
  const node = new SmallDiskNode({
    seed: 5,
    capacityBytes: 32_768 * KiB,
    reserveBytes: 128 * KiB,
    budgetBytes: 320 * KiB,
  })
  node.pass(1000)
  const keys = Array.from({ length: 160 }, (_, index) => keyOf(index))
  for (const [index, key] of keys.entries()) {
    assert.equal(node.put(key, textFor(index).padEnd(9000, 'x')), undefined)
    if (index % 8 === 0) node.pass(20)
  }
  node.pass(2000)
  const before = node.bytesOfTables
  assert.ok(before > 500 * KiB, `${before} bytes in tables`)
  const kept = new Set(keys.filter((_, index) => index % 10 === 0))
  for (const key of keys) if (!kept.has(key)) assert.equal(node.delete(key), undefined)
  node.pass(30_000)
  assert.ok(node.bytesOfTables < before * 0.2, `${node.bytesOfTables} of ${before} bytes are left`)
  node.readAll()
  node.crash('power')
  node.readAll()
})

test('A compaction that drops keys deleted in memory commits only once those deletes are synced (slow)', () => {
  for (let seed = 1; seed <= 3; seed++) {
    const node = new SmallDiskNode({
      seed,
      capacityBytes: 2048 * KiB,
      reserveBytes: 128 * KiB,
      budgetBytes: 320 * KiB,
    })
    node.pass(1000)
    fill(node, 0, 9000)
    const deleted = node.liveKeys
    for (const key of deleted) assert.equal(node.delete(key, { durability: 'os' }), undefined)
    const tables = node.fixture.store.tables
    const compactionsBefore = tables.compactions
    for (let steps = 0; tables.compactions === compactionsBefore; steps++) {
      assert.ok(steps < 100, 'Compactions begin at once')
      node.pass(20)
    }
    node.crash('power')
    for (const key of deleted)
      assert.deepEqual(node.read(node.key(key)), [], `${key} is gone in the order of deletes (seed ${seed})`)
  }
})

test('Compactions on a full disk stop even if other programs use the space that they free (nightly)', () => {
  const node = new SmallDiskNode({
    seed: 4,
    capacityBytes: 6144 * KiB,
    reserveBytes: 128 * KiB,
    budgetBytes: 640 * KiB,
  })
  node.pass(1000)
  const small = Array.from({ length: 6000 }, (_, index) => `{t${index % 60}}s${index}`)
  for (const [index, key] of small.entries()) {
    node.put(key, 'x'.repeat(60))
    if (index % 64 === 0) node.pass(20)
  }
  for (let index = 0; index < 260; index++) {
    node.put(`{t${index % 60}}L${index}`, 'y'.repeat(9000))
    if (index % 4 === 0) node.pass(20)
  }
  node.pass(20_000)
  node.disk.makeDirectoryNow('other')
  let files = 0
  const takeAllBut = (bytes: number): void => {
    if (node.freeBytes > bytes + 4096) node.disk.create(`other/${files++}`, node.freeBytes - bytes, () => {})
  }
  takeAllBut(100 * KiB)
  node.jobsPerTick = 1
  node.pass(6000)
  for (const key of small.slice(0, 5900)) node.delete(key)
  const tables = node.fixture.store.tables
  const passTicks = (count: number): number => {
    const before = tables.compactions
    for (let tick = 0; tick < count; tick++) {
      node.pass(20)
      if (node.reserve.isFull) takeAllBut(600 * KiB)
    }
    return tables.compactions - before
  }
  passTicks(3000)
  assert.equal(passTicks(500), 0, 'Nothing is left to compact')
})

test('A disk too full for deletes refuses them, loses nothing, and recovers within 2 s (nightly)', () => {
  const node = new SmallDiskNode({ seed: 2, capacityBytes: 2048 * KiB, reserveBytes: 64 * KiB })
  node.pass(1000)
  const keys = fill(node)
  // Another program takes the remaining space, including that of the reserve.
  node.disk.capacityBytes = node.disk.usedBytes
  node.pass(2000)
  node.disk.capacityBytes = node.disk.usedBytes
  let refusal: string | undefined
  for (const key of node.liveKeys) {
    refusal = node.delete(key)
    if (refusal !== undefined) break
  }
  assert.equal(refusal, 'DISK_FULL')
  node.readAll()
  const before = node.freeBytes
  node.pass(5000)
  assert.ok(node.freeBytes >= before - 4096, 'Nothing grows')
  node.disk.capacityBytes += 4096 * KiB
  node.pass(2000)
  assert.equal(node.reserve.isFull, false)
  assert.equal(node.put('new', 'value'), undefined)
  for (const key of keys.slice(0, 200)) assert.equal(node.delete(key), undefined)
  node.readAll()
})

test('A log that once found the disk full refuses no write after the disk has space again (slow)', () => {
  const node = new SmallDiskNode({ seed: 6, capacityBytes: 4096 * KiB })
  const { log } = node.fixture.shards[0]!.store
  let written = 0
  /** Writes more than a segment holds in one iteration, so that the log opens its spare segment. */
  const burst = (): (string | undefined)[] => {
    const results = Array.from({ length: 40 }, () => node.write(node.key(keyOf(written)), textFor(written++), {}))
    node.settle()
    return results.map(({ error }) => error?.code)
  }
  node.pass(1000)
  // Flushes leave files of free segments. The log uses them again, so it needs no new file later.
  for (let count = 0; count < 10; count++) burst()
  node.disk.fail({ kind: 'create', error: 'ENOSPC', times: Infinity })
  while (log.spaceErrors === 0) {
    assert.ok(written < 2000, 'The log meets the full disk')
    burst()
  }
  node.disk.heal()
  node.pass(5000)
  assert.equal(node.reserve.isFull, false)
  for (let count = 0; count < 5; count++) assert.deepEqual(burst().filter(Boolean), [])
  node.readAll()
})

test('A node with a full disk starts, serves reads, accepts deletes and recovers (nightly)', () => {
  const node = new SmallDiskNode({ seed: 3, shards: 2, capacityBytes: 4096 * KiB, reserveBytes: 128 * KiB })
  node.pass(1000)
  fill(node)
  node.stop()
  // No byte is free.
  node.disk.capacityBytes = node.disk.usedBytes
  node.start()
  assert.equal(node.reserve.isFull, true, 'The first check finds the full disk')
  node.readAll()
  assert.equal(node.put('more', 'value'.repeat(100)), 'DISK_FULL')
  node.disk.capacityBytes = 4096 * KiB
  for (const key of node.liveKeys) assert.equal(node.delete(key), undefined)
  node.pass(20_000)
  assert.equal(node.reserve.isFull, false, `${node.freeBytes} bytes are free, ${node.bytesOfTables} in tables`)
  assert.equal(node.put('more', 'value'), undefined)
  node.readAll()
})

test('Power cuts on a full disk lose no acknowledged writes and leave no orphaned files (nightly)', () => {
  let crashes = 0
  for (let seed = 1; seed <= 2 * scale; seed++) {
    const node = new SmallDiskNode({ seed, shards: 2, capacityBytes: 4096 * KiB, reserveBytes: 128 * KiB })
    node.pass(1000)
    fill(node)
    for (const [index, key] of node.liveKeys.entries()) {
      if (index % 97 === 0) node.disk.crashAtChange(node.random.between(1, 60))
      node.surviving(() => assert.equal(node.delete(key), undefined, `${key} (seed ${seed})`))
      if (index % 50 === 0) node.surviving(() => node.pass(40))
    }
    node.disk.crashAtChange(Number.MAX_SAFE_INTEGER)
    node.readAll()
    node.pass(20_000)
    assert.equal(node.reserve.isFull, false, `seed ${seed}: ${node.freeBytes} free, ${node.bytesOfTables} in tables`)
    assert.equal(node.put('more', 'value'), undefined)
    node.readAll()
    const listed = node.disk.listNow('tables').length
    const named = node.fixture.shards.reduce((sum, { store }) => sum + store.tables.tableCount, 0)
    assert.equal(listed, named, `Seed ${seed}: every file is a table`)
    crashes += node.countOf('powerCuts')
  }
  assert.ok(crashes > 2, `${crashes} crashes`)
})
