import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { retirementMarker, sealGroup, secondMarkerOffset } from '../../../../src/engine/storage/log/log-group.ts'
import { firstUnsyncedByte, wasSynced } from '../../../../src/engine/storage/log/log-recovery.ts'
import { Arena, createArenaMemory } from '../../../../src/engine/storage/memory/arena.ts'
import { SimDisk, type SimDiskImage } from '../../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { logDirectory, seal } from '../../../support/engine/sim-store.ts'
import { decodeLogged, type LogReading, readLog, StoreFixture } from '../../../support/engine/store-fixture.ts'
import { fc } from '../../../support/property.ts'
import { scale } from '../../../tier.ts'

/** One group of an undamaged log. It is parsed as log-group.ts describes it, without the code under test. */
type Group = {
  readonly path: string
  readonly sequence: number
  readonly start: number
  readonly end: number
  readonly synced: { readonly sequence: number; readonly bytes: number }
  /** Index of its first record in the whole log. */
  readonly firstRecord: number
  readonly records: number
}

function groupsOf(disk: SimDisk): Group[] {
  const groups: Group[] = []
  for (const path of disk.paths().filter((name) => name.startsWith(`${logDirectory}/`))) {
    const bytes = disk.contentsOf(path)
    const view = new DataView(bytes.buffer)
    const u32 = (at: number): number => view.getUint32(at, true)
    let sequence = 0
    for (let start = 0; start + 32 <= bytes.length && u32(start) === 0x31475753; ) {
      if (start === 0) sequence = u32(8)
      if (u32(start + 8) !== sequence) break
      const end = start + u32(start + 16)
      let records = 0
      for (let at = start + 32; at < end; at += u32(at)) if ((view.getUint8(at + 12) & 0x40) === 0) records++
      const synced = { sequence: u32(start + 20), bytes: u32(start + 24) }
      groups.push({ path, sequence, start, end, synced, firstRecord: 0, records })
      start = end
    }
  }
  groups.sort((a, b) => a.sequence - b.sequence || a.start - b.start)
  let firstRecord = 0
  return groups.map((group) => {
    firstRecord += group.records
    return { ...group, firstRecord: firstRecord - group.records }
  })
}

type Position = { readonly sequence: number; readonly bytes: number }
const isBefore = (a: Position, b: Position): boolean =>
  a.sequence < b.sequence || (a.sequence === b.sequence && a.bytes < b.bytes)

/** Returns the highest synced position in these groups. */
function syncedOf(groups: readonly Group[]): Position {
  let synced: Position = { sequence: 0, bytes: 0 }
  for (const group of groups) if (isBefore(synced, group.synced)) synced = group.synced
  return synced
}

type Sample = {
  readonly disk: SimDisk
  readonly image: SimDiskImage
  readonly groups: readonly Group[]
  /** `key=value` of every record, in write order. */
  readonly written: readonly string[]
}

/** Length of long values, in which a sample of damaged bits is enough. */
const bulkBytes = 400

/**
 * Writes groups of one to six records, mostly small, to at least three segments of 8 KiB. `sync`
 * says which groups are followed by a sync. With `never`, nothing is synced.
 */
function sampleLog(sync: 'each' | 'sometimes' | 'never', preallocate = false): Sample {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const random = new SeededRandom(`sample ${sync}`)
  const fixture = new StoreFixture(disk, { preallocate, segments: 24 }).open()
  const written: string[] = []
  for (let group = 0; fixture.store.log.segmentsUsed < 3 || written.length < 90 * scale; group++) {
    const isSynced = sync === 'each' || (sync === 'sometimes' && group % 7 === 3)
    for (let left = random.between(1, 6); left > 0; left--) {
      const length = group % 3 === 0 ? bulkBytes : random.below(60)
      const value = `value ${written.length} ${'v'.repeat(length)}`
      const key = `{one}${random.below(60)}`
      assert.equal(typeof fixture.put(key, toBytes(value), { sync: isSynced }), 'number')
      written.push(`${key}=${value}`)
    }
    fixture.store.commit()
  }
  const groups = groupsOf(disk)
  assert.ok(new Set(groups.map(({ path }) => path)).size >= 3, 'The log has several segments')
  assert.equal(groups.at(-1)!.firstRecord + groups.at(-1)!.records, written.length)
  return { disk, image: disk.snapshot(), groups, written }
}

