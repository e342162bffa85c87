import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReadPace } from '../../../src/storage/tables/read-pace.ts'
import { SimClock } from '../../sim/sim-clock.ts'

function read(pace: ReadPace, clock: SimClock, durationMs: number, bytes = 2048): void {
  const startMs = pace.begin()
  clock.advance(durationMs)
  pace.end(startMs, bytes)
}

test('ReadPace lets a thread wait for reads while slow ones are rare', () => {
  const clock = new SimClock()
  const pace = new ReadPace(clock)
  for (let round = 0; round < 3000; round++) {
    assert.ok(pace.mayWait(), `read ${round}`)
    // Two of every 256 reads are slow, so the 99th percentile is fast.
    read(pace, clock, round % 128 === 0 ? 5 : 0.002)
  }
})

test('ReadPace stops a thread from waiting after three slow reads, and retries later', () => {
  const clock = new SimClock()
  const pace = new ReadPace(clock)
  for (let slow = 0; slow < 3; slow++) {
    assert.ok(pace.mayWait())
    read(pace, clock, 0.2)
  }
  assert.equal(pace.mayWait(), false)
  clock.advance(9)
  assert.equal(pace.mayWait(), false)
  clock.advance(2)
  assert.equal(pace.mayWait(), true)
  read(pace, clock, 0.2)
  assert.equal(pace.mayWait(), false, 'One more slow read ends the trial')
  clock.advance(11)
  for (let fast = 0; fast < 400; fast++) {
    assert.ok(pace.mayWait())
    read(pace, clock, 0.002)
  }
  read(pace, clock, 0.2)
  assert.ok(pace.mayWait(), 'After enough fast reads, one slow read is tolerated again')
})

test('ReadPace allows more time for large blocks', () => {
  const clock = new SimClock()
  const pace = new ReadPace(clock)
  for (let large = 0; large < 10; large++) read(pace, clock, 0.5, 512 * 1024)
  assert.ok(pace.mayWait())
  for (let large = 0; large < 3; large++) read(pace, clock, 0.7, 512 * 1024)
  assert.equal(pace.mayWait(), false)
})

test('ReadPace ignores slow reads that did not reach the device', () => {
  const clock = new SimClock()
  let deviceBytes = 4096
  const pace = new ReadPace(clock, () => deviceBytes)
  for (let slow = 0; slow < 100; slow++) {
    read(pace, clock, 3)
    assert.ok(pace.mayWait(), 'A read during which the thread was preempted does not count')
  }
  for (let slow = 0; slow < 3; slow++) {
    deviceBytes += 4096
    assert.ok(pace.mayWait())
    read(pace, clock, 0.2)
  }
  assert.equal(pace.mayWait(), false)
})
