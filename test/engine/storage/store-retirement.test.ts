/** Segments are retired only when nothing in them can be needed again, even after a power cut. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { CommitLog, segmentFileName } from '../../../src/engine/storage/log/commit-log.ts'
import { encodeSegmentHead } from '../../../src/engine/storage/log/log-control.ts'
import {
  groupBytes,
  groupMagic,
  groupSequence,
  type LogPosition,
  retirementMarker,
  secondMarkerOffset,
} from '../../../src/engine/storage/log/log-group.ts'
import { type RecoveredLog, recoverLog } from '../../../src/engine/storage/log/log-recovery.ts'
import { Arena, createArenaMemory, slabWordMask, wordsPerSlabBits } from '../../../src/engine/storage/memory/arena.ts'
import { SimDisk, sectorBytes } from '../../sim/sim-disk.ts'
import { toBytes, toHex } from '../../support/bytes.ts'
import { logDirectory, seal } from '../../support/engine/sim-store.ts'
import { readLog, StoreFixture } from '../../support/engine/store-fixture.ts'

const keys = ['a', 'b', 'c', 'd']
const options = { segments: 12, budgetBytes: 15 * 8192 }

function put(fixture: StoreFixture, key: string, version: number, sync: boolean, bytes = 600): void {
  const ordinal = fixture.put(key, toBytes(`${version}:${'x'.repeat(bytes)}`), { sync })
  assert.equal(typeof ordinal, 'number', `Version ${version} of ${key} is staged`)
  fixture.store.commit()
  assert.equal(fixture.published, (ordinal as number) + 1, 'The record is published at once')
}

const versionOf = (fixture: StoreFixture, key: string): number => Number(fixture.value(key)?.split(':')[0] ?? -1)

for (const copies of [0, 1]) {
  const what = copies === 0 ? 'all of whose records were overwritten' : 'with a record that is still live'
  test(`Store: a segment ${what} is retired after what is newer is on stable storage (slow)`, () => {
    let recycled = 0
    for (let seed = 0; seed < 60; seed++) {
      const random = new SeededRandom(seed)
      const disk = new SimDisk({ random: random.fork('disk') })
      disk.makeDirectoryNow(logDirectory)
      const fixture = new StoreFixture(disk, options).open()
      for (let index = 0; index < copies; index++) put(fixture, `live${index}`, 1, true)
      for (const key of keys) put(fixture, key, 1, true)
      // Keys are overwritten again and again without a sync, because the clock stands still.
      let version = 1
      // To retire some segments, the head of a newer one must be synced, with all that was written
      // before.
      const wanted = random.between(1, 30)
      while (fixture.store.recycler.segments < wanted) {
        version++
        assert.ok(version < 400, 'Memory is recycled')
        for (const key of keys) put(fixture, key, version, false, random.between(100, 1500))
        fixture.store.tick(0, 1)
        if (random.chance(1, 2)) fixture.store.commit()
      }
      recycled += fixture.store.recycler.segments
      disk.crash(random)
      const after = new StoreFixture(disk, options).open()
      for (const key of keys) {
        const found = versionOf(after, key)
        assert.ok(found >= 1 && found <= version, `Seed ${seed}: ${key} holds version ${found} after a power cut`)
      }
      for (let index = 0; index < copies; index++) assert.equal(versionOf(after, `live${index}`), 1, `Seed ${seed}`)
    }
    assert.ok(recycled >= 60)
  })
}

/** Returns all files of the log with their bytes. */
function imagesOf(disk: SimDisk): Map<string, Uint8Array> {
  const images = new Map<string, Uint8Array>()
  for (const name of disk.listNow(logDirectory)) {
    const path = `${logDirectory}/${name}`
    const file = disk.openNow(path)
    const bytes = new Uint8Array(file.sizeNow())
    file.readNow(bytes, 0, bytes.length, 0)
    file.close()
    images.set(path, bytes)
  }
  return images
}

function diskOf(images: ReadonlyMap<string, Uint8Array>): SimDisk {
  const disk = new SimDisk({ random: new SeededRandom(1) })
  disk.makeDirectoryNow(logDirectory)
  for (const [path, bytes] of images) {
    disk.create(path, 0, (error, file) => {
      assert.equal(error, undefined)
      file!.writeNow(bytes, 0, bytes.length, 0)
      file!.sync((failed) => assert.equal(failed, undefined))
      file!.close()
    })
  }
  return disk
}