function valuesOf({ records }: LogReading): string[] {
  return records.map((record) => {
    const { key, set } = decodeLogged(record)
    return `${key}=${textOf(set.versions[0]!.value)}`
  })
}

function assertPrefix(reading: LogReading, sample: Sample, records: number, what: string): void {
  assert.equal(reading.error, undefined, `${what}: ${reading.error?.message}`)
  const values = valuesOf(reading)
  assert.equal(values.length, records, what)
  for (let index = 0; index < records; index++) assert.equal(values[index], sample.written[index], what)
}

function assertCorrupt(reading: LogReading, path: string, offset: number, what: string): void {
  assert.ok(reading.error instanceof SunwiseError, `${what}: not seen`)
  assert.equal(reading.error.code, 'LOG_CORRUPT', what)
  assert.deepEqual(reading.error.extra, { path, offset }, what)
  assert.ok(reading.error.message.includes(`"${path}"`) && reading.error.message.includes(`byte ${offset}`), what)
}

/** Checks the result of damage to exactly one group: corruption if it was synced, otherwise the log ends there. */
function assertVerdict(reading: LogReading, sample: Sample, damaged: Group, what: string): void {
  const rest = sample.groups.filter((group) => group !== damaged)
  if (isBefore({ sequence: damaged.sequence, bytes: damaged.start }, syncedOf(rest))) {
    assertCorrupt(reading, damaged.path, damaged.start, what)
  } else {
    assertPrefix(reading, sample, damaged.firstRecord, what)
  }
}

test('Log recovery: an undamaged log is recovered completely and in order', () => {
  for (const sync of ['each', 'sometimes', 'never'] as const) {
    for (const preallocate of [false, true]) {
      const sample = sampleLog(sync, preallocate)
      const reading = readLog(sample.disk)
      assertPrefix(reading, sample, sample.written.length, sync)
      assert.equal(reading.log!.droppedBytes, 0)
      assert.deepEqual(reading.log!.damages, [])
      const last = sample.groups.at(-1)!
      assert.equal(reading.log!.endSequence, last.sequence)
      assert.equal(reading.log!.endBytes, last.end)
      assert.equal(reading.log!.sequenceMax, last.sequence)
    }
  }
})

test('Log recovery: an empty directory is an empty log', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const reading = readLog(disk)
  assert.equal(reading.error, undefined)
  assert.deepEqual(reading.log!.segments, [])
  assert.equal(reading.log!.endSequence, 0)
})

test('Log recovery: truncating the last file at any byte keeps all complete groups (slow)', () => {
  // All reads share an arena, so that a read past the end of a file finds old data.
  const arena = new Arena(createArenaMemory(8192, 24))
  for (const sync of ['each', 'sometimes', 'never'] as const) {
    const sample = sampleLog(sync)
    const { disk, groups } = sample
    const path = groups.at(-1)!.path
    const length = disk.contentsOf(path).length
    for (let cut = length; cut >= 0; cut -= sync === 'sometimes' || scale > 1 ? 1 : 7) {
      disk.truncate(path, cut)
      const kept = groups.filter((group) => group.path !== path || group.end <= cut)
      const records = kept.at(-1)!.firstRecord + kept.at(-1)!.records
      assertPrefix(readLog(disk, { arena }), sample, records, `${sync}: cut at ${cut}`)
    }
  }
})

test('Log recovery: a flipped bit is corruption in a synced group, otherwise the log ends there (nightly)', () => {
  // All reads share an arena, so that a read past the end of a file finds old data.
  const arena = new Arena(createArenaMemory(8192, 24))
  for (const sync of ['sometimes', 'each', 'never'] as const) {
    const sample = sampleLog(sync)
    const { disk, groups } = sample
    let flipped = 0
    for (const group of groups) {
      const bytes = disk.contentsOf(group.path)
      for (let offset = group.start; offset < group.end; offset++) {
        // In long values, a sample of bits is enough.
        const isBulk = bytes[offset] === 0x76 && bytes[offset - 1] === 0x76 && bytes[offset + 1] === 0x76
        if (isBulk && offset % 32 > 0 && scale <= 1) continue
        for (const bit of isBulk || sync !== 'sometimes' ? [offset % 8] : [0, 1, 2, 3, 4, 5, 6, 7]) {
          disk.flipBit(group.path, offset, bit)
          assertVerdict(readLog(disk, { arena }), sample, group, `${sync}: ${group.path} byte ${offset} bit ${bit}`)
          disk.flipBit(group.path, offset, bit)
          flipped++
        }
      }
    }
    assert.ok(flipped > 3000)
    assertPrefix(readLog(disk), sample, sample.written.length, 'healed')
  }
})

