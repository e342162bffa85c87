/** The `Authorization` header and the authenticator behind it, without a server. */
import assert from 'node:assert/strict'
import { createHook } from 'node:async_hooks'
import { randomBytes, scryptSync } from 'node:crypto'
import { text } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { getHeapSnapshot } from 'node:v8'
import { ConnectionLimits } from '../../../../src/config.ts'
import type { AuthenticatorOptions } from '../../../../src/server/auth/authenticator.ts'
import { loginRequestsMax } from '../../../../src/server/auth/authenticator.ts'
import { Caller } from '../../../../src/server/auth/caller.ts'
import { decoyHash, hashPassword } from '../../../../src/server/auth/passwords.ts'
import { createLoginMemory } from '../../../../src/server/auth/verified-passwords.ts'
import { acceptedHeaderMs, HttpCredentials } from '../../../../src/server/http/parsing/credentials.ts'
import { authenticatorOf, basic, FakeUsers } from '../../auth/fake-users.ts'

const here = '10.0.0.1'
const elsewhere = '10.0.0.2'
const password = 'pässword: 秘密'
const ann = basic('ann', password)

/** Returns a hash with the lowest cost. */
function cheapHash(plain: string): string {
  const salt = randomBytes(16)
  const parts = [salt, scryptSync(plain, salt, 32, { N: 2, r: 1, p: 1 })].map((bytes) => bytes.toString('base64'))
  return `$scrypt$ln=1,r=1,p=1$${parts.join('$').replaceAll('=', '')}`
}

/** Resolves with the name of the caller, or with the error code. */
function logIn(credentials: HttpCredentials, header: string | undefined, address = here): Promise<string> {
  return new Promise((resolve) =>
    credentials.verify(header, address, (error, caller) => resolve(error?.code ?? caller!.name)),
  )
}

/** Returns a store with the admin `root`, who has a token, and `ann`, who has a password. */
function setUp(t: TestContext, options: Partial<AuthenticatorOptions> = {}) {
  const users = new FakeUsers()
  const token = users.add('root', 'admin')
  users.apply({ type: 'putUser', name: 'ann', role: 'write', passwordHash: cheapHash(password) })
  const counts = { hashes: 0, failures: 0 }
  const hook = createHook({ init: (_id, type) => type === 'SCRYPTREQUEST' && counts.hashes++ }).enable()
  t.after(() => hook.disable())
  const authenticator = authenticatorOf(users, { onFailure: () => counts.failures++, ...options })
  return { users, token, counts, authenticator, credentials: new HttpCredentials(authenticator) }
}

test('a store without users is open only where that is allowed, and only until it has a user', async () => {
  const users = new FakeUsers()
  const open = new HttpCredentials(authenticatorOf(users))
  const closed = new HttpCredentials(authenticatorOf(users, { allowsOpenStore: false }))
  for (const header of [undefined, 'Bearer x']) {
    assert.equal(open.known(header, here), Caller.anonymous)
    assert.equal(await logIn(closed, header), 'UNAUTHENTICATED')
  }
  users.add('root', 'admin')
  for (const header of [undefined, 'Bearer x']) assert.equal(await logIn(open, header), 'UNAUTHENTICATED')
})

test('a token is known at its first use, and no longer once it is revoked', (t) => {
  const { users, token, credentials } = setUp(t)
  const caller = credentials.known(`Bearer ${token.secret}`, here)
  assert.equal(caller?.name, 'root')
  assert.equal(credentials.known(`Bearer ${token.secret}`, elsewhere), caller)
  assert.equal(credentials.known(`bEARER  ${token.secret}`, here)?.name, 'root')
  assert.equal(credentials.known(`Bearer ${token.secret.slice(0, -43)}${'A'.repeat(43)}`, here), undefined)
  users.apply({ type: 'revokeToken', id: token.id })
  assert.equal(credentials.known(`Bearer ${token.secret}`, here), undefined)
})

test('a malformed header is refused without a hash, and the error does not repeat it', (t) => {
  const { credentials, counts, token } = setUp(t)
  const encoded = (bytes: string): string => `Basic ${Buffer.from(bytes, 'latin1').toString('base64')}`
  const headers = ['', 'Bearer', token.secret, `Token ${token.secret}`, `Bearer ${token.secret} x`, `${ann}!`]
  headers.push(encoded('no colon'), encoded('ann:\xff'), basic('ann', 'x'.repeat(1000)))
  const errors = new Set<string>()
  for (const header of headers) credentials.verify(header, here, (error) => errors.add(String(error)))
  assert.equal(errors.size, 1)
  assert.match([...errors][0]!, /is malformed/)
  assert.equal(counts.hashes, 0)
})

test('64 logins at once cost one hash, also on several threads and from several addresses', async (t) => {
  const memory = createLoginMemory()
  const { users, credentials, counts } = setUp(t, { memory })
  const threads = [credentials, new HttpCredentials(authenticatorOf(users, { memory }))]
  const logins = Array.from({ length: 64 }, (_, index) => logIn(threads[index % 2]!, ann, `10.0.0.${index % 3}`))
  assert.deepEqual(new Set(await Promise.all(logins)), new Set(['ann']))
  assert.equal(credentials.known(ann, here)?.name, 'ann')
  assert.deepEqual(counts, { hashes: 1, failures: 0 })
  assert.equal(Buffer.from(memory).includes(password), false)
})

test('a verified password gives another address no quick way to test guesses', async (t) => {
  const { credentials } = setUp(t)
  assert.equal(await logIn(credentials, ann), 'ann')
  assert.equal(credentials.known(ann, here)?.name, 'ann')
  assert.equal(credentials.known(ann, elsewhere), undefined)
})