test('Store: detects lost copies of live records by the marker of their retired segment', () => {
  const disk = new SimDisk({ random: new SeededRandom(7) })
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk, options).open()
  put(fixture, 'live', 1, true)
  for (let version = 1; fixture.store.recycler.segments === 0; version++) {
    assert.ok(version < 100, 'Memory is recycled')
    for (const key of keys) put(fixture, key, version, false)
    fixture.store.tick(0, 1)
  }
  const images = imagesOf(disk)
  assert.equal(readLog(diskOf(images)).error, undefined)
  const newest = (image: Uint8Array): number => {
    const words = new Int32Array(image.buffer)
    return words[0] === groupMagic ? groupSequence(words, 0) : 0
  }
  const [, last] = [...images].reduce((a, b) => (newest(b[1]) > newest(a[1]) ? b : a))
  // Only its head is left, which knows of no sync as late as that of the copies.
  last.fill(0, groupBytes(new Int32Array(last.buffer), 0))
  assert.equal(readLog(diskOf(images)).error?.code, 'LOG_CORRUPT')
})

test('CommitLog: the last retirement marker stays until newer data is synced', () => {
  const disk = new SimDisk({ random: new SeededRandom(3) })
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk, options).open()
  for (let version = 0; fixture.store.log.segmentsUsed < 3; version++) {
    put(fixture, `key${version}`, version, true)
    fixture.store.recycler.tick(1, 0, 0)
  }
  fixture.close()
  // Retires all segments before the first write, as a flush of the whole log does.
  const segmentBytes = 8192
  const arena = new Arena(createArenaMemory(segmentBytes, 8))
  const read = {
    disk,
    directory: logDirectory,
    arena,
    seal,
    salvage: false,
    readOnly: false,
    alive: () => {},
    visit: () => {},
  }
  let recovered: RecoveredLog | undefined
  recoverLog(read, (error, found) => {
    assert.ifError(error)
    recovered = found
  })
  const log = new CommitLog({
    ...recovered!,
    disk,
    directory: logDirectory,
    arena,
    seal,
    preallocate: false,
    mayTakeSegment: () => true,
    segmentHead: (previousSequence, previousBytes, oldestSequence) =>
      encodeSegmentHead({
        segmentBytes,
        previousSequence,
        previousBytes,
        oldestSequence,
        shard: 0,
        shards: 1,
        partitions: 1024,
      }),
  })
  log.prepare()
  while (log.oldest !== undefined) log.retireOldest((error) => assert.ifError(error))
  const before = imagesOf(disk)
  const recordBytes = 3200
  const written = new Set<number>()
  while (written.size < 3) {
    const address = log.append(recordBytes)
    log.prepare()
    if (address === 0) continue
    const start = address & slabWordMask
    arena.i32[address >>> wordsPerSlabBits]!.fill(1, start, start + recordBytes / 4)
    arena.i32[address >>> wordsPerSlabBits]![start] = recordBytes
    log.write()
    written.add(log.written.at(-1)!.segment)
  }
  const after = imagesOf(disk)
  let cuts = 0
  // Nothing was synced. The kernel has written a part of one file, and nothing of the others.
  for (const segment of written) {
    const path = `${logDirectory}/${segmentFileName(segment)}`
    for (let cut = 0; cut <= segmentBytes; cut += sectorBytes) {
      const image = new Uint8Array(segmentBytes)
      image.set(before.get(path) ?? [])
      image.set(after.get(path)!.subarray(0, cut))
      assert.equal(readLog(diskOf(new Map([...before, [path, image]]))).error, undefined, `${path} up to ${cut}`)
      cuts++
    }
  }
  assert.ok(cuts > 40)
})