/** Overwrites bytes of a file directly on the disk. */
function smash(disk: SimDisk, path: string, start: number, bytes: Uint8Array): void {
  const present = disk.contentsOf(path)
  for (let offset = start; offset < Math.min(start + bytes.length, present.length); offset++) {
    for (let bit = 0; bit < 8; bit++) {
      if (((present[offset]! ^ bytes[offset - start]!) >>> bit) & 1) disk.flipBit(path, offset, bit)
    }
  }
}

test('Log recovery: damaged sectors are reported or end the log, and never create records (slow)', () => {
  const arena = new Arena(createArenaMemory(8192, 24))
  const samples = (['each', 'sometimes', 'never'] as const).map((sync) => sampleLog(sync))
  fc.assert(
    fc.property(
      fc.nat(2),
      fc.array(
        fc.record({
          file: fc.nat(2),
          sector: fc.nat(15),
          sectors: fc.integer({ min: 1, max: 4 }),
          with: fc.constantFrom('zeros', 'ones', 'neighbour', 'noise'),
        }),
        { minLength: 1, maxLength: 3 },
      ),
      (kind, damages) => {
        const sample = samples[kind]!
        const { disk } = sample
        disk.restore(sample.image)
        const intact = new Map(disk.paths().map((path) => [path, disk.contentsOf(path)]))
        for (const damage of damages) {
          const path = `${logDirectory}/0000${damage.file}.wal`
          const length = damage.sectors * 512
          const bytes = new Uint8Array(length)
          if (damage.with === 'ones') bytes.fill(0xff)
          if (damage.with === 'noise') new SeededRandom(damage.sector).fill(bytes)
          if (damage.with === 'neighbour') bytes.set(disk.contentsOf(path).subarray(512, 512 + length))
          smash(disk, path, damage.sector * 512, bytes)
        }
        const reading = readLog(disk, { arena })
        if (reading.error !== undefined) assert.equal(reading.error.code, 'LOG_CORRUPT')
        const values = valuesOf(reading)
        for (const [index, value] of values.entries()) assert.equal(value, sample.written[index])
        if (reading.error !== undefined) return
        // Without an error, every group that the intact part of the log calls synced is there.
        const present = new Map(disk.paths().map((path) => [path, disk.contentsOf(path)]))
        const isBroken = ({ path, start, end }: Group): boolean =>
          Buffer.compare(present.get(path)!.subarray(start, end), intact.get(path)!.subarray(start, end)) !== 0
        const broken = sample.groups.find(isBroken)
        assert.equal(values.length, broken?.firstRecord ?? sample.written.length)
      },
    ),
    { numRuns: 150 * scale },
  )
})

test('Log recovery: a missing file is corruption if it was synced, otherwise the end of the log', () => {
  for (const sync of ['each', 'sometimes', 'never'] as const) {
    const sample = sampleLog(sync)
    const { disk, groups } = sample
    const paths = [...new Set(groups.map(({ path }) => path))]
    for (const path of paths.slice(0, -1)) {
      disk.restore(sample.image)
      disk.remove(path, assert.ifError)
      const first = groups.find((group) => group.path === path)!
      const rest = groups.filter((group) => group.path !== path)
      const reading = readLog(disk)
      if (isBefore({ sequence: first.sequence, bytes: 0 }, syncedOf(rest))) {
        assertCorrupt(reading, `${logDirectory} (segment ${first.sequence})`, 0, `${sync}: without ${path}`)
      } else {
        assertPrefix(reading, sample, first.firstRecord, `${sync}: without ${path}`)
      }
    }
    disk.restore(sample.image)
    disk.remove(paths.at(-1)!, assert.ifError)
    const last = groups.find((group) => group.path === paths.at(-1))!
    assertPrefix(readLog(disk), sample, last.firstRecord, `${sync}: without the newest file`)
  }
})

