import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { ScanCursors } from '../../../src/server/redis/scan-cursors.ts'

const position = { partition: 7, after: new Uint8Array(2000).fill(0xfe) }
const lost = { start: { partition: 7, after: undefined }, isLost: true }

test('A cursor gives its position once, and only in its database', () => {
  const cursors = new ScanCursors()
  const cursor = cursors.add('ada', 1, position)
  assert.deepEqual(cursors.take('ada', 0, cursor), lost)
  assert.deepEqual(cursors.take('ada', 1, cursor), { start: position, isLost: false })
  assert.deepEqual(cursors.take('ada', 1, cursor), lost)
  assert.deepEqual(cursors.take('ada', 1, cursors.add('ada', 1, lost.start)), { ...lost, isLost: false })
})

test('At its limit, the table forgets the oldest positions', () => {
  const cursors = new ScanCursors()
  const all = Array.from({ length: Limits.redisCursorsBytesMax / 1024 }, () => cursors.add('ada', 0, position))
  const kept = all.filter((cursor) => !cursors.take('ada', 0, cursor).isLost)
  assert.ok(kept.length > 0 && kept.length * position.after.length <= Limits.redisCursorsBytesMax)
  assert.deepEqual(kept, all.slice(-kept.length))
})

test('A user can neither take nor displace the position of another', () => {
  const cursors = new ScanCursors()
  const cursor = cursors.add('ada', 0, position)
  assert.deepEqual(cursors.take('eve', 0, cursor), lost)
  for (let count = 0; count < Limits.redisCursorsBytesMax / 1024; count++) cursors.add('eve', 0, position)
  assert.deepEqual(cursors.take('ada', 0, cursor), { start: position, isLost: false })
})
