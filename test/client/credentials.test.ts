import assert from 'node:assert/strict'
import { copyFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { runCommandLine } from '../../src/cli/program.ts'
import { type ConnectOptions, connect } from '../../src/client/connect.ts'
import { authorizationOf, type Credentials, type Environment } from '../../src/client/credentials.ts'
import { FakeTerminal } from '../cli/fake-terminal.ts'
import { createCertificate, pemOf } from '../support/certificates.ts'
import { rejectsWith } from '../support/errors.ts'
import { listen } from '../support/listen.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { FakeServer } from './fake-server.ts'

const secret = 'hunter2'
const secretFile = join(temporaryDirectory(), 'secret')
writeFileSync(secretFile, `${secret}\r\n`)
const bearer = `Bearer ${secret}`
const basic = (pair = `ada:${secret}`): string => `Basic ${Buffer.from(pair).toString('base64')}`

function assertNoSecret(value: unknown): void {
  const shown = inspect(value, { depth: 20, showHidden: true })
  assert.ok(!shown.includes(secret) && !shown.includes(basic().slice(6)), shown)
}

test('Credentials come from options, files, the URL, and else from the environment', () => {
  const other = { SUNWISE_TOKEN: 'other', SUNWISE_USER: 'other' }
  const cases: [string, Credentials, Environment, string | undefined][] = [
    ['', {}, {}, undefined],
    ['', { token: secret }, other, bearer],
    ['', { tokenFile: secretFile }, other, bearer],
    ['', { user: 'ada', password: secret }, other, basic()],
    ['', { user: 'ada', passwordFile: secretFile }, other, basic()],
    ['', { user: 'ada' }, { ...other, SUNWISE_PASSWORD: secret }, basic()],
    ['ada:p%40ss%20%C3%BC:x@', {}, other, basic('ada:p@ss ü:x')],
    ['ada@', { password: secret }, other, basic()],
    ['', {}, { SUNWISE_TOKEN: `${secret}\r`, SUNWISE_USER: 'ada', SUNWISE_PASSWORD: 'other' }, bearer],
    ['', {}, { SUNWISE_TOKEN_FILE: secretFile }, bearer],
    ['', {}, { SUNWISE_USER: 'ada', SUNWISE_PASSWORD_FILE: secretFile }, basic()],
    ['', {}, { SUNWISE_USER: 'account-of-a-dockerfile' }, undefined],
  ]
  for (const [inUrl, given, environment, expected] of cases) {
    assert.equal(authorizationOf(new URL(`http://${inUrl}x`), given, environment), expected, inspect(given))
  }
})

test('connect() refuses wrong credentials and endpoints without showing a secret', () => {
  const cases: Partial<ConnectOptions>[] = [
    { token: `${secret}\r\nX-Other: 1` },
    { token: secret, user: 'ada' },
    { tokenFile: secret },
    { user: `ada:${secret}` },
    { user: 'ada' },
    { password: secret },
    { token: [secret] as never },
    { ca: secretFile, endpoints: ['https://x'] },
    { ca: secretFile },
    ...[`ftp://a:${secret}@x`, `http://a:${secret}/@x:y?`, `a:${secret}@x`, `http://x/?token=${secret}`].map(
      (endpoint) => ({ endpoints: [endpoint] }),
    ),
  ]
  for (const options of cases) {
    assert.throws(
      () => connect({ endpoints: ['http://x'], ...options }),
      (error: { code: string }) => {
        assertNoSecret(error)
        return error.code === 'BAD_CONFIG'
      },
      inspect(options),
    )
  }
})

test('Client logs in with every request, and does not retry the 401 or 403 of a proxy', async () => {
  await using server = await FakeServer.start()
  await using client = connect({ endpoints: [server.origin.replace('//', `//ada:${secret}@`)] })
  await client.put('k', 'v')
  await client.list().next()
  assert.deepEqual(
    server.requests.map(({ headers }) => headers.authorization),
    [basic(), basic()],
  )
  for (const [status, code] of [
    [401, 'UNAUTHENTICATED'],
    [403, 'FORBIDDEN'],
  ] as const) {
    server.requests.length = 0
    server.intercept = (_, response) => {
      response.writeHead(status, { 'content-type': 'text/html' }).end('<h1>No</h1>')
      return true
    }
    await rejectsWith(client.put('k', 'v'), code, 'none')
    assertNoSecret([client, client.bucket('b'), await client.get('k').catch((error: unknown) => error)])
    assert.equal(server.requests.length, 2)
  }
})

test('The command line logs in with flags, variables or the URL, and prints no secret', async () => {
  await using server = await FakeServer.start()
  const run = async (words: readonly string[], environment: Environment = {}): Promise<number> => {
    const terminal = new FakeTerminal()
    Object.assign(terminal.environment, { SUNWISE_ENDPOINT: server.origin }, environment)
    const code = await runCommandLine(['put', 'k', 'v', ...words], terminal, { startServer: () => assert.fail() })
    assertNoSecret([terminal.output, terminal.errorText])
    return code
  }
  const cases: [readonly string[], Environment, string][] = [
    [[], { SUNWISE_TOKEN: secret }, bearer],
    [['--token-file', secretFile], { SUNWISE_USER: 'account' }, bearer],
    [['--user', 'ada'], { SUNWISE_PASSWORD: secret, SUNWISE_TOKEN_FILE: secretFile }, basic()],
    [['--user', 'ada', '--password-file', secretFile], {}, basic()],
    [['--endpoint', server.origin.replace('//', `//ada:${secret}@`)], {}, basic()],
  ]
  for (const [words, environment, expected] of cases) {
    assert.equal(await run(words, environment), 0)
    assert.equal(server.requests.at(-1)!.headers.authorization, expected)
  }
  for (const words of [[`--token=${secret}`], ['--password', secret], ['--endpoint', `http://a:${secret}@x:y`]]) {
    assert.equal(await run(words), 2)
  }
})

test('The client reads a replaced token or password file after a 401, and no call fails', async (t) => {
  const file = join(temporaryDirectory(t), 'secret')
  for (const [credentials, accepted] of [
    [{ tokenFile: file }, bearer],
    [{ user: 'ada', passwordFile: file }, basic()],
  ] as const) {
    await using server = await FakeServer.start()
    server.intercept = ({ headers }, response) => {
      if (headers.authorization !== accepted) response.writeHead(401).end()
      return response.writableEnded
    }
    writeFileSync(file, 'revoked')
    await using store = connect({ endpoints: [server.origin], ...credentials })
    await rejectsWith(store.put('key', 'value'), 'UNAUTHENTICATED')
    rmSync(file)
    await rejectsWith(store.put('key', 'value'), 'UNAUTHENTICATED')
    assert.equal(server.requests.length, 2, 'The same credentials are not tried again')
    writeFileSync(file, secret)
    await Promise.all(['a', 'b', 'c'].map((key) => store.put(key, 'value')))
    assert.equal(server.values.size, 3)
  }
})

test('The client reads a replaced authority when it cannot verify a certificate (slow)', async (t) => {
  const old = await createCertificate(temporaryDirectory(t), 'db1')
  const current = await createCertificate(temporaryDirectory(t), 'db1')
  const server = createServer(pemOf(current), (_, response) => response.writeHead(403).end())
  await listen(server)
  t.after(() => server.close())
  await using store = connect({
    endpoints: [`https://127.0.0.1:${(server.address() as AddressInfo).port}`],
    ca: old.authority,
  })
  await rejectsWith(store.get('key'), 'BAD_CONFIG')
  copyFileSync(current.authority, old.authority)
  await rejectsWith(store.get('key'), 'FORBIDDEN')
})
