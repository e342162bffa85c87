import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Role, roles } from '../../../src/model/names.ts'
import { Caller } from '../../../src/server/auth/caller.ts'

const allowed = (role: Role, buckets: string[] | undefined, bucketName?: string): string =>
  roles.filter((action) => new Caller({ name: 'ann', role, buckets }).may(action, bucketName)).join(' ')

test('each role includes those before it', () => {
  const expected = ['monitor', 'monitor read', 'monitor read write', 'monitor read write admin']
  for (const bucketName of [undefined, 'carts']) {
    assert.deepEqual(
      roles.map((role) => allowed(role, undefined, bucketName)),
      expected,
    )
  }
})

test('a caller that is limited to buckets may do nothing in others, and only monitor the whole store', () => {
  assert.equal(allowed('write', ['carts'], 'carts'), 'monitor read write')
  for (const other of ['cart', 'carts2', 'Carts', '']) assert.equal(allowed('admin', ['carts'], other), '')
  assert.equal(allowed('admin', ['carts']), 'monitor')
})
