import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits } from '../../../../src/config.ts'
import { type SlotLock, SlotLocks, slotLocksMax } from '../../../../src/model/versions/strong/slot-locks.ts'

const takes = (id: number): SlotLock => ({ id, ends: false })
const ends = (id: number): SlotLock => ({ id, ends: true })

class Run {
  readonly slotLocks = new SlotLocks<string>()
  nowMs = 0

  /** Returns the names of the requests that run now. */
  send(name: string, slotLock?: SlotLock, key = 0, deadlineMs = Number.POSITIVE_INFINITY): string {
    const isAdmitted = this.slotLocks.admits(key, slotLock, this.nowMs)
    if (!isAdmitted) this.slotLocks.wait(key, slotLock, deadlineMs, name)
    return this.#resume(isAdmitted ? [name] : [])
  }

  pass(ms: number): string {
    this.nowMs += ms
    this.slotLocks.expire(this.nowMs)
    return this.#resume([])
  }

  #resume(names: string[]): string {
    for (let name = this.slotLocks.next(this.nowMs); name !== undefined; name = this.slotLocks.next(this.nowMs))
      names.push(name)
    return names.join()
  }
}

test('SlotLocks: requests for a locked slot wait in order, up to the next lock', () => {
  const run = new Run()
  assert.equal(run.send('read 1', takes(1)), 'read 1')
  assert.deepEqual([run.send('a'), run.send('read 2', takes(2)), run.send('b')], ['', '', ''])
  assert.equal(run.send('other slot', undefined, 1), 'other slot')
  assert.equal(run.send('commit 1', ends(1)), 'commit 1,a,read 2')
  assert.equal(run.send('commit 2', ends(2)), 'commit 2,b')
  assert.ok(run.slotLocks.isEmpty)
})

test('SlotLocks: a lock ends by itself, and its late commit neither passes nor ends the next', () => {
  const run = new Run()
  run.send('read 1', takes(1))
  run.send('read 2', takes(2))
  assert.deepEqual([run.pass(BucketLimits.slotLockMs - 1), run.pass(1)], ['', 'read 2'])
  assert.equal(run.send('commit 1', ends(1)), '')
  assert.deepEqual([run.pass(BucketLimits.slotLockMs - 1), run.pass(1)], ['', 'commit 1'])
  assert.ok(run.slotLocks.isEmpty)
})

test('SlotLocks: neither a repeat nor a request after its deadline takes a lock', () => {
  const run = new Run()
  run.send('read 1', takes(1))
  run.send('late', takes(2), 0, 5)
  run.send('read 3', takes(3))
  run.send('repeat 3', takes(3))
  run.pass(10)
  assert.equal(run.send('repeat 1', takes(1)), 'repeat 1')
  assert.equal(run.send('commit 1', ends(1)), 'commit 1,late,read 3')
  assert.equal(run.send('commit 3', ends(3)), 'commit 3,repeat 3')
  assert.ok(run.slotLocks.isEmpty)
})

test('SlotLocks: a new request does not pass those that the owner has not resumed yet', () => {
  const { slotLocks } = new Run()
  slotLocks.admits(0, takes(1), 0)
  slotLocks.wait(0, undefined, 1, 'first')
  assert.equal(slotLocks.admits(0, ends(1), 0), true)
  assert.equal(slotLocks.admits(0, undefined, 0), false)
})

test('SlotLocks: beyond the limit, a request runs without its lock', () => {
  const run = new Run()
  for (let key = 0; key <= slotLocksMax; key++) assert.equal(run.send('read', takes(key), key), 'read')
  assert.deepEqual([run.send('a', undefined, slotLocksMax - 1), run.send('b', undefined, slotLocksMax)], ['', 'b'])
})
