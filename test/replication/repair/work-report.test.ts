/** Tests how a node tracks the data that it still has to hand over. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nothingLeft, RepairProgress } from '../../../src/replication/repair/work-report.ts'

test('A backlog tracks progress per target since its last increase', () => {
  const backlog = new RepairProgress()
  backlog.note({ leftOver: 0, resync: 0, hints: [['a', 0]] }, 1_000)
  assert.deepEqual([backlog.leftOver, backlog.hints.size], [nothingLeft, 0])

  backlog.note(
    {
      leftOver: 12,
      resync: 12,
      hints: [
        ['a', 40],
        ['b', 3],
      ],
    },
    2_000,
  )
  backlog.note(
    {
      leftOver: 12,
      resync: 12,
      hints: [
        ['a', 90],
        ['b', 3],
      ],
    },
    3_000,
  )
  assert.deepEqual(backlog.leftOver, { total: 12, left: 12, sinceMs: 2_000 })
  assert.deepEqual(Object.fromEntries(backlog.hints), {
    a: { total: 90, left: 90, sinceMs: 3_000 },
    b: { total: 3, left: 3, sinceMs: 2_000 },
  })

  backlog.note({ leftOver: 5, resync: 5, hints: [['a', 30]] }, 4_000)
  assert.deepEqual(backlog.leftOver, { total: 12, left: 5, sinceMs: 2_000 })
  assert.deepEqual(backlog.resync, backlog.leftOver)
  assert.deepEqual(Object.fromEntries(backlog.hints), { a: { total: 90, left: 30, sinceMs: 3_000 } })

  backlog.note({ leftOver: 0, resync: 0, hints: [] }, 5_000)
  assert.deepEqual([backlog.leftOver, backlog.hints.size], [nothingLeft, 0])
})
