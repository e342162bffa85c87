/** Which drivers share their keys. test/compat has the real package. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { unstorageDriver } from '../../../src/client/adapters/unstorage.ts'
import type { Store } from '../../../src/client/api/store.ts'

const newStore = () => ({ bucket: (name: string) => ({ name, has: async () => true }) }) as unknown as Store
const refusal = { code: 'BAD_CONFIG', message: /prefix/ }

test('Unstorage: a second open driver with the same store, bucket and default prefix is refused', () => {
  const store = newStore()
  unstorageDriver(store)
  for (const options of [{}, { bucket: 'default' }, { timeoutMs: 200 }])
    assert.throws(() => unstorageDriver(store, options), refusal)
  for (const options of [{ bucket: 'cache' }, { prefix: 'cache:' }, { prefix: 'cache:' }])
    unstorageDriver(store, options)
  unstorageDriver(newStore())
})

test('Unstorage: a disposed driver leaves its keys to the next one, until it is used again', async () => {
  const store = newStore()
  const first = unstorageDriver(store)
  first.dispose()
  const second = unstorageDriver(store)
  first.dispose()
  await assert.rejects(async () => first.clear(), refusal)
  second.dispose()
  assert.equal(await first.hasItem('key'), true)
  assert.throws(() => unstorageDriver(store), refusal)
})
