/** Power cuts that hide or garble the sequence of a torn segment. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { segmentFileName } from '../../../../src/engine/storage/log/commit-log.ts'
import { SimDisk, sectorBytes } from '../../../sim/sim-disk.ts'
import { toBytes } from '../../../support/bytes.ts'
import { logDirectory } from '../../../support/engine/sim-store.ts'
import { readLog, StoreFixture } from '../../../support/engine/store-fixture.ts'

const pathOf = (segment: number): string => `${logDirectory}/${segmentFileName(segment)}`

/** Writes one group. */
function write(fixture: StoreFixture, key: string, value: string, sync = false): void {
  assert.equal(typeof fixture.put(key, toBytes(value), { sync }), 'number')
  fixture.store.commit()
}

/**
 * Runs `work`, which must not sync, and cuts the power. Of all that it wrote, only the bytes from
 * `from` to `to` of the active file survive. Returns the path of that file.
 */
function cutPower(disk: SimDisk, fixture: StoreFixture, work: () => void, from: number, to?: number): string {
  const image = disk.snapshot()
  const { syncs } = fixture.store.log
  work()
  assert.equal(fixture.store.log.syncs, syncs, 'Setup: nothing was synced')
  const path = pathOf(fixture.store.log.written.at(-1)!.segment)
  const bytes = disk.contentsOf(path)
  disk.restore(image)
  disk.crash(new SeededRandom(1))
  const file = disk.openNow(path)
  file.writeNow(bytes, from, to ?? bytes.length, from)
  file.syncNow()
  file.close()
  return path
}

test('Log recovery: a dropped group that lost only its magic does not come back (slow)', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const base = new StoreFixture(disk).open()
  write(base, '{one}key', 'base', true)
  base.close()

  // Finds a value with which the next segment's first group ends 4 bytes before a sector does.
  const image = disk.snapshot()
  let length = 0
  let boundary = 0
  do {
    length += 4
    assert.ok(length <= 2 * sectorBytes, 'Setup: there is such a value')
    const probe = new StoreFixture(disk).open()
    write(probe, '{one}key', 'a'.repeat(length))
    boundary = probe.store.log.writtenEnd.bytes + 4
    disk.restore(image)
  } while (boundary % sectorBytes !== 0)

  const first = new StoreFixture(disk).open()
  const lost = (): void => {
    write(first, '{one}key', 'a'.repeat(length))
    write(first, '{one}key', 'dropped')
  }
  const path = cutPower(disk, first, lost, boundary)

  const second = new StoreFixture(disk).open()
  assert.equal(second.value('{one}key'), 'base', 'Setup: both writes were dropped')
  const synced = 's'.repeat(length)
  write(second, '{one}key', synced, true)
  assert.equal(second.store.log.writtenEnd.bytes, boundary - 4, 'Setup: the same layout')
  const reused = cutPower(disk, second, () => write(second, '{one}other', 'unsynced'), 0, boundary)
  assert.equal(reused, path, 'Setup: the same file')

  assert.equal(new StoreFixture(disk).open().value('{one}key'), synced)
})

test('Log recovery: a header torn within its sequence, over a cancelled one, is not damage', () => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  const value = 'x'.repeat(3000)
  const base = new StoreFixture(disk).open()
  const { log } = base.store
  let retiredPath = ''
  while (log.writtenEnd.sequence < 254) {
    write(base, '{one}key', value, true)
    while (log.oldest !== undefined && log.hasSuccessor) {
      retiredPath = pathOf(log.oldest.segment)
      log.retireOldest(assert.ifError)
    }
  }
  base.close()

  // Segment 255 overwrites both markers of segment 253. Segment 256 gets 9 bytes of its header
  // there.
  for (const { sequence, keptBytes } of [
    { sequence: 255, keptBytes: 2 * sectorBytes },
    { sequence: 256, keptBytes: 9 },
  ]) {
    const fixture = new StoreFixture(disk).open()
    const path = cutPower(disk, fixture, () => write(fixture, '{one}key', 'y'.repeat(3000)), 0, keptBytes)
    assert.equal(fixture.store.log.writtenEnd.sequence, sequence, 'Setup: the sequence')
    assert.equal(path, retiredPath, 'Setup: the file of segment 253 is reused')
  }

  assert.equal(readLog(disk).error?.message, undefined)
  const last = new StoreFixture(disk).open()
  assert.equal(last.value('{one}key'), value)
  write(last, '{one}key', 'next')
  assert.ok(last.store.log.writtenEnd.sequence > 255, 'The sequence of the cancelled segment is not used again')
})
