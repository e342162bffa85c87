/** Tests of the `Store` interface in `src/client/api/store.ts`. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import type { AvailableBucket, Entry, Store } from '../../src/client/api/store.ts'
import { ofAnyKind, propertiesOf } from '../support/buckets.ts'
import { toBytes } from '../support/bytes.ts'
import { rejectsWith } from '../support/errors.ts'

const textsOf = (entry: Entry | undefined): string[] => (entry?.values ?? []).map((value) => value.text()).sort()
/** Passes a value that the types forbid, as a program without types may. */
const untyped = (value: unknown): never => value as never

/** Runs the suite against one store, which `open` returns for each test. Test names start with `name`. */
export function storeSuite(name: string, open: () => Promise<Store>): void {
  const storeTest = (title: string, run: (store: Store, keys: AvailableBucket) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const store = await open()
      await run(store, store)
    })
  }

  storeTest('get() gives the entry that put() stored', async (store) => {
    const written = await store.put('entry', 'Grüße', { contentType: 'text/plain', ttlMs: 3_600_000 })
    const entry = (await store.get('entry'))!
    // Not a Buffer, whose methods differ.
    assert.equal(Object.getPrototypeOf(entry.value), Uint8Array.prototype)
    assert.equal(entry.text(), 'Grüße')
    assert.deepEqual([entry.key, entry.contentType], ['entry', 'text/plain'])
    assert.deepEqual(entry.keyBytes, toBytes('entry'))
    assert.ok(entry.expiresAtMs! > Date.now() && entry.expiresAtMs! <= Date.now() + 3_600_000)
    assert.deepEqual(
      [entry.etag, entry.context, entry.expiresAtMs, 1],
      [written.etag, written.context, written.expiresAtMs, written.siblings],
    )
    assert.equal(typeof entry.context, 'string')
    assert.deepEqual(textsOf(entry), ['Grüße'])
    const { acks, replicas, degraded, durable, siblings } = entry.receipt
    assert.deepEqual([acks, replicas, degraded, typeof durable, siblings], [1, 1, false, 'boolean', 1])
    assert.deepEqual(Object.keys(written.receipt).sort(), Object.keys(entry.receipt).sort())
  })

  storeTest('console.log shows every property of a response', async (store) => {
    const written = await store.put('shown/key', 'value')
    const entry = (await store.get('shown/key'))!
    const listed = (await store.list({ prefix: 'shown/' }).next()).value!
    const key = (await store.list({ prefix: 'shown/', values: false }).next()).value!
    const properties = ['key', 'value', 'contentType', 'expiresAtMs', 'values', 'etag', 'context']
    for (const [response, names] of [
      [written, ['etag', 'context', 'expiresAtMs', 'siblings', 'receipt']],
      [entry, [...properties, 'receipt']],
      [listed, properties],
      [key, ['key']],
    ] as const) {
      const text = inspect(response)
      for (const name of names) assert.match(text, new RegExp(`^  ${name}: |^{ ${name}: `, 'm'), text)
    }
    assert.match(inspect(entry), /key: 'shown\/key'/)

    await store.put(Uint8Array.of(0xff), 'value')
    assert.match(inspect(await store.get(Uint8Array.of(0xff))), /key: Uint8Array\(1\) \[ 255 \]/)
  })

  storeTest('get() gives undefined for a key without a value', async (store) => {
    assert.equal(await store.get('absent'), undefined)
    await store.put('deleted', 'value')
    const { etag, siblings } = await store.delete('deleted')
    assert.deepEqual([typeof etag, siblings], ['string', 0])
    assert.equal(await store.get('deleted'), undefined)
    assert.equal((await store.delete('never there')).etag, undefined)
  })

  storeTest('put() takes text, bytes and JSON', async (store) => {
    const user = { name: 'Ada', tags: ['a', 'ü'], left: null }
    for (const value of [user, [1, 'b'], 42, true, null, new Date(0)]) {
      await store.put('json', value)
      const entry = (await store.get('json'))!
      assert.equal(entry.contentType, 'application/json')
      assert.deepEqual(entry.json(), JSON.parse(JSON.stringify(value)))
    }
    await store.put('json', user, { contentType: 'application/ld+json' })
    assert.equal((await store.get('json'))!.contentType, 'application/ld+json')
    const floats = new Float32Array([0.25, -1.5])
    for (const value of [floats, floats.buffer, new DataView(floats.buffer), Buffer.from(floats.buffer)]) {
      await store.put('bytes', value)
      const entry = (await store.get('bytes'))!
      assert.deepEqual(entry.value, new Uint8Array(floats.buffer))
      assert.equal(entry.contentType, 'application/octet-stream')
    }
    await store.put('text', '42')
    assert.equal((await store.get('text'))!.contentType, 'text/plain; charset=utf-8')
    await store.put('copy', (await store.get('json'))!)
    const copy = (await store.get('copy'))!
    assert.deepEqual([copy.json(), copy.contentType], [user, 'application/ld+json'])
  })

  storeTest('put() refuses what JSON would lose, and writes nothing', async (store) => {
    await store.put('kept', 'value')
    const circle: Record<string, unknown> = {}
    circle['self'] = circle
    const lost = [undefined, () => 1, Number.NaN, 5n, new Map([[1, 2]]), new Set([1]), Promise.resolve('late'), circle]
    for (const value of lost) {
      await rejectsWith(store.put('kept', untyped(value)), 'BAD_REQUEST', 'none')
      await rejectsWith(store.batch([{ op: 'put', key: 'kept', value: untyped(value) }]), 'BAD_REQUEST', 'none')
    }
    assert.equal((await store.get('kept'))!.text(), 'value')
  })

  storeTest('keys are text or bytes, and both name the same key', async (store) => {
    await store.put('grüße', 'by text')
    assert.equal((await store.get(toBytes('grüße')))!.text(), 'by text')
    assert.equal((await store.get(toBytes('grüße')))!.key, 'grüße')
    const binary = Uint8Array.of(0, 255, 10)
    await store.put(binary, 'binary')
    const entry = (await store.get(binary))!
    assert.deepEqual(entry.keyBytes, binary)
    assert.throws(() => entry.key, { code: 'BAD_KEY' })
  })

  storeTest('writes with one context leave siblings, and a write with theirs replaces both', async (store) => {
    const { context } = await store.put('cart', 'base')
    await store.put('cart', 'left', { context })
    assert.equal((await store.put('cart', 'right', { context })).siblings, 2)
    const both = (await store.get('cart'))!
    assert.deepEqual(textsOf(both), ['left', 'right'])
    assert.equal((await store.put('cart', 'merged', { context: both.context })).siblings, 1)
    assert.deepEqual(textsOf(await store.get('cart')), ['merged'])
  })

  storeTest('batch() gives one result for each operation, in order', async (store) => {
    const strong = store.bucket('strong')
    const { etag } = await strong.put('batch/old', 'old')
    const results = await strong.batchSettled([
      { op: 'put', key: 'batch/new', value: { a: 1 }, ttlMs: 3_600_000 },
      { op: 'get', key: 'batch/new' },
      { op: 'get', key: 'batch/absent' },
      { op: 'put', key: 'batch/old', value: 'x', ifNoneMatch: '*' },
      { op: 'delete', key: 'batch/old', ifMatch: etag! },
      { op: 'get', key: 'batch/old' },
      { op: 'put', key: '', value: 'x' },
      { op: 'put', key: 'batch/new', value: 'x', ttlMs: -1 },
    ])
    const [put, get, absent, refused, deleted, gone, ...bad] = results
    assert.deepEqual(
      bad.map(({ error }) => error?.code),
      ['BAD_KEY', 'BAD_TTL'],
    )
    assert.equal(put!.written!.etag, get!.entry!.etag)
    assert.deepEqual([get!.entry!.json(), get!.entry!.key], [{ a: 1 }, 'batch/new'])
    assert.ok(get!.entry!.expiresAtMs! > Date.now())
    assert.equal(put!.written!.expiresAtMs, get!.entry!.expiresAtMs)
    assert.equal(get!.entry!.receipt.acks, 1)
    assert.deepEqual([Object.keys(absent!), absent!.entry], [['entry'], undefined])
    assert.deepEqual([refused!.error!.code, refused!.error!.outcome], ['PRECONDITION_FAILED', 'none'])
    assert.equal(deleted!.written!.siblings, 0)
    assert.equal(gone!.entry, undefined)
    assert.deepEqual(await store.batch([]), [])
  })

  storeTest('list() yields keys with a prefix, with or without values', async (store) => {
    const keys = Array.from({ length: 30 }, (_, index) => `list/${index}`)
    await store.batch(keys.map((key) => ({ op: 'put', key, value: key })))
    const listed: string[] = []
    for await (const entry of store.list({ prefix: 'list/' })) {
      assert.equal(entry.text(), entry.key)
      assert.equal(entry.etag, (await store.get(entry.keyBytes))!.etag)
      listed.push(entry.key)
    }
    assert.deepEqual(listed.sort(), keys.sort())
    const without = await Array.fromAsync(store.list({ prefix: toBytes('list/'), values: false }))
    assert.deepEqual(without.map(({ key }) => key).sort(), keys)
    assert.ok(without.every((found) => !('value' in found)))
    assert.equal((await Array.fromAsync(store.list({ prefix: 'list/', limit: 7 }))).length, 7)
    assert.deepEqual(await Array.fromAsync(store.list({ prefix: 'nothing/' })), [])
  })

  storeTest('buckets have keys and properties of their own', async (store) => {
    const carts = await store.putBucket('carts', { ttlMs: 3_600_000, durability: 'os' })
    const made = await propertiesOf(store, 'carts')
    const { name, ttlMs, durability, conflict } = made
    assert.deepEqual([name, ttlMs, durability, conflict], ['carts', 3_600_000, 'os', 'siblings'])
    assert.equal(carts.name, 'carts')
    await carts.put('bucket/key', 'in carts')
    assert.equal(await store.get('bucket/key'), undefined)
    assert.ok((await carts.get('bucket/key'))!.expiresAtMs! > Date.now())
    await carts.put('bucket/key', 'for ever', { ttlMs: Number.POSITIVE_INFINITY })
    assert.equal((await carts.get('bucket/key'))!.expiresAtMs, undefined)
    await store.putBucket('carts', { ...made, ttlMs: null })
    assert.equal((await propertiesOf(store, 'carts')).ttlMs, null)
    await rejectsWith(store.putBucket('carts', { conflict: 'lww' }), 'CONFLICT', 'none')
    await store.deleteBucket('carts')
    await rejectsWith(carts.get('bucket/key'), 'BUCKET_NOT_FOUND', 'none')
    await rejectsWith(store.deleteBucket('default'), 'CONFLICT', 'none')
  })

  storeTest('the bucket strong always exists, and the consistency of a bucket is fixed', async (store) => {
    assert.equal((await store.buckets()).find(({ name }) => name === 'strong')?.consistency, 'strong')
    await rejectsWith(store.deleteBucket('strong'), 'CONFLICT', 'none')
    await rejectsWith(store.putBucket('exact', { consistency: 'strong', w: 'one' }), 'BAD_BUCKET', 'none')
    await store.putBucket('exact', { consistency: 'strong' })
    const made = await propertiesOf(store, 'exact')
    await store.putBucket('exact', made)
    assert.deepEqual(await propertiesOf(store, 'exact'), { ...made, consistency: 'strong', durability: 'sync' })
    await rejectsWith(store.putBucket('exact', { consistency: 'available' }), 'CONFLICT', 'none')
    await store.deleteBucket('exact')
  })

  storeTest('the same mistake has the same error', async (store) => {
    await store.put('mistakes', 'value')
    const half = 'x\ud800'
    for (const key of ['', 'x'.repeat(2049), half, untyped(7), untyped(undefined), untyped([1])]) {
      await rejectsWith(store.get(key), 'BAD_KEY', 'none')
      await rejectsWith(store.put(key, 'v'), 'BAD_KEY', 'none')
      await rejectsWith(store.delete(key), 'BAD_KEY', 'none')
      await rejectsWith(
        store.resolve(key, () => 'v'),
        'BAD_KEY',
        'none',
      )
    }
    await rejectsWith(store.put('mistakes', half), 'BAD_REQUEST', 'none')
    await rejectsWith(store.put('mistakes', 'v', { context: 'no context' }), 'BAD_CONTEXT', 'none')
    for (const ttlMs of [0, -1, Number.NaN, 1e15, untyped('5s'), untyped('5000')]) {
      await rejectsWith(store.put('mistakes', 'v', { ttlMs }), 'BAD_TTL', 'none')
    }
    for (const timeoutMs of [0, -1, Number.NaN, 1e15, untyped('5s'), untyped('5000')]) {
      await rejectsWith(store.get('mistakes', { timeoutMs }), 'BAD_TIMEOUT', 'none')
      await rejectsWith(store.put('mistakes', 'v', { timeoutMs }), 'BAD_TIMEOUT', 'none')
      await rejectsWith(store.batch([{ op: 'get', key: 'mistakes' }], { timeoutMs }), 'BAD_TIMEOUT', 'none')
      await rejectsWith(
        store.resolve('mistakes', () => 'v', { timeoutMs }),
        'BAD_TIMEOUT',
        'none',
      )
    }
    await rejectsWith(store.get('mistakes', { r: 4 }), 'BAD_QUORUM', 'none')
    await rejectsWith(store.put('mistakes', 'v', { w: 4 }), 'BAD_QUORUM', 'none')
    await rejectsWith(store.batch([{ op: 'get', key: 'mistakes' }], { r: 4 }), 'BAD_QUORUM', 'none')
    await rejectsWith(store.bucket('nowhere').get('mistakes'), 'BUCKET_NOT_FOUND', 'none')
    await rejectsWith(store.bucket('no bucket').put('mistakes', 'v'), 'BAD_BUCKET', 'none')
    await rejectsWith(store.list({ limit: 0 }).next(), 'BAD_REQUEST', 'none')
    await rejectsWith(store.batch([untyped({ op: 'del', key: 'mistakes' })]), 'BAD_REQUEST', 'none')
    const signal = untyped(new AbortController())
    await rejectsWith(store.get('mistakes', { signal }), 'BAD_REQUEST', 'none')
    await rejectsWith(store.get('mistakes', { signal: AbortSignal.abort() }), 'ABORTED', 'none')
    assert.equal((await store.get('mistakes'))!.text(), 'value')
  })

  storeTest('an unknown option is refused with the right name', async (store) => {
    const refused = (promise: Promise<unknown>, message: RegExp): Promise<unknown> =>
      rejectsWith(promise, 'BAD_REQUEST', 'none', message)
    await refused(store.put('options', 'v', untyped({ ttl: 5 })), /'ttl'; use 'ttlMs' instead/)
    await refused(store.get('options', untyped('one')), /'one'; expected an object/)
    await refused(store.get('options', untyped({ deadline: 5 })), /'deadline'; use 'timeoutMs' instead/)
    await refused(store.get('options', untyped({ timeout: 5 })), /'timeout'; use 'timeoutMs' instead/)
    await refused(store.delete('options', untyped({ ifmatch: '*' })), /did you mean 'ifMatch'/)
    await refused(store.delete('options', untyped({ ttl: 5 })), /'ttl'; valid names are/)
    await refused(
      store.resolve('options', () => 'v', untyped({ ttl: 5 })),
      /'ttlMs'/,
    )
    await refused(store.batch([], untyped({ timeout: 5 })), /'timeoutMs'/)
    await refused(store.batch([untyped({ op: 'put', key: 'options', value: 'v', ttl: 5 })]), /'ttlMs'/)
    await refused(store.list(untyped({ perfix: 'a' })).next(), /did you mean 'prefix'/)
    await refused(store.putBucket('options', untyped({ ttl: 5 })), /'ttlMs'/)
    assert.equal(await store.get('options', untyped({ timeout: undefined })), undefined)
  })
}

/** Runs the tests that close their store. */
export function closedStoreSuite(name: string, open: () => Promise<Store>): void {
  test(`${name}: after close() every call is CLOSED`, async () => {
    const store = await open()
    const bucket = store.bucket('default')
    await store.put('key', 'value')
    await store.close()
    await store.close()
    const calls = [
      store.get('key'),
      store.put('key', 'value'),
      store.delete('key'),
      ofAnyKind(store).touch('key', 1),
      ofAnyKind(store).increment('key'),
      ofAnyKind(store).edit('key', { add: ['member'] }),
      ofAnyKind(store).transaction([], [{ op: 'get', key: 'key' }]),
      store.bucket('strong').update('key', () => 'value'),
      store.resolve('key', () => 'value'),
      store.batch([{ op: 'get', key: 'key' }]),
      store.list().next(),
      store.buckets(),
      store.putBucket('bucket'),
      store.deleteBucket('bucket'),
      bucket.get('key'),
    ]
    await Promise.all(calls.map((call) => rejectsWith(call, 'CLOSED', 'none')))
  })
}
