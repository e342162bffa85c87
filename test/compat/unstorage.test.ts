import assert from 'node:assert/strict'
import { test } from 'node:test'
import { unstorageDriver } from '../../src/client/adapters/unstorage.ts'
import { anotherProcess, runChecks } from '../client/adapters/stores.ts'
import { compatSkip as skip } from '../support/sources.ts'
import { until } from '../support/wait.ts'

test('Unstorage (nightly)', { skip }, async (t) => {
  const { createStorage } = await import('unstorage')
  await runChecks(t, {
    'responds like the memory driver': async (store) => {
      const responses = async (storage: ReturnType<typeof createStorage>) => {
        const values = ['text', '', 42, false, null, { a: ['ü'] }]
        const keys = values.map((_, index) => `s1:${index}`)
        await storage.setItems(values.map((value, index) => ({ key: keys[index]!, value })))
        await storage.setItem('s1/deep/a?query', 'a')
        await storage.setItem('s10:b', 'b')
        await storage.setItemRaw('raw', Buffer.from([0, 255, 1]))
        await storage.setMeta('s10:b', { owner: 'ada' })
        const all: unknown[] = [
          await Promise.all([...keys, 'absent'].map((key) => storage.getItem(key))),
          await storage.getItems([...keys, 'absent']),
          [await storage.hasItem('s1:deep:a'), await storage.hasItem('absent')],
          [await storage.getItemRaw('raw'), await storage.getItemRaw('absent')],
          (await storage.getMeta('s10:b'))['owner'],
          (await storage.getKeys()).sort(),
          (await storage.getKeys('s1')).sort(),
          (await storage.getKeys('', { maxDepth: 1 })).sort(),
        ]
        await storage.removeItem('s10:b', { removeMeta: true })
        all.push(await storage.getMeta('s10:b'), (await storage.getKeys()).sort())
        await storage.clear()
        return [...all, await storage.getKeys()]
      }
      assert.deepEqual(
        await responses(createStorage({ driver: unstorageDriver(store) })),
        await responses(createStorage()),
      )
    },
    'a time to live is in seconds, and shows in the metadata': async (store) => {
      const storage = createStorage({ driver: unstorageDriver(store) })
      await storage.setItem('a', 'abc', { ttl: 600 })
      await storage.setItems([{ key: 'b', value: 'abc' }], { ttl: 600 })
      for (const key of ['a', 'b']) {
        const { ttl, size, mtime } = await storage.getMeta(key)
        assert.ok(ttl! > 540 && ttl! <= 601, `${ttl}`)
        assert.equal(size, 3)
        assert.ok(Math.abs(mtime!.getTime() - Date.now()) < 60_000)
      }
    },
    'watch reports the later changes of another storage, also of long keys': async (store) => {
      const [storage, other] = [0, 1].map(() => createStorage({ driver: unstorageDriver(anotherProcess(store)) }))
      const long = 'k'.repeat(3000)
      for (const key of ['untouched', long]) await other!.setItem(key, 1)
      const calls: string[] = []
      const unwatch = await storage!.watch((event, key) => calls.push(`${event} ${key}`))
      await other!.setItem('{a}', 1)
      await other!.removeItem(long)
      await until('both changes are reported', () => calls.length >= 2)
      await unwatch()
      assert.deepEqual(calls.sort(), [`remove ${long}`, 'update {a}'])
    },
    'watch outlasts a listener that throws, and ends with dispose': async (store) => {
      const [storage, other] = [0, 1].map(() => createStorage({ driver: unstorageDriver(store, { prefix: 'w/' }) }))
      const calls: string[] = []
      await storage!.watch((_event, key) => {
        calls.push(key)
        if (key === 'first') throw new Error('Expected by the test')
      })
      const seen = new Set<string>()
      await other!.watch((_event, key) => seen.add(key))
      for (const key of ['first', 'second']) {
        await other!.setItem(key, 1)
        await until(`${key} is reported`, () => calls.includes(key))
      }
      await storage!.dispose()
      for (const key of ['late', 'later']) {
        await other!.setItem(key, 1)
        await until('the other storage has it', () => seen.has(key))
      }
      await other!.dispose()
      assert.deepEqual(calls, ['first', 'second'])
    },
    'a second mount needs a prefix, until the first is unmounted': async (store) => {
      const storage = createStorage().mount('users', unstorageDriver(store))
      assert.throws(() => storage.mount('cache', unstorageDriver(store)), { code: 'BAD_CONFIG', message: /prefix/ })
      await storage.setItem('users:ada', 1)
      await storage.unmount('users')
      assert.equal(await storage.mount('people', unstorageDriver(store)).getItem('people:ada'), 1)
    },
    'a mount clears only its own keys, and leaves the store open': async (store) => {
      const storage = createStorage()
      for (const name of ['a', 'b']) storage.mount(name, unstorageDriver(store, { prefix: `${name}/` }))
      await Promise.all([storage.setItem('a:key', 1), storage.setItem('b:key', 2), store.put('mine', 'stays')])
      await storage.clear('a')
      assert.deepEqual(await storage.getKeys(), ['b:key'])
      await storage.dispose()
      assert.equal((await store.get('mine'))!.text(), 'stays')
    },
  })
})
