/** Tests of typed buckets, schemas and the form of results. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as v from 'valibot'
import type { SchemaIssue, StandardSchema, Store } from '../../src/client/api/store.ts'
import { ofAnyKind, propertiesOf } from '../support/buckets.ts'
import { hasCode, rejectsWith } from '../support/errors.ts'

const fields = { name: v.pipe(v.string(), v.trim()), visits: v.optional(v.number(), 0) }
const userSchemas = {
  synchronous: v.object(fields),
  asynchronous: v.pipeAsync(
    v.object(fields),
    v.checkAsync(async () => true),
  ),
}
const ada = { name: 'Ada', visits: 0 }
const invalid = { name: 7 } as never
const hourMs = 3_600_000

const schemaOf = (validate: StandardSchema['~standard']['validate']): StandardSchema => ({
  '~standard': { version: 1, validate },
})
const jsonOf = (result: unknown) => JSON.parse(JSON.stringify(result))

export function typedSuite(name: string, open: () => Store): void {
  const typedTest = (title: string, run: (store: Store) => Promise<void>): void => {
    test(`${name}: ${title}`, () => run(open()))
  }

  typedTest('content is the value that put was given', async (store) => {
    for (const value of [{ a: [1] }, '42', 42, null, false, new Uint8Array([255, 0])]) {
      await store.put('content', value)
      const entry = await store.get('content')
      assert.deepEqual([entry?.content, entry?.values[0]?.content], [value, value])
      assert.equal(entry?.content, entry?.content)
    }
  })

  for (const [kind, schema] of Object.entries(userSchemas)) {
    const prefix = `{${kind}}`

    typedTest(`every write stores the output of a ${kind} schema`, async (store) => {
      const [users, plain] = [store.bucket('strong', { schema }), store.bucket('strong')]
      const given = { name: ' Ada ', password: 'secret' }
      await users.put(`${prefix}w:put`, given)
      await users.batch([{ op: 'put', key: `${prefix}w:batch`, value: given }])
      await users.transaction([], [{ op: 'put', key: `${prefix}w:transaction`, value: given }])
      assert.deepEqual((await users.update(`${prefix}w:update`, () => given)).content, ada)
      assert.deepEqual((await users.resolve(`${prefix}w:merge`, async () => given)).content, ada)
      await plain.put(`${prefix}source`, given, { contentType: 'application/ld+json' })
      await users.put(`${prefix}w:copy`, (await plain.get(`${prefix}source`)) as never)
      const stored = await Array.fromAsync(plain.list({ prefix: `${prefix}w:` }), (entry) => entry.text())
      assert.deepEqual(stored, Array(6).fill(JSON.stringify(ada)))
      assert.equal((await users.update(`${prefix}w:copy`, () => ada)).contentType, 'application/ld+json')
      assert.equal(await users.update(`${prefix}w:copy`, () => null), undefined)
    })

    typedTest(`a write that a ${kind} schema refuses changes nothing`, async (store) => {
      const users = store.bucket('strong', { schema })
      const key = `${prefix}refused`
      const operations = [
        { op: 'put', key, value: ada },
        { op: 'put', key, value: invalid },
      ] as const
      for (const write of [
        () => users.put(key, invalid),
        () => users.batch(operations),
        () => users.transaction([], operations),
        () => users.update(key, () => invalid),
        () => users.resolve(key, async () => invalid),
      ]) {
        const { extra } = await rejectsWith(write(), 'INVALID_VALUE', 'none', /refused.*name: Invalid type/)
        assert.deepEqual([extra?.['key'], (extra!['issues'] as SchemaIssue[]).length], [key, 1])
      }
      assert.equal(await users.has(key), false)
    })

    typedTest(`every read gives the output of a ${kind} schema`, async (store) => {
      const users = store.bucket('strong', { schema })
      const key = `${prefix}old`
      await store.bucket('strong').put(key, { name: 'Ada', dropped: true })
      const given: unknown[] = []
      const entries = [
        await users.get(key),
        ...(await users.getMany([key])),
        ...(await Array.fromAsync(users.list({ prefix: key }))),
        (await users.batch([{ op: 'get', key }]))[0].entry,
        (await users.transaction([], [{ op: 'get', key }]))[0].entry,
        await users.update(key, (user) => void given.push(user)),
        await users.resolve(key, (all) => void given.push(...all)),
      ]
      const contents = entries.map((entry) => [entry?.content, entry?.json(), entry?.values[0]?.content])
      assert.deepEqual(contents, Array(7).fill([ada, ada, ada]))
      assert.deepEqual(given, [ada, ada])
      assert.equal(await users.get(`${prefix}absent`), undefined)
    })

    typedTest(`every read fails on a value that a ${kind} schema refuses`, async (store) => {
      const [users, plain] = [store.bucket('strong', { schema }), store.bucket('strong')]
      const [key, other] = [`${prefix}bad`, `${prefix}other`]
      const never = (): never => assert.fail('The function was called')
      for (const value of [invalid, '{']) {
        await plain.put(key, value, { contentType: 'application/json' })
        for (const read of [
          () => users.get(key),
          () => users.getMany([other, key]),
          () => Array.fromAsync(users.list({ prefix: key })),
          () => users.transaction([], [{ op: 'get', key }]),
          () => users.update(key, never),
          () => users.resolve(key, never),
        ]) {
          await rejectsWith(read(), 'INVALID_STORED_VALUE', 'none', /bad.*application\/json/)
        }
      }
      const operations = [
        { op: 'get', key },
        { op: 'put', key: other, value: ada },
      ] as const
      await rejectsWith(users.transaction([], operations), 'INVALID_STORED_VALUE', 'unknown', /was applied/)
      assert.equal((await users.delete(other)).existed, true)
      const [failed, written] = await users.batchSettled(operations)
      assert.deepEqual([failed.error?.code, written.error], ['INVALID_STORED_VALUE', undefined])
      assert.equal(await users.clear({ prefix: key }), 1)
    })

    typedTest(`update and resolve keep the fields that a ${kind} schema drops`, async (store) => {
      const key = `${prefix}newer`
      const unseen = JSON.parse('{"plan":"pro","__proto__":{"a":1}}')
      for (const [bucket, call] of [
        ['strong', 'update'],
        ['strong', 'resolve'],
        ['default', 'resolve'],
      ] as const) {
        await store.bucket(bucket).put(key, { ...ada, ...unseen })
        const entry = await store.bucket(bucket, { schema })[call as 'resolve'](key, () => ({ ...ada, visits: 1 }))
        assert.deepEqual(entry.content, { ...ada, visits: 1 })
        assert.deepEqual((await store.bucket(bucket).get(key))?.content, { ...ada, visits: 1, ...unseen })
      }
      const merged = async (...siblings: object[]) => {
        const { context } = await store.put(key, ada)
        for (const fields of siblings) await store.put(key, { ...ada, ...fields }, { context })
        await store.bucket('default', { schema }).resolve(key, () => ada)
        return (await store.get(key))?.content
      }
      assert.deepEqual(await merged({ plan: 'pro' }, { plan: 'pro', age: 36 }), { ...ada, plan: 'pro', age: 36 })
      await rejectsWith(merged({ plan: 'pro' }, { plan: 'free' }), 'INVALID_VALUE', 'none', /value\.plan.*looseObject/)
      assert.equal((await store.get(key))?.values.length, 2)
    })

    typedTest(`a ${kind} schema checks each sibling`, async (store) => {
      const users = store.bucket('default', { schema })
      const key = `${prefix}siblings`
      const { context } = await store.put(key, 'replaced')
      for (const name of ['Ada', 'Bob']) await store.put(key, { name }, { context })
      const entry = await users.get(key)
      assert.deepEqual(new Set(entry?.values.map(({ content }) => content)), new Set([ada, { ...ada, name: 'Bob' }]))
      assert.throws(() => entry?.content, hasCode('HAS_SIBLINGS'))
      assert.throws(() => entry?.json(), hasCode('HAS_SIBLINGS'))
      await rejectsWith(users.put('copy', entry!), 'HAS_SIBLINGS')
      await store.put(key, invalid, { context })
      await rejectsWith(users.get(key), 'INVALID_STORED_VALUE')
    })
  }

  typedTest('an update keeps nested fields that its schema drops, or else fails', async (store) => {
    const named = v.object({ name: v.string() })
    const schema = v.object({ owner: v.optional(named), items: v.array(named) })
    type Cart = v.InferOutput<typeof schema>
    const [pear, plum, fig] = [{ name: 'pear', kg: 1 }, { name: 'plum', kg: 2 }, { name: 'fig' }]
    const cart = { owner: { name: 'Ada', plan: 'pro' }, items: [pear, plum] }
    const plain = store.bucket('strong')
    const after = async (change: (cart: Cart) => unknown) => {
      await plain.put('nested', cart)
      await store.bucket('strong', { schema }).update('nested', (old) => {
        change(old!)
        return old
      })
      return (await plain.get('nested'))?.content
    }
    const renamed = await after((old) => Object.assign(old, { owner: { name: 'Bob' } }))
    assert.deepEqual(renamed, { ...cart, owner: { name: 'Bob', plan: 'pro' } })
    assert.deepEqual(await after((old) => delete old.owner), { items: cart.items })
    assert.deepEqual(await after(({ items }) => items.reverse().push(fig)), { ...cart, items: [plum, pear, fig] })
    assert.deepEqual(await after(({ items }) => items.shift()), { ...cart, items: [plum] })
    await rejectsWith(
      after(({ items }) => items.fill(fig, 1)),
      'INVALID_VALUE',
      'none',
      /value\.items\[\]/,
    )
    assert.deepEqual((await plain.get('nested'))?.content, cart)

    const renaming = schemaOf((old) => ({
      value: { name: (old as { nick?: string }).nick ?? (old as typeof fig).name },
    }))
    await plain.put('nested', { nick: 'Ada' })
    await rejectsWith(
      store.bucket('strong', { schema: renaming }).update('nested', () => fig),
      'INVALID_VALUE',
      'none',
    )
  })

  typedTest('json() of a value that is not JSON names the key, the type and the cure', async (store) => {
    for (const [value, contentType, message] of [
      ['hello', undefined, /'no json'.*text\/plain.*text\(\)/],
      [new Uint8Array([255]), undefined, /octet-stream.*bytes from value/],
      ['{', 'application/json', /application\/json.*Replace it/],
    ] as const) {
      await store.put('no json', value, { contentType })
      const entry = await store.get('no json')
      assert.throws(() => entry?.json(), { code: 'CONFLICT', message })
    }
  })

  typedTest('listPage() continues at its cursor, and refuses any other', async (store) => {
    for (const prefix of ['{paged}:', 'paged:']) {
      const keys = Array.from({ length: 45 }, (_, index) => `${prefix}${10 + index}`)
      await store.batch(keys.map((key) => ({ op: 'put' as const, key, value: { name: 'Ada' } })))
      const users = store.bucket('default', { schema: userSchemas.asynchronous })
      const first = await users.listPage({ prefix, limit: 20, cursor: null })
      const { cursor } = first
      assert.match(cursor!, /^[\w-]+$/)
      const second = await users.listPage({ prefix, limit: 20, cursor })
      const last = await users.listPage({ prefix, cursor: second.cursor })
      const pages = [first, second, last].map(({ entries }) => entries.map(({ key }) => key))
      assert.deepEqual([pages.map(({ length }) => length), last.cursor], [[20, 20, 5], undefined])
      assert.deepEqual(prefix === 'paged:' ? pages.flat().sort() : pages.flat(), keys)
      assert.deepEqual(jsonOf(first).entries[0].value.name, 'Ada')
      assert.deepEqual(last.entries[0]?.content, ada)
      assert.deepEqual(jsonOf(await store.listPage({ prefix: keys[0]!, values: false })), {
        entries: [{ key: keys[0] }],
      })
      await rejectsWith(users.listPage({ prefix: `${prefix}1`, cursor }), 'BAD_CURSOR', 'none')
      for (const bad of ['', '&?', cursor!.slice(4), ['a'] as never]) {
        await rejectsWith(users.listPage({ prefix, cursor: bad }), 'BAD_CURSOR', 'none')
      }
    }
  })

  typedTest('a schema works for strings, bytes and dates', async (store) => {
    const date = v.pipe(
      v.union([v.date(), v.string()]),
      v.transform((given) => new Date(given)),
    )
    const cases: [StandardSchema, unknown][] = [
      [v.picklist(['1', '2']), '1'],
      [v.instance(Uint8Array), new Uint8Array([255])],
      [v.object({ at: date }), { at: new Date(5) }],
      [v.nullable(v.number()), null],
    ]
    for (const [schema, value] of cases) {
      const bucket = store.bucket('default', { schema })
      await bucket.put('forms', value)
      assert.deepEqual((await bucket.get('forms'))?.content, value)
    }
  })

  typedTest('a write is refused if a read would not give its value back', async (store) => {
    const put = (schema: StandardSchema, value: unknown, contentType?: string) =>
      store.bucket('default', { schema }).put('unstable', value, { contentType })
    const cents = v.pipe(
      v.number(),
      v.transform((euros) => 100 * euros),
    )
    await rejectsWith(put(cents, 1), 'INVALID_VALUE', 'none', /would change the stored value/)
    await rejectsWith(put(v.object({ at: v.date() }), { at: new Date() }), 'INVALID_VALUE', 'none', /refuse.*at: /)
    await rejectsWith(put(v.number(), 1, 'text/plain'), 'INVALID_VALUE', 'none', /would refuse/)
    await rejectsWith(put(v.set(v.number()), new Set([1])), 'BAD_REQUEST', 'none', /of type Set/)
    assert.equal(await store.has('unstable'), false)
  })

  typedTest('increment() and edit() work with a schema, which checks what is read', async (store) => {
    const counters = store.bucket('strong', { schema: v.pipe(v.number(), v.maxValue(2)) })
    await counters.batch([{ op: 'increment', key: 'checked counter', by: 2 }])
    assert.equal((await counters.get('checked counter'))!.content, 2)
    await counters.increment('checked counter')
    await rejectsWith(counters.get('checked counter'), 'INVALID_STORED_VALUE', 'none')

    await store.putBucket('checked-usage', { conflict: 'merge' })
    const schema = v.object({ calls: v.number(), plan: v.optional(v.string(), 'free') })
    const usage = store.bucket('checked-usage', { schema })
    await usage.edit('ada', { increment: { calls: 2 } })
    assert.deepEqual((await usage.get('ada'))!.content, { calls: 2, plan: 'free' })
    // @ts-expect-error A string is not a counter.
    await usage.edit('ada', { increment: { plan: 1 } })
    await rejectsWith(usage.get('ada'), 'INVALID_STORED_VALUE', 'none', /plan.*Correct it with edit/)
  })

  typedTest('a schema that hangs or throws ends the call with a coded error', async (store) => {
    const hanging = store.bucket('default', { schema: schemaOf(() => new Promise(() => {})) })
    await store.put('hangs', 1)
    await rejectsWith(hanging.put('hangs', 2, { timeoutMs: 5 }), 'TIMEOUT', 'none', /schema took/)
    const controller = new AbortController()
    const aborted = hanging.put('hangs', 2, { signal: controller.signal })
    controller.abort()
    await rejectsWith(aborted, 'ABORTED', 'none')
    const cause = new Error('broken')
    const throwing = (): never => {
      throw cause
    }
    for (const validate of [throwing, async () => throwing()]) {
      const bucket = store.bucket('default', { schema: schemaOf(validate) })
      assert.equal((await rejectsWith(bucket.put('hangs', 2), 'INVALID_VALUE', 'none', /broken/)).cause, cause)
    }
    assert.equal((await store.get('hangs'))?.content, 1)
    for (const options of [{ schema: {} }, { schema: null }, { shema: v.number() }, v.number()]) {
      assert.throws(() => store.bucket('default', options as never), hasCode('BAD_REQUEST', /schema/))
    }
  })

  typedTest('a write with a schema keeps its order, and its key', async (store) => {
    const numbers = store.bucket('strong', { schema: v.number() })
    await Promise.all([numbers.put('ordered', 1), store.bucket('strong').put('ordered', 2)])
    assert.equal((await numbers.get('ordered'))?.content, 2)
    const key = Buffer.from('own key')
    const written = store.bucket('default', { schema: userSchemas.asynchronous }).put(key, ada)
    key.fill(120)
    await written
    assert.equal(await store.has('own key'), true)
  })

  typedTest('a result has each field that its type promises', async (store) => {
    await store.putBucket('typed-merging', { conflict: 'merge' })
    for (const bucket of [store, store.bucket('strong'), store.bucket('typed-merging')].map(ofAnyKind)) {
      const key = 'promised'
      const results = [await bucket.put(key, 1, { expiresAtMs: Date.now() - hourMs }), await bucket.put(key, 1)]
      const [{ written, error }] = await bucket.batch([{ op: 'put', key, value: 1 }])
      assert.ifError(error)
      results.push(written!)
      if (bucket.name === 'strong') {
        results.push(await bucket.increment(key), (await bucket.touch(key, hourMs))!)
        results.push(await bucket.increment('promised, expired', 1, { expiresAtMs: Date.now() - hourMs }))
      }
      for (const [index, { etag }] of results.entries()) assert.equal(typeof etag, 'string', `${bucket.name} ${index}`)
    }
  })

  typedTest('JSON.stringify shows all of a result, with its value decoded', async (store) => {
    const cases = [
      [{ a: [1] }, undefined, { value: { a: [1] } }],
      ['text', undefined, { value: 'text' }],
      [new Uint8Array([255, 0]), undefined, { value64: '/wA=' }],
      ['{', 'application/json', { value: '{' }],
      ['9007199254740993', 'application/json', { value: '9007199254740993' }],
    ] as const
    for (const [value, type, shown] of cases) {
      const written = await store.put('stringified', value, { contentType: type, ttlMs: hourMs })
      const entry = (await store.get('stringified'))!
      const { contentType, expiresAtMs, modifiedAtMs, etag, context, receipt } = entry
      const listed = { key: 'stringified', ...shown, contentType, expiresAtMs, modifiedAtMs, etag, context }
      assert.deepEqual(jsonOf(entry), { ...listed, receipt: jsonOf(receipt) })
      assert.deepEqual(jsonOf(await Array.fromAsync(store.list({ prefix: 'stringified' }))), [listed])
      assert.deepEqual([jsonOf(written).etag, jsonOf(written).expiresAtMs], [etag, expiresAtMs])
    }
    const prefix = new Uint8Array([254, 254])
    await store.put(prefix, 1)
    assert.deepEqual(jsonOf(await Array.fromAsync(store.list({ prefix, values: false }))), [{ key64: '_v4' }])
    await store.delete(prefix)
    const counted = jsonOf(await store.bucket('strong').increment('stringified', 3))
    assert.deepEqual([counted.total, counted.existed, typeof counted.etag], [3, false, 'string'])
  })

  typedTest('an option that is undefined is the same as none, unless it guards a write', async (store) => {
    const strong = store.bucket('strong', { schema: undefined })
    const key = '{undefined}a'
    const limits = { timeoutMs: undefined, signal: undefined }
    const write = { ttlMs: undefined, expiresAtMs: undefined }
    const put = { op: 'put', key, value: 1, ...write } as const
    await strong.put(key, 1, { ...limits, ...write, w: undefined, durability: undefined, contentType: undefined })
    const increment = { op: 'increment', key, by: undefined } as const
    assert.equal((await strong.transaction([], [put, increment], limits))[1].total, 2)
    await rejectsWith(strong.batch([{ op: 'touch', key, ...write } as never]), 'BAD_TTL')
    assert.equal(
      (await strong.update(key, () => 5, { ...limits, ttlMs: undefined, contentType: undefined })).content,
      5,
    )
    const range = { prefix: '{undefined}', limit: undefined, values: undefined, reverse: undefined }
    assert.deepEqual(await Array.fromAsync(strong.list(range), ({ content }) => content), [5])
    await store.putBucket('undefined', { ttlMs: hourMs, r: 'one', durability: 'os' })
    const before = await propertiesOf(store, 'undefined')
    const properties = { ttlMs: undefined, r: undefined, durability: undefined, conflict: undefined }
    await store.putBucket('undefined', properties)
    assert.deepEqual(await propertiesOf(store, 'undefined'), before)
  })
}
