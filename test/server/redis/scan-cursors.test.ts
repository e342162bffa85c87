import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedisLimits } from '../../../src/config.ts'
import type { BroadcastListener, Broadcasts } from '../../../src/server/broadcasts.ts'
import { ScanCursors } from '../../../src/server/redis/scan-cursors.ts'

const position = { partition: 7, after: new Uint8Array(2000).fill(0xfe) }
const lost = { start: { partition: 7, after: undefined }, isLost: true }

/** Returns the cursors of two threads. */
function twoThreads(): readonly [ScanCursors, ScanCursors] {
  const listeners: BroadcastListener[] = []
  const broadcasts: Broadcasts = {
    listen: (_kind, listener) => void listeners.push(listener!),
    send: (_kind, message, _awaited, done) =>
      done(
        undefined,
        listeners.flatMap((listener) => listener(message)),
      ),
  }
  return [new ScanCursors(broadcasts), new ScanCursors(broadcasts)]
}

test('A cursor gives its position once, on any thread, and only in its database', async () => {
  const threads = twoThreads()
  for (const cursors of threads) {
    const cursor = threads[0].add('ada', 1, position)
    assert.deepEqual(await cursors.take('ada', 0, cursor), lost)
    assert.deepEqual(await cursors.take('ada', 1, cursor), { start: position, isLost: false })
    assert.deepEqual(await cursors.take('ada', 1, cursor), lost)
    assert.deepEqual(await cursors.take('ada', 1, threads[0].add('ada', 1, lost.start)), { ...lost, isLost: false })
  }
})

test('At its limit, the table forgets the oldest positions', async () => {
  const [cursors] = twoThreads()
  const all = Array.from({ length: RedisLimits.cursorsBytesMax / 1024 }, () => cursors.add('ada', 0, position))
  const taken = await Promise.all(all.map((cursor) => cursors.take('ada', 0, cursor)))
  const kept = all.filter((_, index) => !taken[index]!.isLost)
  assert.ok(kept.length > 0 && kept.length * position.after.length <= RedisLimits.cursorsBytesMax)
  assert.deepEqual(kept, all.slice(-kept.length))
})

test('A user can neither take nor displace the position of another', async () => {
  const [cursors, other] = twoThreads()
  const cursor = cursors.add('ada', 0, position)
  for (const each of [cursors, other]) assert.deepEqual(await each.take('eve', 0, cursor), lost)
  for (let count = 0; count < RedisLimits.cursorsBytesMax / 1024; count++) cursors.add('eve', 0, position)
  assert.deepEqual(await cursors.take('ada', 0, cursor), { start: position, isLost: false })
})