test('Log recovery: salvage skips only the damaged group if it was synced, and reports it', () => {
  for (const sync of ['each', 'sometimes'] as const) {
    const sample = sampleLog(sync)
    const { disk, groups } = sample
    for (const group of groups) {
      const rest = groups.filter((other) => other !== group)
      const isSynced = isBefore({ sequence: group.sequence, bytes: group.start }, syncedOf(rest))
      for (const offset of [group.start, group.start + 9, group.start + 16, group.end - 1]) {
        disk.restore(sample.image)
        disk.flipBit(group.path, offset, 6)
        const what = `${sync}: ${group.path} byte ${offset}`
        const reading = readLog(disk, { salvage: true })
        assert.equal(reading.error, undefined, what)
        const kept = isSynced
          ? sample.written.filter((_, index) => index < group.firstRecord || index >= group.firstRecord + group.records)
          : sample.written.slice(0, group.firstRecord)
        assert.deepEqual(valuesOf(reading), kept, what)
        assert.deepEqual(
          reading.log!.damages,
          isSynced ? [{ path: group.path, from: group.start, to: group.end }] : [],
          what,
        )
      }
    }
  }
})

test('Log recovery: salvage skips a missing file and reports it', () => {
  const sample = sampleLog('each')
  const { disk, groups } = sample
  const paths = [...new Set(groups.map(({ path }) => path))]
  for (const path of paths.slice(0, -1)) {
    disk.restore(sample.image)
    disk.remove(path, assert.ifError)
    const lost = groups.filter((group) => group.path === path)
    const reading = readLog(disk, { salvage: true })
    assert.equal(reading.error, undefined)
    const first = lost[0]!.firstRecord
    const end = lost.at(-1)!.firstRecord + lost.at(-1)!.records
    assert.deepEqual(
      valuesOf(reading),
      sample.written.filter((_, index) => index < first || index >= end),
    )
    const { sequence } = lost[0]!
    assert.deepEqual(reading.log!.damages, [
      { path: `${logDirectory} (segment ${sequence})`, from: 0, to: lost.at(-1)!.end },
    ])
  }
})

test('Log recovery: records dropped after a torn group stay dropped across restarts', () => {
  for (const writes of [0, 1, 40]) {
    const sample = sampleLog('never')
    const { disk, groups } = sample
    // The kernel lost one page in the middle of the log and kept all later ones.
    const torn = groups.find((group) => group.sequence === 1 && group.start > 4000)!
    disk.flipBit(torn.path, torn.start + 40, 0)
    let expected = sample.written.slice(0, torn.firstRecord)
    for (let start = 0; start < 4; start++) {
      const fixture = new StoreFixture(disk, { segments: 24 }).open()
      if (start === 0) assert.ok(fixture.recovered!.droppedBytes > 0, 'Recovery drops the torn tail and reports it')
      else if (writes > 0) assert.equal(fixture.recovered!.droppedBytes, 0, 'The second recovery drops nothing')
      for (let write = 0; write < writes; write++) {
        const key = `{one}${write}`
        const value = `start ${start} ${'w'.repeat(200)}`
        assert.equal(typeof fixture.put(key, toBytes(value), { sync: write % 3 === 0 }), 'number')
        fixture.store.commit()
        expected = [...expected, `${key}=${value}`]
      }
      fixture.close()
      assert.deepEqual(valuesOf(readLog(disk)), expected, `start ${start}, ${writes} writes each`)
    }
  }
})

test('Log recovery: old groups in a recycled file are ignored (slow)', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const options = { segments: 12, budgetBytes: 15 * 8192, preallocate: true }
  const fixture = new StoreFixture(disk, options).open()
  let iteration = 0
  const write = (): void => {
    iteration++
    assert.equal(
      typeof fixture.put(`{one}${iteration % 4}`, toBytes(`iteration ${iteration} ${'x'.repeat(iteration % 300)}`), {
        sync: true,
      }),
      'number',
    )
    fixture.store.commit()
    fixture.store.tick(iteration * 1000, 0)
    fixture.store.commit()
  }
  while (fixture.store.recycler.segments < 30) write()
  // The file of the newest segment still has complete groups of its previous segment.
  for (let left = 120; left > 0; left--) {
    write()
    const reading = readLog(disk)
    assert.equal(reading.error, undefined)
    const newest = new Map<string, string>()
    for (const record of reading.records) {
      const { key, set } = decodeLogged(record)
      newest.set(key, textOf(set.versions[0]!.value).split(' ')[1]!)
    }
    for (let back = 0; back < 4; back++) {
      assert.equal(newest.get(`{one}${(iteration - back) % 4}`), String(iteration - back))
    }
  }
})

