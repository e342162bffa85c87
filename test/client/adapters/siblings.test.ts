/** The caches have one value for each key. Siblings that another writer has left must not break them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyvAdapter } from '../../../src/client/adapters/keyv.ts'
import { incrementalCacheHandler } from '../../../src/client/adapters/next.ts'
import { unstorageDriver } from '../../../src/client/adapters/unstorage.ts'
import { open } from '../../../src/index.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

test('The cache adapters return the winner of siblings (slow)', async (t) => {
  await using store = await open({ dir: temporaryDirectory(t), shards: 1, durability: 'os' })
  const [keyv, driver] = [keyvAdapter(store), unstorageDriver(store)]
  const next = new (incrementalCacheHandler(store))({})
  const page = { kind: 'PAGES', html: 'page' }
  await keyv.set('key', 'value')
  await driver.setItem('key', 'value')
  await next.set('key', page, {})
  await next.revalidateTag('other')
  const entries = await Array.fromAsync(store.list())
  assert.equal(entries.length, 4)
  for (const entry of entries) {
    await store.put(entry.key, entry, { context: entry.context })
    assert.equal((await store.put(entry.key, entry, { context: entry.context })).siblings, 2)
  }

  assert.deepEqual([await keyv.get('key'), await keyv.getMany(['key'])], ['value', ['value']])
  assert.deepEqual(await Array.fromAsync(keyv.iterator()), [['key', 'value']])
  assert.deepEqual([await driver.getItem('key'), String(await driver.getItemRaw('key'))], ['value', 'value'])
  assert.deepEqual(await driver.getItems([{ key: 'key' }]), [{ key: 'key', value: 'value' }])
  assert.equal((await driver.getMeta('key'))!.size, 5)
  await next.revalidateTag('other')
  assert.deepEqual((await next.get('key', {})).value, page)
})
