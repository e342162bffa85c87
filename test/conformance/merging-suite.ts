/** Tests of merging buckets through the `Store` interface. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import type { Bucket, Store } from '../../src/client/api/store.ts'
import { ofAnyKind } from '../support/buckets.ts'
import { rejectsWith } from '../support/errors.ts'

const mapType = 'application/vnd.sunwise.hash+json'
const setType = 'application/vnd.sunwise.set+json'
const hourMs = 3_600_000
/** Passes a value that the types forbid, as a program without types may. */
const untyped = (value: unknown): never => value as never

/** Runs the suite against one store, which `open` returns for each test. Test names start with `name`. */
export function mergingSuite(name: string, open: () => Promise<Store>): void {
  const mergingTest = (title: string, run: (shop: Bucket, store: Store) => Promise<void>): void => {
    test(`${name}: merging: ${title}`, async () => {
      const store = await open()
      await store.putBucket('merging', { conflict: 'merge' })
      await run(store.bucket('merging'), store)
    })
  }
  const jsonOf = async (bucket: Bucket, key: string): Promise<unknown> => (await bucket.get(key))?.json()

  mergingTest('each increment counts once, and a put or a delete starts again', async (shop) => {
    const results = await Promise.all(Array.from({ length: 50 }, () => shop.increment('likes')))
    assert.deepEqual(
      results.map(({ total }) => total).sort((a, b) => a - b),
      results.map((_, index) => index + 1),
    )
    assert.equal((await shop.increment('likes', -60)).total, -10)
    const entry = (await shop.get('likes'))!
    assert.deepEqual(
      [entry.json(), entry.contentType, entry.context, entry.values.length],
      [-10, 'application/json', undefined, 1],
    )
    await shop.put('likes', 7)
    assert.equal((await shop.increment('likes', 2)).total, 9)
    assert.equal((await shop.delete('likes')).existed, true)
    assert.deepEqual([await shop.get('likes'), await shop.has('likes')], [undefined, false])
    assert.equal((await shop.increment('likes')).total, 1)
  })

  mergingTest('edit() changes a set, which is deleted with its last member', async (shop) => {
    const first = await shop.edit('tags', { add: ['red', 'blue', 'grün'] })
    assert.deepEqual([first.existed, first.totals], [false, {}])
    await shop.edit('tags', { add: ['red'], remove: ['blue', 'absent'] })
    const entry = (await shop.get('tags'))!
    assert.deepEqual([entry.json(), entry.contentType], [['grün', 'red'], setType])
    await shop.edit('tags', { remove: ['red', 'grün'] })
    assert.equal(await shop.get('tags'), undefined)
  })

  mergingTest('edit() changes a map, and returns the totals of its increments', async (shop) => {
    const { totals } = await shop.edit('cart', { set: { note: 'gift', plum: '4' }, increment: { pear: 2 } })
    assert.deepEqual(totals, { pear: 2 })
    const next = await shop.edit('cart', { remove: ['note'], increment: { pear: -3, plum: 1, ['__proto__']: 1 } })
    assert.deepEqual(next.totals, { pear: -1, plum: 5, ['__proto__']: 1 })
    const entry = (await shop.get('cart'))!
    assert.deepEqual([entry.json(), entry.contentType], [{ pear: -1, plum: 5, ['__proto__']: 1 }, mapType])
  })

  mergingTest('a field keeps its JSON value, and a counter is a number', async (shop, store) => {
    const usage = store.bucket<{ calls: number }>('merging')
    await usage.edit('usage', { increment: { calls: 2 } })
    assert.equal((await usage.get('usage'))!.content.calls + 1, 3)
    const set = { five: 5, half: 0.5, list: [1, '],"}', { é: null }], no: false, nothing: null, text: '5' }
    await shop.batch([{ op: 'edit', key: 'json', set }])
    assert.deepEqual(await jsonOf(shop, 'json'), set)
    await shop.put('json copy', (await shop.get('json'))!)
    await shop.edit('json copy', { increment: { five: 1 }, set: { no: { deep: [true] } } })
    assert.deepEqual(await jsonOf(shop, 'json copy'), { ...set, five: 6, no: { deep: [true] } })
    for (const name of ['half', 'list', 'no', 'nothing'])
      await rejectsWith(shop.edit('json', { increment: { [name]: 1 } }), 'NOT_AN_INTEGER', 'none')
  })

  mergingTest('an error names the limit that a value has reached', async (shop, store) => {
    const members = (count: number): string[] => Array.from({ length: count }, () => randomUUID())
    await shop.edit('full set', { add: members(2520) })
    await rejectsWith(shop.edit('full set', { add: members(1) }), 'VALUE_TOO_LARGE', 'none', /131072 bytes, .* edits/)
    const large = shop.put('full set', members(11_000), { contentType: setType })
    await rejectsWith(large, 'VALUE_TOO_LARGE', 'none', /524288 bytes, the limit for a put/)
    await store.putBucket('small-merging', { conflict: 'merge', valueBytesMax: 1024 })
    const small = store.bucket('small-merging').edit('full set', { add: members(21) })
    await rejectsWith(small, 'VALUE_TOO_LARGE', 'none', /1024 bytes, the limit of the bucket "small-merging"/)
  })

  mergingTest('more increments at once than a key remembers count once each', async (shop) => {
    const options = { timeoutMs: 60_000 }
    const singles = Array.from({ length: 1100 }, () => shop.increment('burst', 1, options))
    const batch = shop.batchSettled(
      Array.from({ length: 20 }, () => ({ op: 'increment', key: 'burst' }) as const),
      options,
    )
    const errors = [
      ...(await Promise.allSettled(singles)).flatMap((result) => (result.status === 'rejected' ? result.reason : [])),
      ...(await batch).flatMap(({ error }) => error ?? []),
    ]
    // On a slow machine the client gives up a connection. It cannot repeat its writes while the key is full.
    for (const { outcome, message } of errors) assert.equal(outcome, 'unknown', message)
    const total = (await jsonOf(shop, 'burst')) as number
    assert.ok(total >= 1120 - errors.length && total <= 1120, `${total} with ${errors.length} unknown outcomes`)
  })

  mergingTest('put() replaces any type, and stores a map or a set by its content type', async (shop) => {
    await shop.edit('replaced', { add: ['red'] })
    await shop.put('replaced', Uint8Array.of(0, 255), { contentType: 'a/b' })
    const { value, contentType } = (await shop.get('replaced'))!
    assert.deepEqual([value, contentType], [Uint8Array.of(0, 255), 'a/b'])
    await shop.put('replaced', { pear: '2' }, { contentType: mapType })
    assert.deepEqual((await shop.edit('replaced', { increment: { pear: 1 } })).totals, { pear: 3 })
    await shop.put('replaced', ['b'], { contentType: setType })
    await shop.edit('replaced', { add: ['a'] })
    assert.deepEqual(await jsonOf(shop, 'replaced'), ['a', 'b'])
  })

  mergingTest('put() takes what edits have built, although escapes make its JSON large', async (shop) => {
    for (const field of ['a', 'b']) await shop.edit('escaped', { set: { [field]: '\udcff'.repeat(60_000) } })
    const entry = (await shop.get('escaped'))!
    assert.ok(entry.value.length > 700_000)
    await shop.put('escaped copy', entry)
    assert.deepEqual((await shop.get('escaped copy'))!.value, entry.value)
  })

  mergingTest('put() takes a value of exactly 512 KiB', async (shop) => {
    await shop.put('largest', new Uint8Array(512 * 1024))
    assert.equal((await shop.get('largest'))!.value.length, 512 * 1024)
  })

  mergingTest('an increment sets the expiry of a new key only, and an edit or a touch always', async (shop) => {
    const { expiresAtMs } = await shop.increment('window', 1, { ttlMs: hourMs })
    assert.ok(expiresAtMs! > Date.now())
    assert.equal((await shop.increment('window', 1, { ttlMs: 9 * hourMs })).expiresAtMs, expiresAtMs)
    assert.ok((await shop.touch('window', 3 * hourMs))!.expiresAtMs! > expiresAtMs! + hourMs)
    await shop.touch('window', Number.POSITIVE_INFINITY)
    const entry = (await shop.get('window'))!
    assert.deepEqual([entry.json(), entry.expiresAtMs], [2, undefined])
    assert.deepEqual([await shop.touch('untouched', hourMs), await shop.get('untouched')], [undefined, undefined])

    await shop.edit('brief', { add: ['a'] }, { ttlMs: 9 * hourMs })
    await shop.edit('brief', { add: ['b'] }, { expiresAtMs: expiresAtMs! })
    assert.equal((await shop.edit('brief', { add: ['c'] })).expiresAtMs, expiresAtMs)
    await shop.edit('brief', { add: ['d'] }, { expiresAtMs: Date.now() - hourMs })
    assert.equal(await shop.get('brief'), undefined)
    assert.equal((await shop.edit('brief', { add: ['e'] })).expiresAtMs, undefined)
    assert.deepEqual(await jsonOf(shop, 'brief'), ['e'])
  })

  mergingTest('a batch applies its edits in order, and each fails by itself', async (shop) => {
    const [first, refused, second, counted, touched, read] = await shop.batchSettled([
      { op: 'edit', key: 'batch', increment: { pear: 2 }, set: { note: 'gift' } },
      { op: 'edit', key: 'batch', add: ['red'] },
      { op: 'edit', key: 'batch', increment: { pear: 3 }, remove: ['note'], ttlMs: hourMs },
      { op: 'increment', key: 'batch counter', by: 4 },
      { op: 'touch', key: 'batch counter', ttlMs: hourMs },
      { op: 'get', key: 'batch' },
    ])
    assert.deepEqual([first!.totals, second!.totals, counted!.total], [{ pear: 2 }, { pear: 5 }, 4])
    assert.deepEqual([refused!.error!.code, refused!.error!.outcome], ['WRONG_TYPE', 'none'])
    assert.deepEqual(read!.entry!.json(), { pear: 5 })
    for (const { expiresAtMs } of [touched!.written!, read!.entry!]) assert.ok(expiresAtMs! > Date.now())
  })

  mergingTest('lists show merged values, and leave out keys that were deleted or emptied', async (shop) => {
    await shop.increment('{list}a', 3)
    for (const key of ['{list}b', '{list}c', '{list}d']) await shop.edit(key, { add: ['red'] })
    await shop.edit('{list}b', { remove: ['red'] })
    await shop.delete('{list}c')
    const prefix = '{list}'
    assert.deepEqual(await Array.fromAsync(shop.list({ prefix }), (entry) => [entry.key, entry.json()]), [
      ['{list}a', 3],
      ['{list}d', ['red']],
    ])
    const keys = () => Array.fromAsync(shop.list({ prefix, values: false }), ({ key }) => key)
    assert.deepEqual(await keys(), ['{list}a', '{list}d'])
    assert.equal(await shop.clear({ prefix }), 2)
    assert.deepEqual(await keys(), [])
  })

  mergingTest('a refused write changes nothing', async (shop, store) => {
    const [map, counter, text] = ['refused map', 'refused counter', 'refused text']
    await shop.edit(map, { set: { note: 'gift' }, increment: { most: Number.MAX_SAFE_INTEGER } })
    await shop.increment(counter, Number.MAX_SAFE_INTEGER)
    await shop.put(text, 'text')
    const contents = async () =>
      (await shop.getMany([map, counter, text])).map((entry) => [entry!.text(), entry!.etag, entry!.expiresAtMs])
    const before = await contents()
    const { context } = await store.put('context of another bucket', 'value')
    const edit = (changes: unknown, key = map) => shop.edit(key, untyped(changes), { ttlMs: hourMs })
    const large = 'x'.repeat(512 * 1024 + 1)
    for (const [code, call] of [
      ['WRONG_TYPE', () => edit({ add: ['red'] })],
      ['WRONG_TYPE', () => edit({ set: { a: 'b' } }, counter)],
      ['WRONG_TYPE', () => edit({ remove: [''] }, text)],
      ['WRONG_TYPE', () => shop.increment(map)],
      ['NOT_AN_INTEGER', () => edit({ set: { a: 'b' }, increment: { note: 1 } })],
      ['NOT_AN_INTEGER', () => shop.increment(text)],
      ['INTEGER_OVERFLOW', () => edit({ remove: ['note'], increment: { most: 1 } })],
      ['INTEGER_OVERFLOW', () => shop.increment(counter)],
      ['VALUE_TOO_LARGE', () => edit({ set: { a: 'x'.repeat(128 * 1024) } })],
      ['VALUE_TOO_LARGE', () => shop.put(text, large)],
      ['VALUE_TOO_LARGE', () => shop.put(map, { large }, { contentType: mapType })],
      ['BAD_REQUEST', () => edit({ set: ['a'] })],
      ['BAD_REQUEST', () => edit({ increment: { a: 0.5 } })],
      ['BAD_REQUEST', () => edit({ set: { a: 'b' }, remove: ['a'] })],
      ['BAD_REQUEST', () => edit({ set: { a: 'b' }, add: ['c'] })],
      ['BAD_REQUEST', () => edit({ delete: ['note'] })],
      ['BAD_REQUEST', () => edit('note')],
      ['BAD_REQUEST', () => shop.put(map, ['a'], { contentType: mapType })],
      ['BAD_CONTEXT', () => shop.put(text, 'other', { context })],
      ['NEEDS_STRONG_BUCKET', () => shop.put(text, 'other', { ifMatch: '*' })],
      ['NEEDS_STRONG_BUCKET', () => shop.delete(text, { idempotencyKey: 'once' })],
      ['NEEDS_STRONG_BUCKET', () => shop.increment(counter, -1, { min: 0 })],
      ['NEEDS_STRONG_BUCKET', () => shop.update(text, () => 'other')],
      ['NEEDS_STRONG_BUCKET', () => shop.resolve(text, () => 'other')],
      ['NEEDS_STRONG_BUCKET', () => shop.transaction([], [{ op: 'delete', key: text }])],
    ] as const) {
      await rejectsWith(call(), code, 'none')
      assert.deepEqual(await contents(), before, String(call))
    }
    await rejectsWith(shop.resolve(text, String), 'NEEDS_STRONG_BUCKET', 'none', /^Cannot resolve .*increment or edit/)
    await rejectsWith(shop.update(text, String), 'NEEDS_STRONG_BUCKET', 'none', /^Cannot update .*increment or edit/)
    await rejectsWith(edit({ increment: { note: 1 } }), 'NOT_AN_INTEGER', 'none', /^A field .* remove it/)
    await rejectsWith(shop.edit(text, { set: { a: 'b' } }), 'WRONG_TYPE', 'none', /plain JSON, take no edit/)
    for (const bucket of [store, store.bucket('strong')].map(ofAnyKind)) {
      await rejectsWith(bucket.edit(map, { add: ['red'] }), 'NEEDS_MERGING_BUCKET', 'none')
      assert.equal(await bucket.get(map), undefined)
    }
    await rejectsWith(store.putBucket('both', { consistency: 'strong', conflict: 'merge' }), 'BAD_BUCKET', 'none')
  })
}
