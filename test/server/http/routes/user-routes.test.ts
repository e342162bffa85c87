import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ClusterLimits } from '../../../../src/config.ts'
import { signSession } from '../../../../src/server/auth/sessions.ts'
import { etagOfUser } from '../../../../src/server/metadata-conditions.ts'
import { basic } from '../../auth/fake-users.ts'
import { Harness } from '../http-harness.ts'

const password = 'correct horse battery'

/** Returns a function that sends JSON with these credentials. */
function clientOf(harness: Harness, authorization: string) {
  const headers = { Authorization: authorization, 'Content-Type': 'application/json' }
  return (method: string, path: string, body?: object) =>
    harness.json(method, path, body === undefined ? { headers } : { headers, body: JSON.stringify(body) })
}

test('An admin creates, lists, changes and removes users and tokens, and sees no hash (slow)', async () => {
  await using harness = await Harness.start()
  const root = clientOf(harness, `Bearer ${harness.users.add('root', 'admin').secret}`)
  const { change } = harness.users
  harness.users.change = (requested, requester, done) =>
    change(requested, requester, (error, result) => done(error, result && { ...result, unconfirmed: ['node-3'] }))
  const unconfirmed = ['node-3']
  const path = '/v1/users/ada%40example'
  const ada = { name: 'ada@example', role: 'read', buckets: ['a', 'b'] }
  const created = await root('PUT', path, { role: 'read', buckets: ['b', 'a'], password })
  assert.deepEqual(created, { ...ada, unconfirmed, httpStatus: 201 })
  const users = [ada, { name: 'root', role: 'admin', buckets: null }].map((user) => ({
    ...user,
    etag: etagOfUser(harness.users.find(user.name)!),
  }))
  assert.deepEqual((await root('GET', '/v1/users'))['users'], users)
  assert.match(String((await root('PUT', path, { role: 'write' }))['detail']), /limited to some buckets/)
  const changed = await root('PUT', path, { role: 'write', buckets: null })
  assert.deepEqual(changed, { ...ada, role: 'write', buckets: null, unconfirmed, httpStatus: 200 })
  assert.equal((await clientOf(harness, basic(ada.name, password))('GET', '/version'))['httpStatus'], 200)

  const { token, id, createdAtMs, ...rest } = await root('POST', '/v1/tokens', { user: ada.name, description: 'CI' })
  assert.deepEqual(rest, { user: ada.name, description: 'CI', unconfirmed, httpStatus: 201 })
  const withToken = clientOf(harness, `Bearer ${token}`)
  const listed = { id, user: ada.name, description: 'CI', createdAtMs }
  assert.deepEqual((await withToken('GET', '/v1/tokens'))['tokens'], [listed])
  assert.deepEqual(((await root('GET', '/v1/tokens'))['tokens'] as unknown[]).slice(1), [listed])
  assert.deepEqual(await root('DELETE', `/v1/tokens/${id}`), { unconfirmed, httpStatus: 200 })
  assert.equal((await withToken('GET', '/version'))['code'], 'UNAUTHENTICATED')
  assert.equal((await root('DELETE', `/v1/tokens/${id}`))['code'], 'TOKEN_NOT_FOUND')

  assert.deepEqual(await root('DELETE', path), { unconfirmed, httpStatus: 200 })
  assert.equal((await root('DELETE', path))['code'], 'USER_NOT_FOUND')
  assert.equal((await root('DELETE', '/v1/users/root'))['code'], 'CONFLICT')
})

test('A user sets its own password and creates its own tokens, but not with a token (slow)', async () => {
  await using harness = await Harness.start()
  const root = clientOf(harness, `Bearer ${harness.users.add('root', 'admin').secret}`)
  const own = harness.users.add('ada', 'monitor', ['a'])
  const withToken = clientOf(harness, `Bearer ${own.secret}`)
  assert.equal((await withToken('PUT', '/v1/users/ada/password', { password }))['code'], 'FORBIDDEN')
  assert.equal((await withToken('POST', '/v1/tokens'))['code'], 'FORBIDDEN')

  assert.equal((await root('PUT', '/v1/users/ada/password', { password }))['httpStatus'], 200)
  const ada = clientOf(harness, basic('ada', password))
  assert.equal((await ada('PUT', '/v1/users/root/password', { password }))['code'], 'FORBIDDEN')
  assert.equal((await ada('POST', '/v1/tokens', { user: 'root' }))['code'], 'FORBIDDEN')
  assert.equal((await ada('DELETE', `/v1/tokens/${harness.users.tokens()[0]!.id}`))['code'], 'FORBIDDEN')
  assert.equal((await withToken('DELETE', `/v1/tokens/${own.id}`))['httpStatus'], 200)
  for (let count = 0; count < ClusterLimits.ownTokensMax; count++)
    assert.equal((await ada('POST', '/v1/tokens'))['user'], 'ada')
  assert.equal((await ada('POST', '/v1/tokens'))['code'], 'CONFLICT')

  assert.equal((await ada('PUT', '/v1/users/ada/password', { password: `${password}!` }))['httpStatus'], 200)
  assert.equal((await ada('GET', '/version'))['code'], 'UNAUTHENTICATED')
})