for (const { files, recycled } of [
  { files: 'new', recycled: 0 },
  { files: 'reused', recycled: 12 },
]) {
  test(`Log recovery: a power cut with several unsynced segments in ${files} files leaves a prefix (slow)`, () => {
    const disk = new SimDisk()
    disk.makeDirectoryNow(logDirectory)
    const fixture = new StoreFixture(disk, { segments: 12, budgetBytes: 15 * 8192, preallocate: true }).open()
    const { log, recycler } = fixture.store
    let iteration = 0
    const write = (sync: boolean): void => {
      iteration++
      assert.equal(
        typeof fixture.put(`{one}${iteration % 4}`, toBytes(`${iteration} ${'x'.repeat(700)}`), { sync }),
        'number',
      )
      fixture.store.commit()
    }
    while (recycler.segments < recycled) {
      write(true)
      fixture.store.tick(iteration * 1000, 0)
    }
    for (let left = 4; left > 0; left--) write(true)
    // Retire all full segments. The head of the active one still names them.
    while (recycled > 0 && log.oldest !== undefined) log.retireOldest(assert.ifError)
    const synced = iteration
    while (log.unsyncedSegments < 5) write(false)

    const image = disk.snapshot()
    for (let seed = 0; seed < 1000 * scale; seed++) {
      disk.restore(image)
      disk.crash(new SeededRandom(seed))
      const reading = readLog(disk)
      assert.equal(reading.error?.message, undefined, `seed ${seed}`)
      const iterations = valuesOf(reading).map((value) => Number.parseInt(value.split('=')[1]!, 10))
      const later = iterations.filter((each) => each >= synced)
      const wanted = Array.from({ length: Math.max(1, later.length) }, (_, index) => synced + index)
      assert.deepEqual(later, wanted, `seed ${seed}`)
    }
  })
}

/** Returns a log and its files by sequence. Writes are synced until segment `syncedUntil` begins. */
function partlySyncedLog({ segments, syncedUntil }: { segments: number; syncedUntil: number }): {
  disk: SimDisk
  paths: Map<number, string>
} {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk, { segments: 12 }).open()
  const { log } = fixture.store
  for (let iteration = 0; log.segmentsUsed < segments; iteration++) {
    assert.ok(iteration < 1000, `The log must grow to ${segments} segments`)
    fixture.put(`{one}${iteration}`, new Uint8Array(700), { sync: log.segmentsUsed < syncedUntil })
    fixture.store.commit()
  }
  return { disk, paths: new Map(groupsOf(disk).map(({ sequence, path }) => [sequence, path])) }
}

test('Log recovery: a dropped segment does not hide that the oldest synced file is missing', () => {
  const { disk, paths } = partlySyncedLog({ segments: 5, syncedUntil: 3 })
  disk.remove(paths.get(4)!, assert.ifError)
  assert.equal(readLog(disk).error, undefined, 'Segment 4 was not synced')
  disk.remove(paths.get(1)!, assert.ifError)
  assertCorrupt(readLog(disk), `${logDirectory} (segment 1)`, 0, 'without the oldest file')
})

test('Log recovery: a retirement marker that was not synced before a kill survives a later power cut', () => {
  const { disk, groups } = sampleLog('each')
  const { path, sequence } = groups[0]!
  const marker = retirementMarker(sequence, syncedOf(groups), seal)
  disk.openNow(path).writeNow(marker, 0, marker.length, 0)
  disk.kill(new SeededRandom(1))
  assert.equal(readLog(disk, { readOnly: false }).error, undefined)
  assert.deepEqual(disk.durableBytesOf(path).subarray(0, marker.length), marker)
})

/**
 * Returns a log whose newest segment has only a torn group. `complete` supplies the missing byte,
 * as a later write to the file might. `intact` is the number of records before that group.
 */
function logWithTornSegment(): { disk: SimDisk; torn: Group; intact: number; complete: () => void } {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk, { segments: 12 }).open()
  for (let iteration = 0; fixture.store.log.segmentsUsed < 2; iteration++) {
    fixture.put(`{one}${iteration}`, new Uint8Array(700), { sync: true })
    fixture.store.commit()
  }
  const torn = groupsOf(disk).at(-1)!
  assert.equal(torn.start, 0)
  const flip = (): void => disk.flipBit(torn.path, torn.end - 1, 0)
  flip()
  return { disk, torn, intact: torn.firstRecord, complete: flip }
}