test('a change of users applies to the next request, and other users stay logged in', async (t) => {
  const { users, credentials, counts } = setUp(t)
  await logIn(credentials, ann)
  users.add('bob', 'read')
  assert.equal(credentials.known(ann, here)?.may('write'), true)
  users.apply({ type: 'putUser', name: 'ann', role: 'read' })
  assert.equal(credentials.known(ann, here)?.may('write'), false)
  assert.equal(counts.hashes, 1)
  users.apply({ type: 'setPassword', name: 'ann', passwordHash: cheapHash('another one') })
  assert.equal(await logIn(credentials, ann), 'UNAUTHENTICATED')
  assert.equal(await logIn(credentials, basic('ann', 'another one')), 'ann')
  users.apply({ type: 'deleteUser', name: 'ann' })
  assert.equal(credentials.known(basic('ann', 'another one'), here), undefined)
})

test('a password that changes during its check is refused', async (t) => {
  const { users, credentials } = setUp(t)
  const login = logIn(credentials, ann)
  users.apply({ type: 'setPassword', name: 'ann', passwordHash: cheapHash('another one') })
  assert.equal(await login, 'UNAUTHENTICATED')
})

test('an unknown user costs the same hash, and gets the same error, as a wrong password (slow)', async (t) => {
  const costOf = (hash: string): string | undefined => hash.split('$')[2]
  assert.equal(costOf(decoyHash), costOf(await hashPassword(password)))
  const { credentials, counts } = setUp(t)
  const errorOf = (name: string) => new Promise((done) => credentials.verify(basic(name, 'guess'), here, done))
  assert.deepEqual(await errorOf('nobody'), await errorOf('ann'))
  assert.deepEqual(counts, { hashes: 2, failures: 2 })
})

test('wrong credentials are counted, and refused after a delay that grows (slow)', async (t) => {
  const { credentials, counts } = setUp(t)
  for (const [failures, header] of [basic('ann', 'one'), 'Bearer two', basic('ann', 'three')].entries()) {
    const startedMs = performance.now()
    assert.equal(await logIn(credentials, header), 'UNAUTHENTICATED')
    assert.ok(performance.now() - startedMs > 0.8 * ConnectionLimits.loginDelayMsMin * 2 ** failures)
  }
  assert.equal(await logIn(credentials, basic('ann', 'three')), 'UNAUTHENTICATED')
  assert.deepEqual(counts, { hashes: 2, failures: 4 })
  assert.equal(await logIn(credentials, ann), 'ann')
})

test('a flood of guesses locks nobody out, also from the same address and across a change of users (slow)', async (t) => {
  const { users, credentials, counts } = setUp(t)
  users.apply({ type: 'putUser', name: 'bob', role: 'read', passwordHash: cheapHash('of bob') })
  await logIn(credentials, ann)
  const guesses = Array.from({ length: 2000 }, (_, guess) => logIn(credentials, basic('ann', `guess ${guess}`)))
  users.add('carl', 'read')
  assert.equal(credentials.known(ann, here)?.name, 'ann')
  const first = [logIn(credentials, ann, elsewhere), logIn(credentials, basic('bob', 'of bob'))]
  assert.deepEqual(await Promise.all(first), ['ann', 'bob'])
  assert.ok(counts.failures < 10, `${counts.failures} guesses went first`)
  assert.deepEqual(new Set(await Promise.all(guesses)), new Set(['UNAUTHENTICATED', 'TOO_MANY_LOGINS']))
  assert.ok(counts.failures <= ConnectionLimits.loginsWaitingMax + 1)
})

test('copies of one guess are limited, and keep no other login out', async (t) => {
  const { credentials } = setUp(t)
  const guesses = Array.from({ length: loginRequestsMax + 1 }, () => logIn(credentials, basic('ann', 'guess')))
  assert.equal(await logIn(credentials, ann, elsewhere), 'ann')
  assert.deepEqual((await Promise.all(guesses)).slice(-2), ['UNAUTHENTICATED', 'TOO_MANY_LOGINS'])
})

test('an authenticator with a sole token accepts nothing else, even if the store is open', (t) => {
  const { authenticator, token: ofRoot } = setUp(t)
  for (const real of [authenticator, authenticatorOf(new FakeUsers())]) {
    const sole = real.withSoleToken('default')
    const credentials = new HttpCredentials(sole.authenticator)
    const caller = credentials.known(`Bearer ${sole.token}`, here)
    assert.deepEqual([caller?.may('write', 'default'), caller?.may('read', 'other')], [true, false])
    for (const header of [undefined, `Bearer ${ofRoot.secret}`])
      assert.equal(credentials.known(header, here), undefined)
    assert.equal(real.known({ type: 'token', token: sole.token }, here), undefined)
  }
})

test('a password that is no longer in use is not in a heap snapshot (nightly)', async (t) => {
  const { users, credentials, counts } = setUp(t)
  const bytes = randomBytes(12)
  const header = (): string => basic('ann', bytes.toString('hex'))
  const isInHeap = async (): Promise<boolean> => {
    const heap = await text(getHeapSnapshot())
    return heap.includes(header()) || heap.includes(bytes.toString('hex'))
  }
  users.apply({ type: 'setPassword', name: 'ann', passwordHash: cheapHash(bytes.toString('hex')) })
  assert.equal(await logIn(credentials, header()), 'ann')
  assert.equal(credentials.known(header(), here)?.name, 'ann')
  // Timers run in order, so the one that clears the accepted headers runs first.
  await new Promise((resolve) => setTimeout(resolve, acceptedHeaderMs + 1))
  const { hashes } = counts
  assert.equal(await isInHeap(), false)
  assert.equal(await logIn(credentials, header()), 'ann')
  assert.equal(counts.hashes, hashes)
})
