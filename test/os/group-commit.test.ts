import assert from 'node:assert/strict'
import { test } from 'node:test'
import { GroupCommit } from '../../src/os/group-commit.ts'

test('GroupCommit closes a group in the first iteration without new records', () => {
  const group = new GroupCommit()
  assert.equal(group.staysOpen(3, 3, true, 10), true)
  assert.equal(group.staysOpen(1, 4, true, 10.1), true)
  assert.equal(group.staysOpen(0, 4, true, 10.2), false)
})

test('GroupCommit keeps no group open when nothing is staged', () => {
  assert.equal(new GroupCommit().staysOpen(5, 0, false, 1), false)
})

test('GroupCommit closes a group after 0.5 ms, however many records arrive', () => {
  const group = new GroupCommit()
  assert.equal(group.staysOpen(1, 1, true, 5), true)
  assert.equal(group.staysOpen(1, 2, true, 5.4), true)
  assert.equal(group.staysOpen(1, 3, true, 5.5), false)
  assert.equal(group.staysOpen(1, 1, true, 5.6), true)
})

test('GroupCommit closes a full group, and any group at once if no sync is due', () => {
  assert.equal(new GroupCommit().staysOpen(64, 1023, true, 0), true)
  assert.equal(new GroupCommit().staysOpen(64, 1024, true, 0), false)
  assert.equal(new GroupCommit().staysOpen(1, 1, false, 0), false)
})
