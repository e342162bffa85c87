/** Authentication on a real server: floods of guesses, revocation, and secrets. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { basic } from '../../server/auth/fake-users.ts'
import { statusesOf } from '../../server/http/http-harness.ts'
import { Load } from '../../support/load.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory, temporaryPath } from '../../support/temporary-directory.ts'
import { runProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import {
  type HttpResponse,
  pathOf,
  redisFlags,
  requestAt,
  ServerProcess,
  type StartOptions,
} from '../server-process.ts'

const password = 'plover-xyzzy-4711'
const root = { authorization: basic('root', password) }

async function startWithAdmin(directory: string, { flags = [], env = {} }: StartOptions = {}): Promise<ServerProcess> {
  const file = join(temporaryDirectory(), 'admin')
  writeFileSync(file, `root:${password}\n`, { mode: 0o600 })
  const server = await ServerProcess.start(directory, { env, flags: ['--shards', '2', '--admin-file', file, ...flags] })
  await server.untilServing()
  return server
}

/** Sends a request of the admin, which must succeed. */
async function manage(server: ServerProcess, method: string, path: string, body?: object): Promise<HttpResponse> {
  const type = body === undefined ? {} : { 'content-type': 'application/json' }
  const response = await server.request(method, path, body && JSON.stringify(body), { ...root, ...type })
  assert.ok(response.status < 300, response.body.toString())
  return response
}

async function createToken(server: ServerProcess, user: string): Promise<{ id: string; token: string }> {
  return JSON.parse((await manage(server, 'POST', '/v1/tokens', { user })).body.toString())
}

async function failuresOf(server: ServerProcess): Promise<number> {
  const metrics = (await manage(server, 'GET', '/metrics')).body.toString()
  return Number(/^sunwise_auth_failures_total (\d+)$/m.exec(metrics)![1])
}

test('a flood of wrong passwords delays neither durable writes nor the login of another user (slow)', async () => {
  // With two threads in the pool, a second hash at a time would leave none for the log.
  await using server = await startWithAdmin(temporaryPath(), { env: { UV_THREADPOOL_SIZE: '2' } })
  await manage(server, 'PUT', '/v1/users/ann', { role: 'write', password })
  const statuses = new Set<number | undefined>()
  const flood = new Load(200, async (client, count) => {
    const headers = { authorization: basic('root', `guess ${client} ${count}`) }
    const response = requestAt(server.ready.port, false, 'PUT', pathOf('stolen'), 'x', headers)
    statuses.add((await response.catch(() => undefined))?.status)
  })
  try {
    await until('guesses are refused', () => statuses.has(401), server.waiting())
    await manage(server, 'PUT', '/v1/users/bob', { role: 'read', password })
    // Hashes are the clock here, so that a slow machine changes nothing.
    const before = await failuresOf(server)
    const writes = 100
    for (let index = 0; index < writes; index++) {
      const headers = index % 2 === 0 ? root : { authorization: basic('ann', password) }
      const { status } = await server.request('PUT', `${pathOf(`key ${index}`)}?durability=sync`, 'value', headers)
      assert.ok(status < 300, `status ${status}`)
    }
    const hashes = (await failuresOf(server)) - before
    assert.ok(before > 0 && hashes < writes / 2, `${writes} writes took as long as ${hashes} hashes`)
    assert.deepEqual(
      [...statuses].filter((status) => status !== 401 && status !== 429),
      [],
    )
  } finally {
    await Promise.all([flood.stop(), server.kill()])
  }
})

