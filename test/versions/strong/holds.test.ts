import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { type Hold, Holds } from '../../../src/versions/strong/holds.ts'

const takes = (id: number): Hold => ({ id, ends: false })
const ends = (id: number): Hold => ({ id, ends: true })

class Run {
  readonly holds = new Holds<string>()
  nowMs = 0

  /** Returns the names of the requests that run now. */
  send(name: string, hold?: Hold, key = 0, deadlineMs = Number.POSITIVE_INFINITY): string {
    const isAdmitted = this.holds.admits(key, hold, this.nowMs)
    if (!isAdmitted) this.holds.wait(key, hold, deadlineMs, name)
    return this.#resume(isAdmitted ? [name] : [])
  }

  pass(ms: number): string {
    this.nowMs += ms
    this.holds.expire(this.nowMs)
    return this.#resume([])
  }

  #resume(names: string[]): string {
    for (let name = this.holds.next(this.nowMs); name !== undefined; name = this.holds.next(this.nowMs))
      names.push(name)
    return names.join()
  }
}

test('Holds: requests for a held slot wait in order, up to the next hold', () => {
  const run = new Run()
  assert.equal(run.send('read 1', takes(1)), 'read 1')
  assert.deepEqual([run.send('a'), run.send('read 2', takes(2)), run.send('b')], ['', '', ''])
  assert.equal(run.send('other slot', undefined, 1), 'other slot')
  assert.equal(run.send('commit 1', ends(1)), 'commit 1,a,read 2')
  assert.equal(run.send('commit 2', ends(2)), 'commit 2,b')
  assert.ok(run.holds.isEmpty)
})

test('Holds: a hold ends by itself, and its late commit neither passes nor ends the next', () => {
  const run = new Run()
  run.send('read 1', takes(1))
  run.send('read 2', takes(2))
  assert.deepEqual([run.pass(Limits.holdMs - 1), run.pass(1)], ['', 'read 2'])
  assert.equal(run.send('commit 1', ends(1)), '')
  assert.deepEqual([run.pass(Limits.holdMs - 1), run.pass(1)], ['', 'commit 1'])
  assert.ok(run.holds.isEmpty)
})

test('Holds: neither a repeat nor a request after its deadline takes a hold', () => {
  const run = new Run()
  run.send('read 1', takes(1))
  run.send('late', takes(2), 0, 5)
  run.send('read 3', takes(3))
  run.send('repeat 3', takes(3))
  run.pass(10)
  assert.equal(run.send('repeat 1', takes(1)), 'repeat 1')
  assert.equal(run.send('commit 1', ends(1)), 'commit 1,late,read 3')
  assert.equal(run.send('commit 3', ends(3)), 'commit 3,repeat 3')
  assert.ok(run.holds.isEmpty)
})

test('Holds: a new request does not pass those that the owner has not resumed yet', () => {
  const { holds } = new Run()
  holds.admits(0, takes(1), 0)
  holds.wait(0, undefined, 1, 'first')
  assert.equal(holds.admits(0, ends(1), 0), true)
  assert.equal(holds.admits(0, undefined, 0), false)
})

test('Holds: beyond the limit, a request runs without its hold', () => {
  const run = new Run()
  for (let key = 0; key <= Limits.holdsMax; key++) assert.equal(run.send('read', takes(key), key), 'read')
  assert.deepEqual(
    [run.send('a', undefined, Limits.holdsMax - 1), run.send('b', undefined, Limits.holdsMax)],
    ['', 'b'],
  )
})
