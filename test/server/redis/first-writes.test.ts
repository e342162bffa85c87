import assert from 'node:assert/strict'
import { test } from 'node:test'
import { useServer } from './commands/fixture.ts'

const connect = useServer()

test('A burst of first writes creates the bucket of its database, and none of them fails (slow)', async (t) => {
  const clients = await Promise.all(Array.from({ length: 12 }, () => connect(t)))
  await Promise.all(clients.map((client) => client.call('SELECT', '9')))
  const writes = clients.flatMap((client, at) =>
    Array.from({ length: 64 }, (_, n) => client.call('SET', `${at}:${n}`, 'v')),
  )
  assert.deepEqual(new Set(await Promise.all(writes)), new Set(['OK']))
})