test('revoking a token ends its use on open connections with pipelined requests (slow)', async (t) => {
  await using server = await startWithAdmin(temporaryPath())
  const [revoked, kept] = [await createToken(server, 'root'), await createToken(server, 'root')]
  const head = (method: string, key: string, token: string): string =>
    `${method} ${pathOf(key)} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${token}\r\n`
  const put = (key: string, token: string): string => `${head('PUT', key, token)}Content-Length: 1\r\n\r\nx`
  const get = (key: string, token: string): string => `${head('GET', key, token)}\r\n`
  // Enough connections to reach both threads.
  const connections = Array.from({ length: 8 }, () => {
    const socket = connect(server.ready.port, '127.0.0.1').setEncoding('latin1')
    t.after(() => socket.destroy())
    let received = ''
    socket.on('data', (text) => (received += text)).on('error', () => {})
    return async (requests: readonly string[]): Promise<number[]> => {
      const before = statusesOf(received).length
      socket.write(requests.join(''))
      await until('all responses arrive', () => statusesOf(received).length === before + requests.length)
      return statusesOf(received).slice(before)
    }
  })
  const sendOnAll = async (requests: readonly string[], expected: readonly number[]): Promise<void> => {
    for (const statuses of await Promise.all(connections.map((send) => send(requests))))
      assert.deepEqual(statuses, expected)
  }
  await sendOnAll([put('before', revoked.token), get('before', revoked.token)], [204, 200])
  await manage(server, 'DELETE', `/v1/tokens/${revoked.id}`)
  await sendOnAll(
    [
      get('before', revoked.token),
      get('before', kept.token),
      get('before', revoked.token),
      put('after', revoked.token),
    ],
    [401, 200, 401, 401],
  )
  assert.equal((await server.request('GET', pathOf('after'), undefined, root)).status, 404)
})

test('no password and no token appears in logs, responses, metrics, files or ps (slow)', async () => {
  const directory = temporaryPath()
  await using server = await startWithAdmin(directory, {
    flags: ['--peer', '127.0.0.1:0', '--insecure', ...redisFlags],
  })
  const { token } = await createToken(server, 'root')
  const wrong = `${password}!`
  const responses = [await manage(server, 'PUT', '/v1/users/ann', { role: 'read', password })]
  const send = async (...request: Parameters<ServerProcess['request']>): Promise<void> => {
    responses.push(await server.request(...request))
  }
  // Wrong credentials, and right ones in the wrong place.
  const headers = [basic('ann', password), basic('ann', wrong), basic(password, 'ann'), `Basic ${password}`]
  headers.push(`Bearer ${token}x`, token, `Bearer ${password}`)
  await Promise.all(headers.map((authorization) => send('PUT', pathOf('key'), 'x', { authorization })))
  await send('GET', `${pathOf('key')}?token=${token}`, undefined, root)
  await send('DELETE', `/v1/tokens/${token}`, undefined, root)
  await send('DELETE', `/v1/tokens/${token}`)
  const bodies = [`{"role":"read","password":${password}}`, `{"role":"read","password":["${password}"]}`]
  bodies.push(`{"role":"read","pasword":"${password}"}`, `{"role":"read","password":"${password}\\n"}`, password)
  for (const body of bodies) await send('PUT', '/v1/users/bob', body, { ...root, 'content-type': 'application/json' })
  for (const { status } of responses.slice(1)) assert.ok(status >= 400 && status < 500, `status ${status}`)
  for (const path of ['/v1/users', '/v1/tokens', '/v1/cluster', '/v1/ring', '/metrics'])
    responses.push(await manage(server, 'GET', path))
  using redis = await RespClient.connect(server.redisPort)
  assert.equal(await redis.call('AUTH', token), 'OK')
  const commands = [`AUTH ${password} ${wrong}`, `AUTH ann x ${password}`]
  commands.push(`HELLO 3 AUTH ${token}`, `HELLO 3 ${token}`, `HELLO ${token}`)
  commands.push(`HELLO 3 AUTH ann x ${password}`, `CONFIG SET requirepass ${password}`, `ACL SETUSER ann >${password}`)
  commands.push('SLOWLOG GET', 'CLIENT LIST', 'INFO all')
  const replies = await Promise.all(commands.map((line) => redis.call(...line.split(' '))))
  const ps = await runProcess(['ps', 'eww', '-o', 'args', '-p', String(server.pid)])
  assert.match(ps.stdout, /--admin-file/)
  server.signal('SIGTERM')
  await once(server.child, 'close')

  const shown = [server.stdout, server.stderr, ps.stdout, JSON.stringify(replies)]
  shown.push(...responses.map((response) => `${JSON.stringify(response.headers)} ${response.body}`))
  const files = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name !== 'reserve')
    .map((entry) => readFileSync(join(entry.parentPath, entry.name)))
  assert.ok(files.some((file) => file.includes('$scrypt$')))
  // Errors shorten what they quote, so search for parts.
  for (const secret of [password.slice(0, 8), token.slice(-43, -33), root.authorization.slice(6)]) {
    for (const text of shown) assert.ok(!text.includes(secret), text)
    assert.ok(!files.some((file) => file.includes(secret)))
  }
  for (const text of shown) assert.doesNotMatch(text, /\$scrypt\$/)
})