test('Invalid users are refused, and no refusal repeats a password or a token', async () => {
  await using harness = await Harness.start()
  const { secret } = harness.users.add('root', 'admin')
  const root = clientOf(harness, `Bearer ${secret}`)
  for (const [method, path, body, code, detail] of [
    ['PUT', '/v1/users/ada', { password }, 'UNPROCESSABLE', /needs role/],
    ['PUT', '/v1/users/ada', { role: 'owner', password }, 'UNPROCESSABLE', /monitor, read, write, admin/],
    ['PUT', '/v1/users/ada', { role: 'read', pasword: password }, 'UNPROCESSABLE', /did you mean 'password'/],
    ['PUT', '/v1/users/ada', { role: 'read', buckets: [], password }, 'UNPROCESSABLE', /list of 1 to/],
    ['PUT', '/v1/users/ada', { role: 'read', password: [password] }, 'UNPROCESSABLE', /password is not a text/],
    ['PUT', '/v1/users/ada', { role: 'read', password: `${password}\n` }, 'BAD_USER', /control/],
    ['PUT', '/v1/users/ada', { role: 'read' }, 'BAD_USER', /without a password/],
    ['PUT', '/v1/users/a%3Ab%FF', { role: 'read', password }, 'BAD_USER', /name of the user/],
    ['DELETE', `/v1/tokens/${secret}`, undefined, 'BAD_USER', /id of a token/],
  ] as const) {
    const problem = await root(method, path, body)
    assert.equal(problem['code'], code, String(detail))
    assert.match(String(problem['detail']), detail)
    for (const hidden of [password, secret]) assert.ok(!JSON.stringify(problem).includes(hidden), String(detail))
  }
  assert.equal(harness.users.all().length, 1)
})

/** Starts a server with the admin `root`, and `ada`, who has a token and a password. */
async function startWithAda(t: TestContext) {
  const harness = await Harness.start()
  t.after(() => harness[Symbol.asyncDispose]())
  const root = clientOf(harness, `Bearer ${harness.users.add('root', 'admin').secret}`)
  const token = harness.users.add('ada', 'read')
  await root('PUT', '/v1/users/ada/password', { password })
  const logIn = async (authorization: string) =>
    clientOf(harness, `Bearer ${(await clientOf(harness, authorization)('POST', '/v1/sessions'))['session']}`)
  return { harness, root, token, logIn }
}

test('A session follows the rights of its user, and ends with the credentials that created it (slow)', async (t) => {
  const { root, token, logIn } = await startWithAda(t)
  const sessions = [await logIn(basic('ada', password)), await logIn(`Bearer ${token.secret}`)]
  const rolesOf = () =>
    Promise.all(sessions.map((session) => session('GET', '/v1/me').then(({ role, code }) => role ?? code)))
  assert.deepEqual(await rolesOf(), ['read', 'read'])
  await root('PUT', '/v1/users/ada', { role: 'write' })
  assert.deepEqual(await rolesOf(), ['write', 'write'])
  await root('DELETE', `/v1/tokens/${token.id}`)
  assert.deepEqual(await rolesOf(), ['write', 'UNAUTHENTICATED'])
  await root('PUT', '/v1/users/ada/password', { password })
  assert.deepEqual(await rolesOf(), ['UNAUTHENTICATED', 'UNAUTHENTICATED'])
})

test('A session creates no credentials that outlast it (slow)', async (t) => {
  const session = await (await startWithAda(t)).logIn(basic('ada', password))
  assert.equal((await session('POST', '/v1/sessions'))['code'], 'FORBIDDEN')
  assert.equal((await session('POST', '/v1/tokens'))['code'], 'FORBIDDEN')
  assert.equal((await session('PUT', '/v1/users/ada/password', { password }))['code'], 'FORBIDDEN')
})

test('The hashes of a backup cannot sign a session, also after a restore (slow)', async (t) => {
  const { harness, root } = await startWithAda(t)
  const [{ passwordHash }] = (await root('GET', '/v1/backup/users'))['users'] as [{ passwordHash: string }]
  const claims = { name: 'ada', tokenId: undefined, expiresAtMs: Number.MAX_SAFE_INTEGER }
  const statusWith = async (hash: string) =>
    (await clientOf(harness, `Bearer ${signSession(claims, hash)}`)('GET', '/v1/me'))['httpStatus']
  assert.equal(await statusWith(harness.users.find('ada')!.passwordHash), 200)
  assert.equal(await statusWith(passwordHash), 401)
  assert.equal((await root('PUT', '/v1/backup/users/ada', { role: 'read', passwordHash }))['httpStatus'], 200)
  assert.equal(await statusWith(passwordHash), 401)
  assert.equal((await clientOf(harness, basic('ada', password))('GET', '/v1/me'))['httpStatus'], 200)
})

test('A store without users creates no session', async () => {
  await using harness = await Harness.start()
  assert.equal((await harness.json('POST', '/v1/sessions'))['code'], 'USER_NOT_FOUND')
})
