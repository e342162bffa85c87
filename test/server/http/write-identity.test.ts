/** What the front end tells the router about a write: its ids, and whether its client is there. */
import assert from 'node:assert/strict'
import type { WriteOperation, WriteRequestOptions } from '../../../src/model/requests.ts'
import { until } from '../../support/wait.ts'
import { testEveryPath } from './every-path.ts'

const path = '/v1/kv/default/k'
const json = { 'Content-Type': 'application/json' }

const identityOf = (options: unknown): unknown[] => {
  const { identity, idempotencyKey } = options as WriteRequestOptions
  return [identity?.id, identity?.isRepeat, idempotencyKey]
}

testEveryPath('A write passes its id, its repeat flag and its Idempotency-Key to the router', async (start) => {
  await using harness = await start()
  const { router } = harness
  await harness.call('PUT', `${path}?writeId=9007199254740991`, { body: 'v' })
  assert.deepEqual(identityOf(router.lastOptions), [Number.MAX_SAFE_INTEGER, false, undefined])
  await harness.call('DELETE', `${path}?writeId=7&repeat=1`, { headers: { 'Idempotency-Key': 'order-1' } })
  assert.deepEqual(identityOf(router.lastOptions), [7, true, 'order-1'])

  const rows = [{ writeId: 5 }, { idempotencyKey: 'a' }, { writeId: '5' }, { writeId: 0 }, { idempotencyKey: '' }]
  const body = JSON.stringify(rows.map((row) => ({ op: 'delete', key: 'k', ...row })))
  harness.addStrongBucket()
  const response = await harness.call('POST', '/v1/batch/strong?repeat=1', { body, headers: json })
  assert.deepEqual(
    JSON.parse(response.body.toString()).map(({ status }: { status: number }) => status),
    [204, 204, 422, 422, 400],
  )
  assert.deepEqual(
    router.lastOperations.map((operation) => identityOf((operation as WriteOperation).options)),
    [
      [5, true, undefined],
      [undefined, undefined, 'a'],
    ],
  )
})

testEveryPath('A write with an invalid id or Idempotency-Key is refused with advice', async (start) => {
  await using harness = await start()
  const cases: [string, Record<string, string>, RegExp][] = [
    ['?writeId=0', {}, /integer from 1/],
    ['?writeId=9007199254740992', {}, /integer from 1/],
    ['?writeId=1e3', {}, /integer from 1/],
    ['?repeat=1', {}, /needs the writeId/],
    ['', { 'Idempotency-Key': '' }, /1 to 255 visible/],
    ['', { 'Idempotency-Key': 'a b' }, /1 to 255 visible/],
    ['', { 'Idempotency-Key': 'x'.repeat(256) }, /1 to 255 visible/],
    ['', { 'Sunwise-Write-Id': '1' }, /parameter 'writeId'/],
  ]
  for (const [query, headers, advice] of cases) {
    const { status, body } = await harness.call('PUT', path + query, { body: 'v', headers })
    assert.equal(status, 400)
    assert.match(body.toString(), advice)
  }
  const headers = { ...json, 'Idempotency-Key': 'a' }
  const batch = await harness.call('POST', '/v1/batch/default', { body: '[{"op":"delete","key":"k"}]', headers })
  assert.match(batch.body.toString(), /set 'idempotencyKey' in each operation/)
  assert.equal(harness.router.writes, 0)
})

testEveryPath(
  'The signal of a write or a batch aborts when its client closes or resets the connection',
  async (start) => {
    await using harness = await start()
    const { router } = harness
    router.holding = true
    const body = '[{"op":"delete","key":"k"}]'
    const fields = `HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: ${body.length}`
    for (const line of [`PUT ${path}`, 'POST /v1/batch/default']) {
      for (const leave of ['destroy', 'resetAndDestroy'] as const) {
        const { socket, tcp } = harness.connectWithTcp()
        socket.write(harness.onPath(`${line} ${fields}\r\n\r\n${body}`))
        await until('the write has started', () => router.held.length === 1)
        const signal = (router.lastOptions as WriteRequestOptions).signal!
        assert.equal(signal.aborted, false)
        tcp[leave]()
        await until(`the signal of ${line} aborts after ${leave}`, () => signal.aborted)
        router.held.pop()!()
      }
    }
  },
)