test('Store: a log opens after a power cut tears the first groups in a reused segment file (slow)', () => {
  const disk = new SimDisk({ random: new SeededRandom(5) })
  disk.makeDirectoryNow(logDirectory)
  let fixture = new StoreFixture(disk, options).open()
  const hasMarker = (image: Uint8Array | undefined): boolean =>
    image !== undefined && toHex(image.subarray(0, 4)) === '53575231'
  const synced = new Map<string, number>()
  const syncEvery = 9
  let version = 0
  const putNext = (): { readonly before: Map<string, Uint8Array>; readonly after: Map<string, Uint8Array> } => {
    version++
    const key = keys[version % keys.length]!
    const before = imagesOf(disk)
    const sync = version % syncEvery === 0
    const ordinal = fixture.put(key, toBytes(`${version}:${'y'.repeat(version % 3 === 0 ? 600 : 60)}`), { sync })
    assert.equal(typeof ordinal, 'number')
    fixture.store.commit()
    if (sync) synced.set(key, version)
    return { before, after: imagesOf(disk) }
  }
  let cuts = 0
  let withoutMarker = 0
  for (let taken = 0; taken < 6; ) {
    assert.ok(version < 2000, 'Retired files are reused')
    if (version % 5 === 0) {
      const { segments } = fixture.store.recycler
      fixture.store.tick(0, 1)
      // A restart chooses the next file again, and no newer segment says yet that this one is
      // retired.
      if (fixture.store.recycler.segments > segments && version % 2 === 0) {
        disk.kill(new SeededRandom(version))
        fixture = new StoreFixture(disk, options).open()
      }
    }
    const { syncs } = fixture.store.log
    const kept = new Map(synced)
    const { before, after } = putNext()
    const path = [...before.keys()].find((name) => hasMarker(before.get(name)) && !hasMarker(after.get(name)))
    if (path === undefined || fixture.store.log.syncs > syncs) continue
    taken++
    const later = [after]
    for (let next = putNext().after; fixture.store.log.syncs === syncs; next = putNext().after) later.push(next)
    const groupEnd = after.get(path)!.findLastIndex((byte, index) => byte !== before.get(path)![index]) + 1
    for (const behind of [before, ...later]) {
      if (!hasMarker(behind.get(path)!.subarray(sectorBytes))) withoutMarker++
      for (let cut = 0; cut <= Math.min(groupEnd, sectorBytes); cut += cut < 40 ? 1 : 23) {
        const image = behind.get(path)!.slice()
        image.set(before.get(path)!.subarray(0, sectorBytes))
        image.set(after.get(path)!.subarray(0, cut))
        const torn = new StoreFixture(diskOf(new Map([...before, [path, image]])), options).open()
        for (const [key, least] of kept) assert.ok(versionOf(torn, key) >= least, `${path} torn at ${cut}: ${key}`)
        cuts++
      }
    }
  }
  assert.ok(cuts > 6 * 2 * 50, `${cuts} cuts`)
  assert.ok(withoutMarker > 4, 'The second marker was overwritten, too')
})

test('Store: the segment of the last clean stop may be retired, but not missing', () => {
  for (const hasBothMarkers of [false, true]) {
    const disk = new SimDisk({ random: new SeededRandom(6) })
    disk.makeDirectoryNow(logDirectory)
    const fixture = new StoreFixture(disk, options).open()
    put(fixture, 'a', 1, true)
    let end: LogPosition | undefined
    fixture.store.close((error, position) => {
      assert.equal(error, undefined)
      end = position
    })
    const [path, image] = [...imagesOf(disk)].find(([, bytes]) => bytes.some((byte) => byte !== 0))!
    const marker = retirementMarker(end!.sequence, { sequence: 0, bytes: 0 }, seal)
    image.set(marker, 0)
    if (hasBothMarkers) image.set(marker, secondMarkerOffset)
    const open = (images: Map<string, Uint8Array>, syncedEnd: LogPosition) =>
      readLog(diskOf(images), { syncedEnd }).error
    assert.equal(open(new Map([[path, image]]), end!), undefined)
    assert.equal(open(new Map([[path, image]]), { ...end!, sequence: end!.sequence + 1 })?.code, 'LOG_CORRUPT')
    assert.equal(open(new Map(), end!)?.code, 'LOG_CORRUPT')
  }
})

test('Store: segments are retired oldest first, so a restart loses no value and revives none', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk, options).open()
  const { log, recycler } = fixture.store
  const overwriteUntil = (isDone: () => boolean): void => {
    for (let version = 0; !isDone(); version++) {
      assert.ok(version < 1000, 'Segments fill up and are recycled')
      put(fixture, '{one}other', version, true)
      recycler.tick(1, 0, 0)
      fixture.store.commit()
    }
  }
  overwriteUntil(() => log.segmentsUsed === 2)
  for (const key of ['{one}kept', '{one}deleted']) put(fixture, key, 1, true)
  overwriteUntil(() => log.segmentsUsed === 3)
  assert.equal(typeof fixture.put('{one}deleted', toBytes(''), { sync: true, tombstone: true }), 'number')
  overwriteUntil(() => recycler.segments === 3)
  assert.equal(fixture.get('{one}deleted'), undefined, 'The tombstone was dropped')
  fixture.close()
  const next = new StoreFixture(disk, options).open()
  assert.deepEqual([versionOf(next, '{one}kept'), versionOf(next, '{one}deleted')], [1, -1])
})
