import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startRedisServer } from '../../support/redis.ts'
import { succeed, sunwise } from '../run-command.ts'

test('transaction stores JSON values as import does, and names a malformed operation (slow)', async (t) => {
  const server = await startRedisServer()
  t.after(() => server.close())
  const endpoint = `http://127.0.0.1:${server.address.port}`
  const environment = { SUNWISE_ENDPOINT: endpoint, SUNWISE_TIMEOUT: '60s', SUNWISE_BUCKET: 'strong' }
  const storedAt = async (key: string) => {
    const response = await fetch(`${endpoint}/v1/kv/strong/${key}`)
    return [await response.text(), response.headers.get('content-type')]
  }
  for (const source of ['null', '{ "id": 9007199254740993, "price": 1.10 }', `[${Array(300).fill('1e400')}]`]) {
    await succeed('transaction', `[\n{"op":"put","key":"written","value":${source}}\n]\n`, environment)
    await succeed('import - --overwrite', `{"key":"imported","value":${source}}\n`, environment)
    assert.deepEqual(await storedAt('written'), [source, 'application/json'])
    assert.deepEqual(await storedAt('imported'), await storedAt('written'))
  }
  for (const [input, message] of [
    ['{"op":"get","key":"a"}', /not an array, such as/],
    [
      '[{"op":"put","key":"a","value":1},{"op":"put","key":"a","value":01}]',
      /Operation 1 failed. The JSON is malformed/,
    ],
    ['[{"op":"put","key":"a","value":1}', /not closed/],
  ] as const)
    assert.match((await sunwise('transaction', input, environment)).errors, message)
  assert.equal((await fetch(`${endpoint}/v1/kv/strong/a`)).status, 404)
})