test('Log recovery: the sequence of a torn segment is not used again', () => {
  const { disk, torn } = logWithTornSegment()
  for (let start = 0; start < 2; start++) {
    const { endSequence, sequenceMax } = readLog(disk, { readOnly: false }).log!
    assert.deepEqual([endSequence, sequenceMax], [torn.sequence - 1, torn.sequence])
  }
  // Adds 2 ** 30 to the sequence in the torn header.
  disk.flipBit(torn.path, 11, 6)
  assert.equal(readLog(disk).log!.sequenceMax, torn.sequence - 1, 'A sequence far ahead is ignored')
})

test('Log recovery: a torn first group stays dropped if a later write supplies its missing bytes', () => {
  const { disk, intact, complete } = logWithTornSegment()
  assert.equal(readLog(disk, { readOnly: false }).records.length, intact)
  disk.crash(new SeededRandom(1))
  complete()
  assert.equal(readLog(disk).records.length, intact)
})

test('Log recovery: if it cannot write or sync a file, it fails, and the next start succeeds', () => {
  for (const kind of ['write', 'sync'] as const) {
    for (const nth of [1, 2]) {
      const { disk, intact, complete } = logWithTornSegment()
      disk.fail({ kind, error: 'EIO', nth })
      assert.equal(readLog(disk, { readOnly: false }).error?.code, 'DISK_FAILED', `${kind} ${nth}`)
      assert.equal(readLog(disk, { readOnly: false }).records.length, intact)
      disk.crash(new SeededRandom(nth))
      complete()
      assert.equal(readLog(disk).records.length, intact, `${kind} ${nth}`)
    }
  }
})

test('Log recovery: the sequence in the torn marker of a dropped segment is not used again', () => {
  const { disk, torn, complete } = logWithTornSegment()
  complete()
  smash(disk, torn.path, 0, retirementMarker(torn.sequence, { sequence: 0, bytes: 0 }, seal).subarray(0, 12))
  for (let start = 0; start < 2; start++) {
    assert.equal(readLog(disk, { readOnly: false }).log!.sequenceMax, torn.sequence)
  }
})

test('Log recovery: a marker with a damaged sequence is written again with the right one', () => {
  const { disk, paths } = partlySyncedLog({ segments: 3, syncedUntil: 4 })
  const path = paths.get(1)!
  const marker = retirementMarker(1, { sequence: 0, bytes: 0 }, seal)
  for (const at of [0, secondMarkerOffset]) smash(disk, path, at, marker)
  // Adds 2 ** 30 to the sequence of the first marker.
  disk.flipBit(path, 11, 6)
  assert.equal(readLog(disk, { readOnly: false }).log!.sequenceMax, 3)
  assert.deepEqual(disk.durableBytesOf(path).subarray(0, marker.length), marker)
})

test('Log recovery: a torn marker, and then a torn first group in the same file, lose nothing', () => {
  const { disk, groups, image, written } = sampleLog('each')
  const { path, sequence } = groups[0]!
  const live = written.slice(groups.find((each) => each.sequence > sequence)!.firstRecord)
  const marker = retirementMarker(sequence, syncedOf(groups), seal)
  const group = new Uint8Array(64)
  sealGroup(group, new Int32Array(group.buffer), 0, group.length, groups.at(-1)!.sequence + 1, 0, 0, 0, seal)
  for (const markerBytes of [3, 4, 8, 12, 15, 20]) {
    for (const headerBytes of [3, 4, 8, 9, 12, 16, 24]) {
      disk.restore(image)
      smash(disk, path, 0, marker.subarray(0, markerBytes))
      assert.deepEqual(valuesOf(readLog(disk, { readOnly: false })), live)
      disk.crash(new SeededRandom(1))
      smash(disk, path, 0, group.subarray(0, headerBytes))
      assert.deepEqual(
        valuesOf(readLog(disk)),
        live,
        `${markerBytes} bytes of the marker, ${headerBytes} of the header`,
      )
    }
  }
})

test('Commit log: if the first segment cannot be synced when it is full, the log fails', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(disk, { segments: 12 }).open()
  disk.fail({ kind: 'sync', error: 'EIO' })
  assert.equal(typeof fixture.put('{one}written', new Uint8Array(3000)), 'number')
  fixture.store.commit()
  assert.equal(typeof fixture.put('{one}staged', new Uint8Array(3000)), 'number')
  assert.equal((fixture.put('{one}refused', new Uint8Array(3000)) as SunwiseError).code, 'DISK_FAILED')
  assert.equal(fixture.store.log.failure?.code, 'DISK_FAILED')
  assert.deepEqual(
    fixture.failures.map(({ error }) => error.outcome),
    ['unknown'],
    'The staged record is in the file',
  )
})

