/** The client and the commands send no secret in clear to another machine, unless that is allowed. */
import assert from 'node:assert/strict'
import dns from 'node:dns'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type ConnectOptions, connect } from '../../src/client/connect.ts'
import { Endpoint } from '../../src/client/endpoint.ts'
import { sunwise } from '../cli/run-command.ts'
import { hasCode } from '../support/errors.ts'
import { listen } from '../support/listen.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { patient } from '../support/wait.ts'

const secret = 'hunter2hunter2'
const secretFile = join(temporaryDirectory(), 'secret')
writeFileSync(secretFile, secret)
const refusal = /in clear.*insecure/

/** Starts a server on loopback that refuses everything, under a name that looks like another machine. */
async function remoteServer(t: TestContext): Promise<{ readonly address: string; readonly received: string[] }> {
  const { lookup } = dns
  t.mock.method(dns, 'lookup', (_name: string, ...rest: unknown[]) =>
    Reflect.apply(lookup, dns, ['127.0.0.1', ...rest]),
  )
  const received: string[] = []
  const server = createServer((socket) => {
    socket.on('error', () => {})
    socket.once('data', (bytes) => {
      received.push(String(bytes))
      const isHttp = String(bytes).includes('HTTP/1.1')
      socket.end(isHttp ? 'HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\nconnection: close\r\n\r\n' : '-WRONGPASS\r\n')
    })
  })
  const port = await listen(server)
  t.after(() => server.close())
  return { address: `db.invalid:${port}`, received }
}

test('connect() refuses credentials for http:// on another machine, unless it is insecure', async (t) => {
  const { address, received } = await remoteServer(t)
  const url = `http://${address}`
  const refused: ConnectOptions[] = [
    { endpoints: [url], token: secret },
    { endpoints: [url], tokenFile: secretFile, insecure: false },
    { endpoints: [url], user: 'ada', passwordFile: secretFile },
    { endpoints: [`http://ada:${secret}@${address}`] },
    { endpoints: ['http://127.0.0.1:9', url], token: secret },
  ]
  for (const options of refused) assert.throws(() => connect(options).close(), hasCode('BAD_CONFIG', refusal))
  const insecure = 'false' as unknown as boolean
  assert.throws(() => connect(url, { token: secret, insecure }).close(), hasCode('BAD_CONFIG'))
  assert.equal(received.length, 0)

  await using client = connect(url, { token: secret, insecure: true, ...patient })
  await assert.rejects(client.get('key'))
  assert.ok(received.some((text) => text.includes(secret)))
})

test('An endpoint takes credentials with TLS, on this machine, or with SUNWISE_INSECURE', () => {
  // An endpoint connects only for a request.
  const create = (url: string, environment: Record<string, string> = {}) =>
    new Endpoint(url, 1, {}, { SUNWISE_TOKEN: secret, ...environment })
  const local = ['localhost', 'LOCALHOST', '127.0.0.1', '127.8.9.1', '[::1]', '[::ffff:127.0.0.1]', '0.0.0.0', '[::]']
  for (const host of local) assert.doesNotThrow(() => create(`http://${host}`), host)
  for (const host of ['192.0.2.1', '[2001:db8::1]', '[::ffff:192.0.2.1]', '127.0.0.1.invalid', 'localhost.invalid']) {
    assert.throws(() => create(`http://${host}`), refusal, host)
    assert.throws(() => create(`http://${host}`, { SUNWISE_INSECURE: 'false' }), refusal, host)
    assert.doesNotThrow(() => create(`http://${host}`, { SUNWISE_INSECURE: 'true' }), host)
    assert.doesNotThrow(() => create(`https://${host}`), host)
    assert.doesNotThrow(() => new Endpoint(`http://${host}`, 1, {}, {}), host)
  }
})

test('Commands send a login or a new password in clear only with --insecure', async (t) => {
  const { address, received } = await remoteServer(t)
  const at = `--endpoint http://${address}`
  const cases: [string, Record<string, string>][] = [
    [`get key ${at} --token-file ${secretFile}`, {}],
    [`status ${at}`, { SUNWISE_TOKEN: secret }],
    [`backup create - ${at}`, { SUNWISE_USER: 'ada', SUNWISE_PASSWORD: secret }],
    [`bucket list --endpoint http://ada:${secret}@${address}`, {}],
    [`user password ada ${at}`, {}],
    [`user add ada --role read ${at}`, {}],
    [`import redis://:${secret}@${address}/0 --bucket default --dry-run`, {}],
    [`import redis://${address}/0 --bucket default --dry-run`, { REDISCLI_AUTH: secret }],
  ]
  for (const [line, environment] of cases) {
    received.length = 0
    const { code, errors } = await sunwise(line, secret, environment)
    assert.match(errors, refusal, line)
    assert.deepEqual([code, received, errors.includes(secret)], [2, [], false], line)
    assert.doesNotMatch((await sunwise(`${line} --insecure`, secret, environment)).errors, refusal, line)
    assert.notDeepEqual(received, [], line)
  }
})
