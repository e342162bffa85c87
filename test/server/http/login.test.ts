/** What a connection may do before its login. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConnectionLimits } from '../../../src/config.ts'
import { PauseDetector } from '../../../src/server/pause-detector.ts'
import { until } from '../../support/wait.ts'
import { Harness, limitsFor, problemCodeOf, statusesOf } from './http-harness.ts'

const request = (start: string, ...fields: string[]): string =>
  [`${start} HTTP/1.1`, 'Host: localhost', ...fields, '', ''].join('\r\n')

test('A few empty lines before a request are skipped, and more close the connection', async () => {
  await using harness = await Harness.start()
  const get = request('GET /v1/kv/default/k', 'Connection: close')
  assert.deepEqual(statusesOf(await harness.raw(['\r\n'.repeat(ConnectionLimits.emptyLinesMax) + get])), [404])
  for (const line of ['\n', '\r\n', '\r']) {
    const text = await harness.raw([line.repeat(100) + get])
    assert.deepEqual([statusesOf(text), problemCodeOf(text)], [[400], 'BAD_REQUEST'])
  }
})

test('The body behind credentials stays in the socket until they are checked', async (context) => {
  await using harness = await Harness.start()
  const { secret } = harness.users.add('root', 'admin')
  const { authenticator } = harness.options
  const known = context.mock.method(authenticator, 'known', () => undefined)
  const verify = context.mock.method(authenticator, 'verify', () => {})
  const accepted = harness.nextSocket()
  const put = request('PUT /v1/kv/default/k', `Authorization: Bearer ${secret}`, 'Content-Length: 1000000')
  const response = harness.raw([put + 'x'.repeat(1_000_000)], { enough: (text) => text.includes('\r\n\r\n') })
  const socket = await accepted
  await until('the check has begun', () => verify.mock.callCount() === 1 && socket.readableLength > 0)
  assert.ok(socket.isPaused() && socket.bytesRead <= 2 * 65_536, `${socket.bytesRead} bytes`)
  const check = verify.mock.calls[0]!.arguments
  known.mock.restore()
  verify.mock.restore()
  authenticator.verify(check[0]!, check[1], check[2]!)
  assert.deepEqual(statusesOf(await response), [204])
})

test('A connection without a login is closed in time, and a health check does not wait for that (slow)', async () => {
  await using harness = await Harness.start({
    limits: { ...limitsFor(1000), loginMs: 1000 },
    timeouts: { checkMs: 20 },
  })
  harness.users.add('root', 'admin')
  assert.match(await harness.raw([request('GET /healthz')]), /^HTTP\/1.1 200 .*Connection: close/s)
  assert.deepEqual(statusesOf(await harness.raw([request('GET /v1/status')])), [401])
})

test('Logins go on while the thread catches up after a pause, and writes wait', async (context) => {
  await using harness = await Harness.start()
  const authorization = `Authorization: Bearer ${harness.users.add('root', 'admin').secret}`
  context.mock.method(PauseDetector.prototype, 'poll', function (this: PauseDetector) {
    this.isCatchingUp = true
  })
  for (const bytes of [10, 100_000]) {
    const socket = harness.connect().on('error', () => {})
    context.after(() => socket.destroy())
    socket.write(request('PUT /v1/kv/default/k', authorization, `Content-Length: ${bytes}`) + 'x'.repeat(bytes))
  }
  await until('both have logged in', () => harness.options.admission.connections.heldBy('root') === 2)
  assert.equal(harness.requests(), 0)
})

test('A user with its share of the connections gets OVERLOADED on a further one', async (context) => {
  await using harness = await Harness.start({ limits: { ...limitsFor(1000), connectionsMax: 4 } })
  const get = (user: string): string =>
    request('GET /v1/kv/default/k', `Authorization: Bearer ${harness.users.add(user, 'admin').secret}`)
  const [mallory, alice] = [get('mallory'), get('alice')]
  for (let count = 0; count < 3; count++) {
    const socket = harness.connect()
    context.after(() => socket.destroy())
    socket.on('error', () => {}).write(mallory)
  }
  await until('three have logged in', () => harness.requests() === 3)
  assert.equal(problemCodeOf(await harness.raw([mallory])), 'OVERLOADED')
  await until('it is closed', () => harness.server.connections === 3)
  assert.deepEqual(statusesOf(await harness.raw([alice], { enough: () => true })), [404])
})
