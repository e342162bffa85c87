import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DiskSpace } from '../../../../src/engine/storage/space/disk-space.ts'
import { fc } from '../../../support/property.ts'

const reserve = 100

test('DiskSpace: accepts growth while the reserve is being created', () => {
  const space = new DiskSpace(reserve, 0, 0)
  assert.equal(space.update(1000, 0), 'allocate')
  assert.deepEqual([space.isFull, space.allocatedBytes], [false, 0])
  space.onAllocated()
  assert.equal(space.update(900, 500), undefined)
  assert.deepEqual([space.isFull, space.allocatedBytes], [false, reserve])
})

test('DiskSpace: refuses growth below the low water mark until free space reaches the high one', () => {
  const space = new DiskSpace(reserve, 0, reserve)
  const states = [100, 99, 100, 149, 150, 100, 99].map((free, index) => {
    assert.equal(space.update(free, index * 500), undefined, 'The reserve stays: nothing has failed')
    return space.isFull
  })
  assert.deepEqual(states, [false, true, true, true, false, false, true])
})

test('DiskSpace: adds the slack of a large disk to the reserve', () => {
  const space = new DiskSpace(reserve, 300, reserve)
  const states = [400, 399, 599, 600].map((free, index) => {
    space.update(free, index)
    return space.isFull
  })
  assert.deepEqual(states, [false, true, true, false])
})

test('DiskSpace: DISK_FULL releases the reserve and blocks growth until it is restored', () => {
  const space = new DiskSpace(reserve, 0, reserve)
  space.update(500, 0)
  space.onDiskFull(10)
  assert.equal(space.isFull, true)
  assert.equal(space.update(20, 10), 'release')
  space.onReleased()
  assert.equal(space.update(120, 2_000), undefined)
  assert.equal(space.update(249, 2_500), undefined, 'Space for the reserve alone is not enough')
  assert.equal(space.update(250, 3_000), 'allocate')
  assert.equal(space.isFull, true)
  space.onAllocated()
  assert.equal(space.update(150, 3_500), undefined)
  assert.deepEqual([space.isFull, space.allocatedBytes], [false, reserve])
})

test('DiskSpace: retries ever less often if a disk reports free space but refuses writes', () => {
  const space = new DiskSpace(reserve, 0, reserve)
  const waits: number[] = []
  let nowMs = 0
  for (let round = 0; round < 8; round++) {
    space.onDiskFull(nowMs)
    const fullSinceMs = nowMs
    while (space.isFull) {
      const action = space.update(1e9, nowMs)
      if (action === 'release') space.onReleased()
      if (action === 'allocate') space.onAllocated()
      nowMs += 500
    }
    waits.push(nowMs - fullSinceMs)
  }
  assert.ok(waits[0]! <= 2_500, `After the first failure, growth is allowed again soon: ${waits}`)
  assert.ok(waits.at(-1)! >= 30_000 && waits.at(-1)! <= 32_000, String(waits))
  // After a calm period, the first retry is soon again.
  nowMs += 60_000
  space.onDiskFull(nowMs)
  assert.equal(space.update(1e9, nowMs), 'release')
  space.onReleased()
  assert.equal(space.update(1e9, nowMs + 1_000), 'allocate')
})

test('DiskSpace: growth stays refused while the reserve cannot be created', () => {
  const space = new DiskSpace(reserve, 0, 0)
  assert.equal(space.update(1000, 0), 'allocate')
  space.onAllocationFailed(0)
  assert.equal(space.isFull, true)
  assert.equal(space.update(1000, 1_999), undefined)
  assert.equal(space.update(1000, 2_000), 'allocate')
})

test('DiskSpace: decides by free bytes alone if no reserve is possible', () => {
  const space = new DiskSpace(reserve, 0, 0)
  space.disableReserve()
  assert.deepEqual(
    [100, 99, 149, 150].map((free, index) => [space.update(free, index), space.isFull]),
    [
      [undefined, false],
      [undefined, true],
      [undefined, true],
      [undefined, false],
    ],
  )
})

test('DiskSpace: always refuses growth when space is low, and accepts it once space stays free', () => {
  const step = fc.oneof(
    fc.record({ kind: fc.constant('look' as const), free: fc.integer({ min: 0, max: 600 }) }),
    fc.record({ kind: fc.constant('met' as const), free: fc.constant(0) }),
    fc.record({ kind: fc.constant('fails' as const), free: fc.integer({ min: 0, max: 600 }) }),
  )
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), fc.boolean(), (steps, holds) => {
      const space = new DiskSpace(reserve, 0, holds ? reserve : 0)
      let nowMs = 0
      const poll = (free: number, fails: boolean): void => {
        const action = space.update(free, nowMs)
        if (free < reserve) assert.equal(space.isFull, true)
        if (action === 'allocate') {
          assert.ok(free >= 2.5 * reserve && space.allocatedBytes === 0)
          if (fails) space.onAllocationFailed(nowMs)
          else space.onAllocated()
        }
        if (action === 'release') {
          assert.ok(space.isFull && space.allocatedBytes === reserve)
          space.onReleased()
        }
      }
      for (const { kind, free } of steps) {
        nowMs += 500
        if (kind === 'met') space.onDiskFull(nowMs)
        else poll(free, kind === 'fails')
        if (kind === 'met') assert.equal(space.isFull, true)
      }
      for (let polls = 0; polls < 70; polls++) {
        nowMs += 500
        poll(1000, false)
      }
      assert.deepEqual([space.isFull, space.allocatedBytes], [false, reserve])
    }),
    { verbose: true },
  )
})