test('Log recovery: salvage does not retire a segment that it keeps', () => {
  const { disk, paths } = partlySyncedLog({ segments: 6, syncedUntil: 4 })
  disk.truncate(paths.get(5)!, 0)
  disk.flipBit(paths.get(2)!, 40, 0)
  const salvaged = readLog(disk, { salvage: true, readOnly: false })
  assert.deepEqual(readLog(disk, { salvage: true }).records, salvaged.records)
})

test('Log recovery: a torn first group is ignored if all older segments were retired', () => {
  const { disk, groups } = sampleLog('each')
  const paths = new Map(groups.map(({ sequence, path }) => [sequence, path]))
  const newest = Math.max(...paths.keys())
  for (const [sequence, path] of paths) {
    if (sequence === 1) continue
    for (const at of [0, secondMarkerOffset])
      smash(disk, path, at, retirementMarker(sequence, { sequence: 0, bytes: 0 }, seal))
  }
  // The group extends past the second marker. Only its header and some of its sectors were written.
  const torn = (sequence: number): Uint8Array => {
    const group = new Uint8Array(1024)
    sealGroup(group, new Int32Array(group.buffer), 0, 2048, sequence, 0, 0, 0, { ...seal, crc32: () => 7 })
    return group
  }
  smash(disk, paths.get(1)!, 0, torn(newest))
  assert.equal(readLog(disk).error?.code, 'LOG_CORRUPT', 'The header of a recycled segment does not continue the log')
  smash(disk, paths.get(1)!, 0, torn(newest + 1))
  const reading = readLog(disk)
  assert.equal(reading.error, undefined)
  assert.deepEqual(reading.records, [])
})

for (const { who, secret, code } of [
  { who: 'a client', secret: { low: 0, high: 0 }, code: undefined },
  { who: 'somebody who knows the secret', secret: seal, code: 'LOG_CORRUPT' },
]) {
  test(`Log recovery: values in which ${who} stored groups ${code === undefined ? 'are' : 'would not be'} only values`, () => {
    // Empty groups, one for each possible sequence. They claim that far more data is synced than
    // exists.
    const value = new Uint8Array(80 * 32)
    const words = new Int32Array(value.buffer)
    const forged = { ...seal, low: secret.low, high: secret.high }
    for (let at = 0; at < value.length; at += 32)
      sealGroup(value, words, at, 32, at / 32 + 1, 1, 0x7fff_ffff, 0, forged)
    const disk = new SimDisk({ random: new SeededRandom(1) })
    disk.makeDirectoryNow(logDirectory)
    const fixture = new StoreFixture(disk, { segments: 12, budgetBytes: 15 * 8192, preallocate: true }).open()
    for (let iteration = 0; fixture.store.recycler.segments < 12; iteration++) {
      assert.ok(iteration < 100, 'Files are used again')
      fixture.put('planted', value, { sync: true })
      fixture.store.commit()
      fixture.store.tick(iteration * 20, 1)
    }
    for (const key of ['a', 'b', 'c']) {
      fixture.put(key, toBytes('small'), { sync: true })
      fixture.store.commit()
    }
    disk.kill(new SeededRandom(2))
    assert.equal(readLog(disk).error?.code, code)
  })
}

test('Log recovery: the synced position tells which part of a segment was on stable storage', () => {
  const cases = [
    { synced: { sequence: 4, bytes: 900 }, isAnySynced: false, unsyncedFrom: 0 },
    { synced: { sequence: 5, bytes: 0 }, isAnySynced: false, unsyncedFrom: 0 },
    { synced: { sequence: 5, bytes: 900 }, isAnySynced: true, unsyncedFrom: 900 },
    { synced: { sequence: 6, bytes: 0 }, isAnySynced: true, unsyncedFrom: 2000 },
  ]
  for (const { synced, isAnySynced, unsyncedFrom } of cases) {
    assert.equal(wasSynced(5, synced), isAnySynced)
    assert.equal(firstUnsyncedByte({ sequence: 5, logBytes: 2000 }, synced), unsyncedFrom)
  }
})
