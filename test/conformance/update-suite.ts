/** Tests of `update`, `resolve` and entries with siblings. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { inspect } from 'node:util'
import type { ListedEntry, Store, StrongBucket, Update, UpdateOptions, Value } from '../../src/client/api/store.ts'
import { ofAnyKind } from '../support/buckets.ts'
import { rejectsWith } from '../support/errors.ts'

const hourMs = 3_600_000

/** Leaves the key with one sibling for each value. */
async function putSiblings(bucket: Store, key: string, ...values: readonly Value[]): Promise<void> {
  const { context } = await bucket.put(key, 'replaced')
  for (const value of values) await bucket.put(key, value, { context })
}

/** Returns what the function of an update gets for a key. */
async function decoded(strong: StrongBucket, key: string): Promise<unknown> {
  let given: unknown
  await strong.update(key, (value) => {
    given = value
    return undefined
  })
  return given
}

export function updateSuite(name: string, open: () => Promise<Store>): void {
  const updateTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const store = await open()
      await run(store.bucket('strong'), store)
    })
  }

  updateTest('update() refuses an available bucket before it calls its function', async (strong, store) => {
    await store.put('not strong', 1)
    const never = (): never => assert.fail('The function was called')
    for (const key of ['not strong', 'not strong and absent']) {
      await rejectsWith(
        ofAnyKind(store).update(key, never),
        'NEEDS_STRONG_BUCKET',
        'none',
        /bucket\('strong'\), or resolve\(/,
      )
    }
    await rejectsWith(strong.update('not strong', 5 as never), 'BAD_REQUEST', 'none', /expected a function/)
    await rejectsWith(store.resolve('not strong', 5 as never), 'BAD_REQUEST', 'none', /expected a function/)
  })

  updateTest('update() gets what put() was given, and then what it returned itself', async (strong) => {
    assert.equal(await decoded(strong, 'decoded'), undefined)
    const texts = ['', '42', '{"a":1}', '\ufeffGrüße']
    const values = [
      41,
      Number.MAX_SAFE_INTEGER,
      1e21,
      false,
      { list: [1, 'b'] },
      ...texts,
      Uint8Array.of(52, 50),
      Uint8Array.of(255),
    ]
    for (const value of values) {
      await strong.put('decoded', value)
      assert.deepEqual(await decoded(strong, 'decoded'), value)
      for (const next of [7, 'text', Uint8Array.of(55)]) {
        await strong.batch([{ op: 'put', key: 'decoded', value }])
        await strong.update('decoded', (old) => {
          assert.deepEqual(old, value)
          return next
        })
        assert.deepEqual(await decoded(strong, 'decoded'), next, `${inspect(next)} after ${inspect(value)}`)
      }
    }
    await strong.put('decoded', '41')
    await strong.increment('decoded')
    assert.equal(await decoded(strong, 'decoded'), 42)
  })

  updateTest('update() decodes by the content type, and keeps that type if it fits', async (strong) => {
    for (const [contentType, stored, given, next, text] of [
      ['application/ld+json', '{}', {}, [1], '[1]'],
      ['Application/JSON; charset=utf-8', '"a"', 'a', 'b', '"b"'],
      ['text/html', '<p>', '<p>', '<hr>', '<hr>'],
      ['text/plain; charset=utf-16le', 'a\0', Uint8Array.of(97, 0), Uint8Array.of(98, 0), 'b\0'],
      ['image/png', 'a', Uint8Array.of(97), Uint8Array.of(98), 'b'],
    ] as const) {
      await strong.put('typed', stored, { contentType })
      assert.deepEqual(await decoded(strong, 'typed'), given)
      await strong.update('typed', () => next)
      const entry = (await strong.get('typed'))!
      assert.deepEqual([entry.contentType, entry.text()], [contentType, text])
    }
    await strong.update('typed', () => 'a,b', { contentType: 'text/csv' })
    assert.equal((await strong.get('typed'))!.contentType, 'text/csv')
  })

  updateTest('update() refuses a value that it cannot decode', async (strong) => {
    await strong.put('undecodable', '{"cut off', { contentType: 'application/json' })
    const update = strong.update('undecodable', () => 1)
    await rejectsWith(update, 'CONFLICT', 'none', /Cannot decode the value of .undecodable/)
    assert.equal((await strong.get('undecodable'))!.text(), '{"cut off')
  })

  updateTest('update() creates, leaves alone, deletes, and passes on an error of its function', async (strong) => {
    const made = (await strong.update<number>('life', async (old = 0) => old + 1, { ttlMs: hourMs }))!
    const { etag, expiresAtMs } = (await strong.get('life'))!
    assert.deepEqual([made.key, made.json(), made.etag, made.expiresAtMs], ['life', 1, etag, expiresAtMs])
    await assert.rejects(
      strong.update('life', () => Promise.reject(new RangeError('Sold out'))),
      RangeError,
    )
    assert.equal((await strong.update('life', () => undefined))!.etag, etag)
    assert.equal((await strong.update('life', () => 2))!.expiresAtMs, expiresAtMs)
    assert.equal((await strong.update('life', () => 3, { ttlMs: Number.POSITIVE_INFINITY }))!.expiresAtMs, undefined)
    for (const next of [null, null, undefined]) {
      assert.equal(await strong.update('life', () => next), undefined)
      assert.equal(await strong.has('life'), false)
    }
  })

  updateTest('update() starts again if the key has changed, and resolve() leaves a sibling', async (strong, store) => {
    const textsAfter = async (bucket: StrongBucket, call: 'update' | 'resolve', disturb: () => Promise<unknown>) => {
      await bucket.put('raced', 'old')
      const next = async (value: unknown): Promise<string> => {
        if (value === 'old') await disturb()
        return `${value}!`
      }
      await (call === 'update' ? bucket.update('raced', next) : bucket.resolve('raced', ([value]) => next(value)))
      return (await bucket.get('raced'))!.values.map((value) => value.text()).sort()
    }
    for (const call of ['update', 'resolve'] as const) {
      assert.deepEqual(await textsAfter(strong, call, () => strong.put('raced', 'other')), ['other!'])
      assert.deepEqual(await textsAfter(strong, call, () => strong.delete('raced')), ['undefined!'])
    }
    assert.deepEqual(await textsAfter(ofAnyKind(store), 'resolve', () => store.put('raced', 'other')), [
      'old!',
      'other',
    ])
    assert.deepEqual(await textsAfter(ofAnyKind(store), 'resolve', () => store.delete('raced')), ['old!'])
  })

  updateTest('concurrent updates apply in order, and each gets its own entry', async (strong) => {
    const add = (count = 0): number => count + 1
    const updates = Array.from({ length: 200 }, (_, index) =>
      strong.update<number>('queue', index % 2 === 0 ? add : async (count) => add(count)),
    )
    const entries = await Promise.all(updates)
    assert.deepEqual(
      entries.map((entry) => entry!.json()),
      updates.map((_, index) => index + 1),
    )
    const etags = entries.map((entry) => entry!.etag)
    assert.deepEqual(etags, [...new Set(etags)].sort())
    assert.equal(etags.at(-1), (await strong.get('queue'))!.etag)
  })

  updateTest('concurrent updates have the results that they would have one by one', async (strong) => {
    const outcomes = async (key: string, isConcurrent: boolean): Promise<unknown[]> => {
      const calls: (readonly [Update, UpdateOptions?])[] = [
        [() => 'first'],
        [(text) => `${text} and`, { ttlMs: hourMs, contentType: 'text/html' }],
        [() => undefined],
        [(text) => assert.fail(`after ${text}`)],
        [() => new Map()],
        [(text) => `${text} more`],
        [() => null],
        [(text) => [text === undefined]],
        [(list) => delay(30, list as Value)],
        [(list) => [list]],
        [() => 'bad expiry', { ttlMs: -1 }],
        [(list) => [list]],
        [() => 'expired', { expiresAtMs: Date.now() - hourMs }],
        [(value) => String(value)],
      ]
      const all: Promise<unknown>[] = []
      for (const [next, options] of calls) {
        const outcome = strong.update(key, next, options).then(
          (entry) => entry && [entry.text(), entry.contentType, entry.expiresAtMs !== undefined],
          (error) => error.message,
        )
        all.push(outcome)
        if (!isConcurrent) await outcome
      }
      return await Promise.all(all)
    }
    const expected = await outcomes('one by one', false)
    assert.deepEqual(expected[5], ['first and more', 'text/html', true])
    assert.deepEqual(await outcomes('at once', true), expected)
  })

  updateTest('an update that is aborted before its write leaves no trace in those behind it', async (strong) => {
    const controller = new AbortController()
    const append = (letter: string, options: UpdateOptions = {}) => {
      const next = (text = ''): string => {
        if (options.signal !== undefined) controller.abort()
        return text + letter
      }
      return strong.update('aborted', next, options)
    }
    const { signal } = controller
    await Promise.all([append('a'), append('b'), rejectsWith(append('c', { signal }), 'ABORTED', 'none'), append('d')])
    assert.equal((await strong.get('aborted'))!.text(), 'abd')
  })

  updateTest('resolve() joins siblings, creates, deletes and leaves alone', async (_, store) => {
    await putSiblings(store, 'team', ['Ada', 'Grace'], ['Ada', 'Edith'])
    const union = (await store.resolve<string[]>('team', (teams) => [...new Set(teams.flat())].sort()))!
    const entry = (await store.get('team'))!
    assert.deepEqual([union.json(), entry.json()], Array(2).fill(['Ada', 'Edith', 'Grace']))
    assert.deepEqual([union.etag, union.contentType, union.key], [entry.etag, 'application/json', 'team'])
    assert.equal((await store.resolve('team', () => undefined))!.etag, entry.etag)
    for (const next of [null, null, undefined]) {
      assert.equal(await store.resolve('team', () => next), undefined)
      assert.equal(await store.has('team'), false)
    }
    const again = (await store.resolve('team', async (values) => values.length, { ttlMs: 60_000 }))!
    assert.deepEqual([again.json(), again.expiresAtMs], [0, (await store.get('team'))!.expiresAtMs])
  })

  updateTest('resolve() keeps the latest expiry of the siblings, and not that of the bucket', async (_, store) => {
    const bucket = await store.putBucket('kept', { ttlMs: 60_000 })
    const expiryAfter = async (options = {}): Promise<number | undefined> => {
      await bucket.resolve('key', () => 'merged', options)
      return (await bucket.get('key'))!.expiresAtMs
    }
    const { context } = await bucket.put('key', 'first')
    const latest = await bucket.put('key', 'long', { context, ttlMs: hourMs })
    await bucket.put('key', 'short', { context })
    assert.equal(await expiryAfter(), latest.expiresAtMs)
    assert.equal(await expiryAfter({ ttlMs: Number.POSITIVE_INFINITY }), undefined)
    assert.equal(await expiryAfter(), undefined)
    await store.deleteBucket('kept')
  })

  updateTest('concurrent merges of one store lose nothing', async (_, store) => {
    await Promise.all(Array.from({ length: 20 }, () => store.resolve<number>('count', ([count = 0]) => count + 1)))
    assert.equal((await store.get('count'))!.json(), 20)
  })

  updateTest('an entry with siblings refuses to give one value, but can be listed and printed', async (_, store) => {
    await putSiblings(store, 'siblings/cart', ['pear'], ['plum'])
    const entries: (ListedEntry | undefined)[] = [
      await store.get('siblings/cart'),
      await store.resolve('siblings/cart', () => undefined),
      ...(await store.getMany(['siblings/cart'])),
      (await store.batch([{ op: 'get', key: 'siblings/cart' }]))[0]!.entry,
      ...(await Array.fromAsync(store.list({ prefix: 'siblings/' }))),
    ]
    assert.equal(entries.length, 5)
    const refusal = { code: 'HAS_SIBLINGS', message: /siblings\/cart. has 2 values.*entry\.values.*resolve\(/ }
    for (const entry of entries as ListedEntry[]) {
      for (const read of [() => entry.value, () => entry.text(), () => entry.json()]) assert.throws(read, refusal)
      await assert.rejects(store.put('copy of siblings', entry), refusal)
      assert.deepEqual(entry.values.flatMap((value) => value.json()).sort(), ['pear', 'plum'])
      assert.match(inspect(entry, { showHidden: true, getters: true }), /siblings\/cart/)
      for (const copy of [{ ...entry }, JSON.parse(JSON.stringify(entry)), structuredClone(entry)]) {
        assert.deepEqual([copy.values.length, 'value' in copy], [2, false])
      }
    }
    assert.deepEqual(entries[0], entries[2])
    await putSiblings(store, 'siblings/cart', ['fig'], ['plum'])
    assert.notDeepEqual((await store.get('siblings/cart'))!.values, entries[0]!.values)
  })
}
