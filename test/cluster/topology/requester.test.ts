import assert from 'node:assert/strict'
import { test } from 'node:test'
import { anonymous, checkRequester } from '../../../src/cluster/topology/requester.ts'
import { noUsers, type User } from '../../../src/cluster/topology/users.ts'
import type { Requester } from '../../../src/model/requests.ts'

const ada: User = { name: 'ada', role: 'admin', buckets: ['a', 'b'], passwordHash: 'first' }
const token = { id: '1', user: 'ada', description: undefined, createdAtMs: 0, hash: '' }
const withToken: Requester = { name: 'ada', role: 'admin', buckets: ['a', 'b'], tokenId: '1' }

function refusalOf(requester: Requester | undefined, changed: Partial<User> = {}, tokens = [token]) {
  return checkRequester({ users: [{ ...ada, ...changed }], tokens }, requester)?.refused
}

test('A requester needs the token or the password with which its request was accepted', () => {
  assert.equal(refusalOf(ada, {}, []), undefined)
  assert.equal(refusalOf(ada, { passwordHash: 'second' }), 'CREDENTIALS_INVALID')
  assert.equal(refusalOf(ada, { name: 'bob' }), 'CREDENTIALS_INVALID')
  assert.equal(refusalOf(withToken, { passwordHash: 'second' }), undefined)
  assert.equal(refusalOf(withToken, {}, []), 'CREDENTIALS_INVALID')
  assert.equal(refusalOf(withToken, {}, [{ ...token, user: 'bob' }]), 'CREDENTIALS_INVALID')
})

test('A requester may have gained rights, but not lost any', () => {
  assert.equal(refusalOf(withToken, { buckets: undefined }), undefined)
  assert.equal(refusalOf({ ...withToken, role: 'read' }), undefined)
  assert.equal(refusalOf(withToken, { role: 'write' }), 'RIGHTS_LOST')
  assert.equal(refusalOf(withToken, { buckets: ['a'] }), 'RIGHTS_LOST')
  assert.equal(refusalOf({ ...withToken, buckets: undefined }), 'RIGHTS_LOST')
})

test('An anonymous requester needs a store without users, and a local change does not', () => {
  assert.equal(checkRequester(noUsers, anonymous), undefined)
  assert.equal(refusalOf(anonymous), 'CREDENTIALS_INVALID')
  assert.equal(refusalOf(undefined), undefined)
})
