/** The rules for changing users and tokens. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { invariantsOf } from '../../../src/cluster/topology/invariants.ts'
import { isRefusal } from '../../../src/cluster/topology/topology.ts'
import { decodeTopology, encodeTopology } from '../../../src/cluster/topology/topology-codec.ts'
import { changeMetadata } from '../../../src/cluster/topology/transitions.ts'
import {
  isFullAdmin,
  noUsers,
  type Role,
  type UserChange,
  type UserSet,
  usersAfter,
} from '../../../src/cluster/topology/users.ts'
import { ClusterLimits } from '../../../src/config.ts'
import { roles } from '../../../src/model/names.ts'
import { created, idOf } from './topology-fixture.ts'

const put = (name: string, role: Role, buckets?: readonly string[]): UserChange & { type: 'putUser' } => ({
  type: 'putUser',
  name,
  role,
  buckets,
  passwordHash: `hash of ${name}`,
})
const token = (number: number, user: string, description?: string): UserChange => ({
  type: 'createToken',
  token: { id: idOf(number), user, description, createdAtMs: 1, hash: `hash of ${user}` },
})

function applied(before: UserSet, ...changes: readonly UserChange[]): UserSet {
  return changes.reduce((set, change) => {
    const after = usersAfter(set, change)
    assert.ok(!isRefusal(after), JSON.stringify(after))
    return after
  }, before)
}

function refusalOf(before: UserSet, change: UserChange): string | undefined {
  const after = usersAfter(before, change)
  return isRefusal(after) ? after.refused : undefined
}

const onlyRoot = applied(noUsers, put('root', 'admin'))

test('Users: the first user must be an admin of all buckets', () => {
  assert.equal(refusalOf(noUsers, put('app', 'write')), 'ADMIN_NEEDED')
  assert.equal(refusalOf(noUsers, put('app', 'admin', ['carts'])), 'ADMIN_NEEDED')
  assert.equal(refusalOf(noUsers, token(1, 'app')), 'USER_UNKNOWN')
})

test('Users: the last admin cannot be removed, demoted or limited to buckets', () => {
  const before = applied(onlyRoot, put('owner', 'admin', ['carts']))
  const changes = [{ type: 'deleteUser', name: 'root' }, put('root', 'write'), put('root', 'admin', ['a'])] as const
  for (const change of changes) {
    assert.equal(refusalOf(before, change), 'ADMIN_NEEDED')
    assert.equal(refusalOf(applied(before, put('second', 'admin')), change), undefined)
  }
})

test('Users: removing a user revokes its tokens, and a new user of that name does not get them', () => {
  const before = applied(onlyRoot, put('app', 'read'), token(1, 'app'), token(2, 'root'), token(3, 'app'))
  const { tokens } = applied(before, { type: 'deleteUser', name: 'app' }, put('app', 'read'))
  assert.deepEqual(tokens, [before.tokens[1]])
  assert.deepEqual(applied(before, { type: 'revokeToken', id: idOf(1) }).tokens, before.tokens.slice(1))
})

test('Users: a new role keeps the password, and a new password keeps role, buckets and tokens', () => {
  const before = applied(onlyRoot, put('app', 'read', ['b', 'a', 'b']), token(1, 'app'))
  assert.deepEqual(applied(before, { type: 'setPassword', name: 'app', passwordHash: 'new' }), {
    users: [{ name: 'app', role: 'read', buckets: ['a', 'b'], passwordHash: 'new' }, before.users[1]],
    tokens: before.tokens,
  })
  const [app] = applied(before, { type: 'putUser', name: 'app', role: 'write' }).users
  assert.deepEqual(app, { name: 'app', role: 'write', buckets: undefined, passwordHash: 'hash of app' })
})

test('Users: invalid, unknown and repeated changes are refused', () => {
  const before = applied(onlyRoot, put('app', 'read'), token(1, 'root'))
  const tooMany = Array.from({ length: ClusterLimits.userBucketsMax + 1 }, (_, index) => `b${index}`)
  const cases: readonly (readonly [UserChange, string])[] = [
    [put('a:b', 'read'), 'BAD_USER'],
    [put('..', 'read'), 'BAD_USER'],
    [put('a', 'owner' as Role), 'BAD_USER'],
    [put('a', 'read', []), 'BAD_USER'],
    [put('a', 'read', ['no name']), 'BAD_USER'],
    [put('a', 'read', tooMany), 'BAD_USER'],
    [{ type: 'putUser', name: 'a', role: 'read' }, 'BAD_USER'],
    [token(2, 'root', 'two\nlines'), 'BAD_USER'],
    [token(1, 'app'), 'BAD_USER'],
    [token(1, 'root'), 'NO_CHANGE'],
    [put('app', 'read'), 'NO_CHANGE'],
    [{ type: 'setPassword', name: 'a', passwordHash: 'x' }, 'USER_UNKNOWN'],
    [{ type: 'deleteUser', name: 'a' }, 'USER_UNKNOWN'],
    [{ type: 'revokeToken', id: idOf(2) }, 'TOKEN_UNKNOWN'],
  ]
  for (const [change, code] of cases) assert.equal(refusalOf(before, change), code, JSON.stringify(change))
})

test('Users: the numbers of users and tokens are limited (slow)', () => {
  const users = Array.from({ length: ClusterLimits.usersMax - 1 }, (_, index) => put(`u${index}`, 'read'))
  const tokens = Array.from({ length: ClusterLimits.tokensMax }, (_, index) => token(index, 'root'))
  const full = applied(onlyRoot, ...users, ...tokens)
  assert.equal(refusalOf(full, put('more', 'read')), 'TOO_MANY_USERS')
  assert.equal(refusalOf(full, token(ClusterLimits.tokensMax, 'root')), 'TOO_MANY_TOKENS')
  assert.equal(refusalOf(full, put('u1', 'write')), undefined)
})

test('Users: random changes keep a topology valid, and never leave it without an admin', () => {
  const random = new SeededRandom('users')
  let topology = { ...created(2), ...onlyRoot }
  for (let step = 0; step < 400; step++) {
    const name = random.pick(['root', 'Root', 'app', 'z@example.org'])
    const change = random.pick<UserChange>([
      put(name, random.pick(roles), random.pick([undefined, ['a']])),
      { type: 'deleteUser', name },
      token(random.below(4), name),
      { type: 'revokeToken', id: idOf(random.below(4)) },
    ])
    const after = changeMetadata(topology, (before) => usersAfter(before, change))
    if (isRefusal(after)) continue
    assert.ok(after.users.some(isFullAdmin))
    assert.deepEqual(decodeTopology(encodeTopology(after)), after)
    topology = after
  }
  assert.ok(topology.epoch > 50, `Only ${topology.epoch} changes were made`)
})

test('Users: a topology that breaks their rules is invalid', () => {
  const { users, tokens } = applied(onlyRoot, put('app', 'read'), token(1, 'app'))
  const problemsOf = (set: Partial<UserSet>): readonly string[] =>
    invariantsOf({ ...created(2), users, tokens, ...set })
  assert.deepEqual(problemsOf({}), [])
  assert.deepEqual(problemsOf({ users: users.toReversed() }), ['The users are out of order'])
  assert.deepEqual(problemsOf({ users: users.slice(0, 1) }), ['No user is an admin of all buckets'])
  assert.deepEqual(problemsOf({ users: users.slice(1) }), ['A token belongs to no user'])
  assert.deepEqual(problemsOf({ tokens: [...tokens, ...tokens] }), ['Two tokens have the same id'])
})
