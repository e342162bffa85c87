import assert from 'node:assert/strict'
import { test } from 'node:test'
import { verdictsOf, withoutNeeded } from '../../../src/cli/backup/retention-policy.ts'

const backup = (number: number, full: number, more = {}) => ({
  number,
  full,
  createdMs: number,
  isOwn: true,
  isUsable: true,
  ...more,
})

test('Retention says why each backup stays', () => {
  const foreign = { isOwn: false, isUsable: false }
  const backups = [backup(1, 1), backup(2, 2, foreign), backup(3, 3), backup(4, 3), backup(5, 3), backup(6, 3)]
  const reasons = (keep: number) => verdictsOf(backups, { keep, number: 6, storeId: 's' }).map(({ staysAs }) => staysAs)
  assert.deepEqual(reasons(2), [undefined, 'foreign', 'base', undefined, 'recent', 'recent'])
  assert.deepEqual(reasons(6), ['recent', 'foreign', 'recent', 'recent', 'recent', 'recent'])
})

test('Retention removes increments first, and keeps the base of one that is being written', () => {
  const surplus = [backup(1, 1), backup(2, 1), backup(3, 3)]
  const dependents = new Map([
    [1, [2]],
    [3, [undefined]],
  ])
  assert.deepEqual(
    withoutNeeded(surplus, dependents).map(({ number }) => number),
    [2, 1],
  )
})
