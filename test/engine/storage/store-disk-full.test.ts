/** A disk that is full of the store's own garbage: deletes free space without outside help. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { ShardFixture } from '../../support/engine/shard-fixture.ts'
import { logDirectory } from '../../support/engine/sim-store.ts'
import { StoreFixture } from '../../support/engine/store-fixture.ts'

const segmentBytes = 16 * 1024
const value = 'x'.repeat(150)

/** Advances the clock, so that the recycler works. */
function pass(fixture: ShardFixture): void {
  for (let ticks = 0; ticks < 40; ticks++) {
    fixture.options.clock.advance(20)
    fixture.tick()
  }
}

for (const segmentsThatFit of [6, 9, 14]) {
  test(`Store: after deletes a disk that was full takes writes again, with space for ${segmentsThatFit} segments (slow)`, () => {
    const disk = new SimDisk({ capacityBytes: (segmentsThatFit + 0.5) * segmentBytes })
    const options = { segmentBytes, segments: 48, disk, clock: new SimClock() }
    const fixture = new ShardFixture(options).open()
    const held = new Set<string>()
    let refusal: string | undefined
    for (let index = 0; refusal === undefined; index++) {
      assert.ok(index < 5000, 'The disk fills up')
      const { error } = fixture.put(toBytes(`{one}key ${index}`), toBytes(value))
      if (error === undefined) held.add(`{one}key ${index}`)
      else if (error.code === 'OVERLOADED') pass(fixture)
      else {
        assert.equal(error.outcome, 'none')
        refusal = error.code
      }
    }
    assert.equal(refusal, 'DISK_FULL')
    for (let index = 0; index < held.size; index += 2) {
      const { error } = fixture.delete(toBytes(`{one}key ${index}`))
      assert.equal(error, undefined, `Delete ${index} of ${held.size} has space`)
      held.delete(`{one}key ${index}`)
      if (index % 16 === 0) pass(fixture)
    }
    for (let index = held.size; index > 0; index--) pass(fixture)
    const wanted = Math.floor(held.size / 4)
    for (let index = 0; index < wanted; index++) {
      const { error } = fixture.put(toBytes(`{one}new ${index}`), toBytes(value))
      if (error?.code === 'OVERLOADED') pass(fixture)
      else {
        assert.equal(error, undefined, `Put ${index} of ${wanted} has space`)
        held.add(`{one}new ${index}`)
      }
    }
    assert.ok([...held].filter((key) => key.startsWith('{one}new')).length > wanted / 2)
    fixture.close()
    const again = new ShardFixture(options).open()
    for (const key of held) assert.equal(textOf(again.get(toBytes(key)).values[0]!.value), value, key)
  })
}

test('Store: a write that a full disk refused with outcome none stays absent when its log file grows (slow)', () => {
  const options = { segmentBytes: 1024 * 1024, segments: 8, preallocate: true }
  for (let change = 1; change <= 12; change++) {
    const disk = new SimDisk({ capacityBytes: 64 * 1024 })
    disk.makeDirectoryNow(logDirectory)
    const fixture = new StoreFixture(disk, options).open()
    fixture.put('first', toBytes(value))
    fixture.store.commit()
    fixture.put('zeros', new Uint8Array(100 * 1024))
    fixture.store.commit()
    const { code, outcome } = fixture.failures[0]!.error
    assert.equal(code, 'DISK_FULL')
    // The next group extends the file with zeros before it overwrites the refused one.
    disk.capacityBytes = Number.POSITIVE_INFINITY
    fixture.store.log.retrySpace()
    fixture.put('next', new Uint8Array(300 * 1024).fill(1))
    disk.crashAtChange(change)
    fixture.store.commit()
    disk.kill(new SeededRandom(change))
    const isStored = new StoreFixture(disk, options).open().get('zeros') !== undefined
    assert.ok(outcome === 'unknown' || !isStored, `Killed at change ${change}`)
  }
})
