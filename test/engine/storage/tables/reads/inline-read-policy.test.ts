import assert from 'node:assert/strict'
import { test } from 'node:test'
import { InlineReadPolicy } from '../../../../../src/engine/storage/tables/reads/inline-read-policy.ts'
import { SimClock } from '../../../../sim/sim-clock.ts'

function read(readPolicy: InlineReadPolicy, clock: SimClock, durationMs: number, bytes = 2048): void {
  const startMs = readPolicy.begin()
  clock.advance(durationMs)
  readPolicy.end(startMs, bytes)
}

test('InlineReadPolicy lets a thread wait for reads while slow ones are rare', () => {
  const clock = new SimClock()
  const readPolicy = new InlineReadPolicy(clock)
  for (let round = 0; round < 3000; round++) {
    assert.ok(readPolicy.mayWait(), `read ${round}`)
    // Two of every 256 reads are slow, so the 99th percentile is fast.
    read(readPolicy, clock, round % 128 === 0 ? 5 : 0.002)
  }
})

test('InlineReadPolicy stops a thread from waiting after three slow reads, and retries later', () => {
  const clock = new SimClock()
  const readPolicy = new InlineReadPolicy(clock)
  for (let slow = 0; slow < 3; slow++) {
    assert.ok(readPolicy.mayWait())
    read(readPolicy, clock, 0.2)
  }
  assert.equal(readPolicy.mayWait(), false)
  clock.advance(9)
  assert.equal(readPolicy.mayWait(), false)
  clock.advance(2)
  assert.equal(readPolicy.mayWait(), true)
  read(readPolicy, clock, 0.2)
  assert.equal(readPolicy.mayWait(), false, 'One more slow read ends the trial')
  clock.advance(11)
  for (let fast = 0; fast < 400; fast++) {
    assert.ok(readPolicy.mayWait())
    read(readPolicy, clock, 0.002)
  }
  read(readPolicy, clock, 0.2)
  assert.ok(readPolicy.mayWait(), 'After enough fast reads, one slow read is tolerated again')
})

test('InlineReadPolicy allows more time for large blocks', () => {
  const clock = new SimClock()
  const readPolicy = new InlineReadPolicy(clock)
  for (let large = 0; large < 10; large++) read(readPolicy, clock, 0.5, 512 * 1024)
  assert.ok(readPolicy.mayWait())
  for (let large = 0; large < 3; large++) read(readPolicy, clock, 0.7, 512 * 1024)
  assert.equal(readPolicy.mayWait(), false)
})

test('InlineReadPolicy ignores slow reads that did not reach the device', () => {
  const clock = new SimClock()
  let deviceBytes = 4096
  const readPolicy = new InlineReadPolicy(clock, () => deviceBytes)
  for (let slow = 0; slow < 100; slow++) {
    read(readPolicy, clock, 3)
    assert.ok(readPolicy.mayWait(), 'A read during which the thread was preempted does not count')
  }
  for (let slow = 0; slow < 3; slow++) {
    deviceBytes += 4096
    assert.ok(readPolicy.mayWait())
    read(readPolicy, clock, 0.2)
  }
  assert.equal(readPolicy.mayWait(), false)
})
