import assert from 'node:assert/strict'
import { test } from 'node:test'
import { routes } from '../../../src/server/http/routes/routes.ts'
import { Harness } from './http-harness.ts'

const date = 'Sat, 01 Jan 2000 00:00:00 GMT'

test('A write with an unknown Sunwise header or condition is refused with a suggestion', async () => {
  await using harness = await Harness.start()
  for (const [name, advice] of [
    ['Sunwise-TTL', "parameter 'ttl'"],
    ['sunwise-expires', "parameter 'ttl'"],
    ['X-Sunwise-Durability', "parameter 'durability'"],
    ['Sunwise-Contxt', "did you mean 'Sunwise-Context'"],
    ['Sunwise_Context', "did you mean 'Sunwise-Context'"],
    ['Sunwise-Something-Quite-Different', 'valid names are'],
    ['If-Unmodified-Since', 'If-Match'],
    ['If-Modified-Since', 'If-Match'],
    ['If-Range', 'If-Match'],
    ['If', 'If-Match'],
  ] as const) {
    for (const method of ['PUT', 'DELETE']) {
      const { code, detail } = await harness.json(method, '/v1/kv/default/k', { headers: { [name]: date }, body: '' })
      assert.equal(code, 'BAD_REQUEST', name)
      assert.match(String(detail), new RegExp(`'${name}'.*${advice}`))
    }
  }
  assert.equal(harness.router.writes, 0)
})

test('Reads ignore the conditions that caches add, but not unknown Sunwise headers', async () => {
  await using harness = await Harness.start()
  const read = (headers: Record<string, string>) => harness.json('GET', '/v1/kv/default/k', { headers })
  assert.equal((await read({ 'If-Modified-Since': date, 'X-Forwarded-For': '10.0.0.1' }))['code'], 'NOT_FOUND')
  assert.match(String((await read({ 'Sunwise-R': 'all' }))['detail']), /parameter 'r'/)
})

test('No route that changes something ignores a condition or a context', async () => {
  await using harness = await Harness.start()
  const writes = routes.filter(({ method }) => method !== 'GET' && method !== 'HEAD')
  for (const { method, path, headers } of writes) {
    for (const name of ['If-Match', 'If-None-Match', 'Sunwise-Context'] as const) {
      if (headers?.includes(name)) continue
      const { detail } = await harness.json(
        method,
        path.replace(/\{(name|id)\}/, '0123456789abcdef').replace('{bucket}', 'default'),
        { headers: { [name]: '*' } },
      )
      assert.match(String(detail), new RegExp(`'${name}' is not supported by this route`), path)
    }
  }
})
