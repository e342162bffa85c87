import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { KeyvStoreAdapter } from 'keyv'
import { keyvAdapter } from '../../src/client/adapters/keyv.ts'
import { runChecks } from '../client/adapters/stores.ts'
import { range } from '../support/concurrency.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { runVitest } from './vitest.ts'

test('Keyv: the official suite passes, embedded and through the client (nightly)', { skip }, async (t) => {
  assert.ok((await runVitest(t, 'keyv.spec.ts')) > 80)
})

test('Keyv: versions 5 and 6 (nightly)', { skip }, async (t) => {
  const { Keyv: Keyv5 } = await import('keyv')
  const { Keyv: Keyv6 } = await import('keyv6')
  await runChecks(t, {
    'the store expires the values': async (store) => {
      const adapter: KeyvStoreAdapter = keyvAdapter(store)
      for (const keyv of [new Keyv5(adapter), new Keyv6(keyvAdapter(store))]) {
        const startMs = Date.now()
        await keyv.set('one', 1, 60_000)
        assert.deepEqual(await keyv.setMany([{ key: 'many', value: 2, ttl: 60_000 }]), [true])
        const entries = await Array.fromAsync(store.list())
        assert.equal(entries.length, 2)
        for (const { expiresAtMs } of entries) assert.ok(Math.abs(expiresAtMs! - startMs - 60_000) < 30_000)
        assert.equal(await keyv.set('forever', 1, Number.MAX_SAFE_INTEGER), true)
        await keyv.clear()
      }
    },
    'keyv 6 has its own results for many keys': async (store) => {
      const keyv = new Keyv6(keyvAdapter(store), { namespace: 'users' })
      await keyv.set('a', { bytes: Buffer.from('x') })
      assert.deepEqual(await keyv.getMany(['a', 'b']), [{ bytes: Buffer.from('x') }, undefined])
      assert.deepEqual(await keyv.hasMany(['a', 'b']), [true, false])
      assert.deepEqual(await Array.fromAsync(keyv.iterator()), [['a', { bytes: Buffer.from('x') }]])
      assert.deepEqual(await keyv.deleteMany(['a', 'b']), [true, false])
    },
    'keyv 6 works without serialization, and in a strong bucket': async (store) => {
      const keyv = new Keyv6({ store: keyvAdapter(store, { bucket: 'strong' }), serialization: false })
      await keyv.set('a', { b: [1] })
      assert.deepEqual(await keyv.get('a'), { b: [1] })
      assert.deepEqual([await keyv.delete('a'), await keyv.delete('a')], [true, false])
    },
    'clear leaves other namespaces and other keys': async (store) => {
      const [plain, outer, inner] = [{}, { namespace: 'a' }, { namespace: 'a:b' }].map(
        (options) => new Keyv6(keyvAdapter(store), options),
      )
      await store.put('mine', 'stays')
      await inner!.set('key', 1)
      await outer!.setMany(Array.from(range(1_100), (index) => ({ key: `b:${index}`, value: index })))
      await plain!.clear()
      assert.equal(await outer!.get('b:1099'), 1_099)
      await outer!.clear()
      const left = await Array.fromAsync(store.list(), ({ key }) => key)
      assert.deepEqual(left.sort(), ['keyv:a%3Ab:key', 'mine'])
    },
    'a second namespace on one adapter is refused, and the first stays intact': async (store) => {
      const versions = [Keyv5, Keyv6] as unknown as (typeof Keyv5)[]
      for (const First of versions) {
        for (const Second of versions) {
          const adapter = keyvAdapter(store)
          const users = new First({ store: adapter, namespace: 'users' })
          assert.throws(() => new Second({ store: adapter, namespace: 'cache' }), { code: 'BAD_CONFIG' })
          await users.set('ada', 1)
          assert.equal(await new First({ store: keyvAdapter(store), namespace: 'users' }).get('ada'), 1)
        }
      }
    },
    'a Keyv 5 that gets an adapter in use has its own keys, and cannot clear': async (store, t) => {
      t.mock.method(process, 'emitWarning', () => {})
      const adapter = keyvAdapter(store)
      const users = new Keyv5(adapter, { namespace: 'users' })
      await users.set('ada', 1)
      const cache = new Keyv5(adapter, { namespace: 'cache', throwOnErrors: true })
      await cache.set('ada', 2)
      await assert.rejects(cache.clear(), { code: 'BAD_CONFIG' })
      assert.deepEqual([await users.get('ada'), await cache.get('ada')], [1, 2])
    },
    'a Keyv without a namespace cannot clear that of another': async (store) => {
      const adapter = keyvAdapter(store)
      await new Keyv6(adapter, { namespace: 'users' }).set('ada', 1)
      await assert.rejects(new Keyv6(adapter).clear(), { code: 'BAD_CONFIG' })
      assert.equal(await new Keyv6(keyvAdapter(store), { namespace: 'users' }).get('ada'), 1)
    },
    'one Keyv may change its namespace, and two may share one': async (store) => {
      for (const Keyv of [Keyv5, Keyv6] as unknown as (typeof Keyv5)[]) {
        const adapter = keyvAdapter(store).on('error', () => {})
        const first = new Keyv({ store: adapter, namespace: 'old' })
        first.namespace = 'new'
        await first.set('ada', 1)
        assert.equal(await new Keyv({ store: adapter, namespace: 'new' }).get('ada'), 1)
        assert.throws(() => Object.assign(first, { namespace: 'other' }), { code: 'BAD_CONFIG' })
      }
    },
    'keyv 5 reports a failed read': async (store) => {
      const keyv = new Keyv5(keyvAdapter(store, { bucket: 'absent' }))
      const codes: string[] = []
      keyv.on('error', (error) => codes.push(error.code))
      assert.deepEqual([await keyv.get('a'), codes], [undefined, ['BUCKET_NOT_FOUND']])
    },
    'errors of the store reach the application': async (store) => {
      const keyv = new Keyv5({ store: keyvAdapter(store), throwOnErrors: true })
      await assert.rejects(keyv.setMany([{ key: 'k', value: 'v'.repeat(2 ** 20) }]), { code: 'VALUE_TOO_LARGE' })
    },
  })
})
