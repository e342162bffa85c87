/** Requests that were too large, or were dropped after a close, are counted for the operator. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { pauseMsMin } from '../../../src/base/pause-monitor.ts'
import { rowsContentType } from '../../../src/cluster/bulk/rows.ts'
import { ConnectionLimits, Limits } from '../../../src/config.ts'
import { until } from '../../support/wait.ts'
import { refusalsIn } from '../counted-refusals.ts'
import { testEveryPath } from './every-path.ts'
import { Harness, limitsFor, statusesOf } from './http-harness.ts'

const headers = { 'Content-Type': 'application/json' }
const raw = (start: string, body = '', fields = ''): string =>
  `${start} HTTP/1.1\r\nHost: localhost\r\n${fields}Content-Length: ${body.length}\r\n\r\n${body}`
const announcing = (start: string, fields = ''): string => raw(start, '', fields).replace(': 0', ': 999999999')

testEveryPath('HTTP refusals: a value, key, batch or transaction that is too large counts (slow)', async (start) => {
  await using harness = await start({ limits: limitsFor(1000) })
  harness.addStrongBucket()
  const large = { op: 'put', key: 'k', value: 'x'.repeat(1001) }
  const longKey = 'k'.repeat(Limits.keyBytesMax + 1)
  const post = (path: string, operations: readonly object[]) =>
    harness.call('POST', path, { headers, body: JSON.stringify(operations) })
  await harness.call('PUT', '/v1/kv/default/k', { body: large.value })
  await harness.call('GET', `/v1/kv/default/${longKey}`)
  await harness.call('DELETE', `/v1/kv/none/${'k'.repeat(ConnectionLimits.targetCharactersMax)}`)
  await post('/v1/batch/default', [large, { op: 'get', key: longKey }, { op: 'get', key: 'k' }])
  await post('/v1/batch/strong', Array(Limits.batchOperationsMax + 1).fill({ op: 'get', key: 'k' }))
  await post('/v1/transaction/strong', [large])
  // Other errors and successes do not count.
  await harness.call('GET', '/v1/kv/default/%zz')
  await harness.call('PUT', '/v1/kv/default/k', { body: 'v' })
  assert.deepEqual(refusalsIn(harness.counterMemory)(), {
    'too_large put default': 1,
    'too_large get default': 1,
    'too_large delete': 1,
    'too_large batch default': 2,
    'too_large batch strong': 1,
    'too_large transaction strong': 1,
  })
})

test('HTTP refusals: an announced body counts only with credentials, and the page of a restore never', async () => {
  await using harness = await Harness.start()
  const login = `Authorization: Bearer ${harness.users.add('ann', 'admin').secret}\r\n`
  for (const [request, status] of [
    [announcing('PUT /v1/kv/default/k'), 401],
    [raw(`GET /v1/kv/default/${'k'.repeat(ConnectionLimits.targetCharactersMax)}`), 414],
    [announcing('POST /v1/rows/default', `${login}Content-Type: ${rowsContentType}\r\n`), 413],
    [announcing('PUT /v1/kv/default/k', login), 413],
  ] as const) {
    const text = await harness.raw([request], { enough: (text) => text.includes('}') })
    assert.deepEqual(statusesOf(text), [status])
  }
  assert.deepEqual(refusalsIn(harness.counterMemory)(), { 'too_large put default ann': 1 })
})

testEveryPath(
  'HTTP refusals: the pipelined writes that are dropped after a close count as one (slow)',
  async (start) => {
    for (const close of ['end', 'reset']) {
      await using harness = await start()
      const refusals = refusalsIn(harness.counterMemory)
      const batch = (op: string): string =>
        raw(
          'POST /v1/batch/default',
          JSON.stringify(Array(2).fill({ op, key: 'k' })),
          'Content-Type: application/json\r\n',
        )
      const pair = raw('PUT /v1/kv/default/k', 'v') + raw('GET /v1/kv/default/k')
      const text = harness.onPath(pair.repeat(100) + batch('get') + batch('delete') + raw('DELETE /v1/kv/default/k'))
      const accepted = harness.nextSocket()
      const { socket, tcp } = harness.connectWithTcp()
      harness.router.holding = true
      socket
        .on('error', () => {})
        .resume()
        .write(text)
      const served = await accepted
      await until('the first write starts', () => harness.router.writes === 1 && served.bytesRead >= text.length)
      // A client that closes its side sooner cannot have timed out, so its requests may still run.
      await delay(pauseMsMin)
      if (close === 'end') socket.end()
      else tcp.resetAndDestroy()
      await until('the server notices', () => served.destroyed || served.readableEnded)
      harness.router.holding = false
      for (const respond of harness.router.held.splice(0)) respond()
      await until('the connection closes', () => harness.server.connections === 0)
      await until('the input is counted', () => harness.options.admission.buffers.used === 0)
      assert.deepEqual(refusals(), { 'dropped put default': 1 }, close)
    }
  },
  { tls: false },
)

test('HTTP refusals: the unread input of a closed connection counts once if it has a permitted write', async () => {
  await using harness = await Harness.start()
  const loginOf = (name: string, role: 'read' | 'admin'): string =>
    `Authorization: Bearer ${harness.users.add(name, role).secret}\r\n`
  const [ann, bob] = [loginOf('ann', 'admin'), loginOf('bob', 'read')]
  const get = raw('GET /v1/kv/default/k', '', ann)
  const remove = (login: string): string => raw('DELETE /v1/kv/default/k', '', login)
  const cases: [unread: string, counted: Record<string, number>][] = [
    [get.repeat(3), {}],
    [remove(bob), {}],
    [get + remove(ann).repeat(3), { 'dropped delete default ann': 1 }],
    [get.repeat(700) + remove(ann), { 'dropped delete default ann': 1 }],
    [raw('PUT http://localhost/v1/kv/default/k', 'v', ann), { 'dropped put default ann': 1 }],
    [raw('POST /v1/batch/default', '[{"op":"delete","key":"k"}]', ann), { 'dropped batch default ann': 1 }],
  ]
  for (const [unread, counted] of cases) {
    const refusals = refusalsIn(harness.counterMemory)
    // A batch runs alone, so nothing behind it is parsed.
    const text = raw('POST /v1/batch/default', '[{"op":"get","key":"k"}]', `${ann}Content-Type: application/json\r\n`)
    const accepted = harness.nextSocket()
    const { socket, tcp } = harness.connectWithTcp()
    harness.router.holding = true
    socket.on('error', () => {}).write(text + unread)
    const served = await accepted
    await until('all is read', () => harness.router.held.length > 0 && served.bytesRead === (text + unread).length)
    tcp.resetAndDestroy()
    await until('the server notices', () => served.closed)
    for (const respond of harness.router.held.splice(0)) respond()
    await until('the input is counted', () => harness.options.admission.buffers.used === 0)
    assert.deepEqual(refusals(), counted, unread.slice(0, 40))
  }
})
