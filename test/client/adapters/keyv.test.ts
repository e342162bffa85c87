/** Does to an adapter what the constructors of Keyv do. test/compat has the real packages. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type KeyvAdapter, keyvAdapter } from '../../../src/client/adapters/keyv.ts'
import type { Store } from '../../../src/client/api/store.ts'

const failure = new Error('The store is down')
const store = { bucket: () => ({ get: () => Promise.reject(failure) }) } as unknown as Store
const refusal = { code: 'BAD_CONFIG', message: /call keyvAdapter\(\) for each Keyv/ }

function keyv5(adapter: KeyvAdapter, namespace: string): void {
  adapter.namespace = namespace
  assert.ok(adapter.opts.dialect)
}

function keyv6(adapter: KeyvAdapter, namespace?: string): void {
  assert.equal(adapter.capabilities, undefined)
  if (namespace !== undefined) adapter.namespace = namespace
}

test('Keyv: an adapter refuses a second namespace, but its only Keyv may change it', () => {
  for (const attach of [keyv5, keyv6]) {
    const adapter = keyvAdapter(store)
    attach(adapter, 'old')
    adapter.namespace = 'users'
    assert.throws(() => attach(adapter, 'cache'), refusal)
    assert.equal(adapter.namespace, 'users')
    attach(adapter, 'users')
    assert.throws(() => Object.assign(adapter, { namespace: 'cache' }), refusal)
  }
})

test('Keyv: if a Keyv 5 gets an adapter that is in use, keys stay apart, and clear is refused', async (t) => {
  const warnings = t.mock.method(process, 'emitWarning', () => {})
  const read: string[] = []
  const adapter = keyvAdapter({ bucket: () => ({ has: (key: string) => read.push(key) }) } as unknown as Store)
  for (const namespace of ['users', 'cache']) {
    keyv5(adapter, namespace)
    await adapter.has(`${namespace}:a`)
  }
  await adapter.has('users:b')
  assert.deepEqual(read, ['keyv:users:users:a', 'keyv:cache:cache:a', 'keyv:users:users:b'])
  for (const call of [adapter.clear(), adapter.iterator().next(), adapter.has('a')]) await assert.rejects(call, refusal)
  assert.equal(warnings.mock.callCount(), 1)
})

test('Keyv: an instance without a namespace cannot clear that of another', async () => {
  const adapter = keyvAdapter(store)
  keyv6(adapter, 'users')
  keyv6(adapter)
  await assert.rejects(adapter.clear(), refusal)
})

test('Keyv: a failed read is emitted, because keyv 5 takes it for a miss', async () => {
  const emitted: unknown[] = []
  const adapter = keyvAdapter(store).on('error', (error) => emitted.push(error))
  await assert.rejects(adapter.get('a'), failure)
  assert.deepEqual(emitted, [failure])
})
