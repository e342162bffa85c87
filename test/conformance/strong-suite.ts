/** Tests of the calls that need a strong bucket. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import type { Store, StrongBucket } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import { ofAnyKind } from '../support/buckets.ts'
import { rejectsWith } from '../support/errors.ts'
import { until } from '../support/wait.ts'

/** Passes a value that the types forbid, as a program without types may. */
const untyped = (value: unknown): never => value as never
const hourMs = 3_600_000

export function strongSuite(name: string, open: () => Promise<Store>): void {
  const strongTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const store = await open()
      await run(store.bucket('strong'), store)
    })
  }

  strongTest('a failed condition says whether the key exists, has changed or is absent', async (strong) => {
    const { etag } = await strong.put('{why}a', 1)
    await strong.put('{why}a', 2)
    for (const [key, condition, message] of [
      ['{why}a', { ifNoneMatch: '*' }, /has a value already.*another key/],
      ['{why}a', { ifMatch: etag }, /has changed since.*Read it again/],
      ['{why}b', { ifMatch: etag }, /has no value.*create it/],
      ['{why}b', { ifMatch: '*' }, /has no value.*create it/],
    ] as const) {
      await rejectsWith(strong.put(key, 3, condition), 'PRECONDITION_FAILED', 'none', message)
      const checks = [
        { key: '{why}c', ifNoneMatch: '*' },
        { key, ...condition },
      ] as const
      await rejectsWith(strong.transaction(checks, []), 'PRECONDITION_FAILED', 'none', message)
      const [{ error }] = await strong.batchSettled([{ op: 'put', key, value: 3, ...condition }])
      assert.match(error!.message, message)
    }
  })

  strongTest(
    'an available bucket refuses conditions, touch, increment, transactions and idempotency keys',
    async (_, store) => {
      const { etag } = await store.put('available', 1)
      const calls = [
        store.put('available', 2, { ifMatch: etag! }),
        store.put('available', 2, { ifNoneMatch: '*' }),
        store.delete('available', { ifMatch: '*' }),
        store.put('available', 2, { idempotencyKey: 'once' }),
        store.delete('available', { idempotencyKey: 'once' }),
        ofAnyKind(store).touch('available', hourMs),
        ofAnyKind(store).increment('available'),
        ofAnyKind(store).transaction([], [{ op: 'get', key: 'available' }]),
      ]
      await Promise.all(calls.map((call) => rejectsWith(call, 'NEEDS_STRONG_BUCKET', 'none', /bucket "strong"/)))
      const results = await store.batchSettled([
        { op: 'delete', key: 'available', ifMatch: '*' },
        { op: 'touch', key: 'available', ttlMs: hourMs },
        { op: 'increment', key: 'available' },
        { op: 'put', key: 'available', value: 2, idempotencyKey: 'once' },
      ])
      assert.deepEqual(new Set(results.map(({ error }) => error?.code)), new Set(['NEEDS_STRONG_BUCKET']))
      assert.equal((await store.get('available'))!.etag, etag)
    },
  )

  strongTest('preconditions hold, or nothing is written', async (strong) => {
    const { etag } = await strong.put('guarded', 'one', { ifNoneMatch: '*' })
    const error = await rejectsWith(strong.put('guarded', 'two', { ifNoneMatch: '*' }), 'PRECONDITION_FAILED', 'none')
    assert.deepEqual([error.extra?.['etag'], error.extra?.['operation']], [etag, undefined])
    await strong.put('guarded', 'two', { ifMatch: ['0000000000000000', etag!] })
    await rejectsWith(strong.put('guarded', 'three', { ifMatch: etag! }), 'PRECONDITION_FAILED', 'none')
    await rejectsWith(strong.delete('guarded', { ifMatch: etag! }), 'PRECONDITION_FAILED', 'none')
    assert.equal((await strong.get('guarded'))!.text(), 'two')
    await strong.delete('guarded', { ifMatch: '*' })
    await rejectsWith(strong.put('guarded', 'four', { ifMatch: '*' }), 'PRECONDITION_FAILED', 'none')
    const create = { ifNoneMatch: '*', idempotencyKey: 'create-1' } as const
    const first = await strong.put('created once', 'v', create)
    assert.equal((await strong.put('created once', 'v', create)).etag, first.etag)
  })

  strongTest('a strong key has a growing etag, a linearizable receipt and no context', async (strong, store) => {
    const changes = [
      await strong.put('fenced', 1),
      (await strong.touch('fenced', hourMs))!,
      await strong.increment('fenced'),
      await strong.delete('fenced'),
      await strong.put('fenced', 1),
    ]
    const etags = changes.map(({ etag }) => etag!)
    for (const etag of etags) assert.match(etag, /^[0-9a-f]{32}$/)
    assert.deepEqual(etags, [...new Set(etags)].sort())
    const [batched] = await strong.batch([{ op: 'get', key: 'fenced' }])
    for (const { context, receipt } of [...changes, (await strong.get('fenced'))!, batched!.entry!]) {
      assert.deepEqual([context, receipt.linearizable], [undefined, true])
    }
    assert.equal((await strong.get('fenced', { r: 'one' }))!.receipt.linearizable, false)
    const { context, receipt } = await store.put('fenced', 1)
    assert.equal(receipt.linearizable, undefined)
    await rejectsWith(strong.put('fenced', 2, { context }), 'BAD_CONTEXT', 'none')
  })

  strongTest('touch() changes only the expiry, and says whether the key exists', async (strong) => {
    assert.equal(await strong.touch('touched', hourMs), undefined)
    assert.equal(await strong.get('touched'), undefined)
    const { etag } = await strong.put('touched', 'kept', { contentType: 'text/plain' })
    const touched = (await strong.touch('touched', hourMs, { ifMatch: etag! }))!
    const entry = (await strong.get('touched'))!
    assert.deepEqual([entry.text(), entry.contentType], ['kept', 'text/plain'])
    assert.deepEqual([entry.etag, entry.expiresAtMs], [touched.etag, touched.expiresAtMs])
    assert.ok(entry.expiresAtMs! > Date.now() + hourMs / 2)
    await rejectsWith(strong.touch('touched', 1, { ifMatch: etag! }), 'PRECONDITION_FAILED', 'none')
    for (const ttlMs of [0, untyped(undefined), untyped('1h')]) {
      await rejectsWith(strong.touch('touched', ttlMs), 'BAD_TTL', 'none')
    }
    const [never, absent] = await strong.batch([
      { op: 'touch', key: 'touched', ttlMs: Number.POSITIVE_INFINITY },
      { op: 'touch', key: 'untouched', ttlMs: hourMs },
    ])
    assert.deepEqual([never!.written!.expiresAtMs, absent!.written, absent!.error], [undefined, undefined, undefined])
    await strong.touch('touched', 1)
    await until('the value expires', async () => (await strong.get('touched')) === undefined)
    assert.equal(await strong.touch('touched', hourMs), undefined)
  })

  strongTest('increment() counts from 0, and sets the expiry only at creation', async (strong) => {
    const first = await strong.increment('hits', undefined, { ttlMs: hourMs })
    const second = await strong.increment('hits', -5, { ttlMs: 2 * hourMs })
    assert.deepEqual([first.total, second.total, second.expiresAtMs], [1, -4, first.expiresAtMs])
    assert.ok(first.expiresAtMs! > Date.now())
    assert.match(inspect(second), /total: -4/)
    const entry = (await strong.get('hits'))!
    assert.deepEqual([entry.json(), entry.contentType, entry.etag], [-4, 'application/json', second.etag])
    await strong.put('hits', 40)
    const results = await strong.batch([
      { op: 'increment', key: 'hits' },
      { op: 'increment', key: 'hits', by: 1, ttlMs: hourMs },
    ])
    assert.deepEqual(
      results.map(({ total, written }) => [total, written!.expiresAtMs]),
      [
        [41, undefined],
        [42, undefined],
      ],
    )
    const once = () => strong.increment('hits', 8, { idempotencyKey: 'order-1' })
    assert.deepEqual([(await once()).total, (await strong.increment('hits')).total, (await once()).total], [50, 51, 50])
  })

  strongTest('increment() refuses other values and overflows, and changes nothing', async (strong) => {
    const refusals = [
      ...['text', '', '1.5', '01', '+1', '-0', ' 1', '1e3', '9223372036854775808'].map(
        (value) => [value, 1, 'NOT_AN_INTEGER'] as const,
      ),
      [Number.MAX_SAFE_INTEGER, 1, 'INTEGER_OVERFLOW'],
      [-Number.MAX_SAFE_INTEGER, -1, 'INTEGER_OVERFLOW'],
      ...[0.5, 2 ** 53, Number.NaN, untyped('1'), untyped({ ttlMs: 1 })].map((by) => [1, by, 'BAD_REQUEST'] as const),
    ] as const
    for (const [value, by, code] of refusals) {
      const { etag } = await strong.put('no counter', value)
      await rejectsWith(strong.increment('no counter', by), code, 'none')
      assert.equal((await strong.get('no counter'))!.etag, etag)
    }
    await strong.put('no counter', '9007199254740993')
    assert.equal((await strong.increment('no counter', -2)).total, Number.MAX_SAFE_INTEGER)
  })

  strongTest('increment() never passes min or max, and changes nothing when it would', async (strong) => {
    const bounds = { min: 0, max: 10 }
    await rejectsWith(strong.increment('bounded', -1, bounds), 'OUT_OF_BOUNDS', 'none', /below its min/)
    assert.equal(await strong.has('bounded'), false)
    const full = await strong.increment('bounded', 10, bounds)
    await rejectsWith(strong.increment('bounded', 1, bounds), 'OUT_OF_BOUNDS', 'none')
    await rejectsWith(strong.increment('bounded', -11, bounds), 'OUT_OF_BOUNDS', 'none')
    await rejectsWith(strong.increment('bounded', Number.MAX_SAFE_INTEGER, bounds), 'OUT_OF_BOUNDS', 'none')
    for (const bad of [{ min: 0.5 }, { max: Number.NaN }, { min: untyped('0') }, { min: 1, max: 0 }]) {
      await rejectsWith(strong.increment('bounded', -1, bad), 'BAD_REQUEST', 'none', /The m(in|ax) of an increment/)
    }
    assert.equal((await strong.get('bounded'))!.etag, full.etag)
    const sales = await Promise.allSettled(Array.from({ length: 30 }, () => strong.increment('bounded', -1, bounds)))
    const failures = sales.flatMap((sale) => (sale.status === 'rejected' ? [sale.reason.code] : []))
    assert.deepEqual(failures, Array(20).fill('OUT_OF_BOUNDS'))
    assert.equal((await strong.get('bounded'))!.json(), 0)
  })

  strongTest('increment() lets a total that is outside its bounds move only towards them', async (strong) => {
    const bounds = { min: 0, max: 10 }
    for (const sign of [1, -1]) {
      await strong.put('outside', 20 * sign)
      await rejectsWith(strong.increment('outside', sign, bounds), 'OUT_OF_BOUNDS')
      await rejectsWith(strong.increment('outside', -40 * sign, bounds), 'OUT_OF_BOUNDS')
      assert.equal((await strong.increment('outside', 0, bounds)).total, 20 * sign)
      assert.equal((await strong.increment('outside', -sign, bounds)).total, 19 * sign)
    }
  })

  strongTest('the bounds of an increment hold in batches and transactions', async (strong) => {
    const take = { op: 'increment', key: '{b}stock', by: -2, min: 0 } as const
    const results = await strong.batchSettled([{ ...take, by: 5, max: 5 }, { ...take, by: 1, max: 5 }, take])
    assert.deepEqual(
      results.map(({ total, error }) => total ?? error!.code),
      [5, 'OUT_OF_BOUNDS', 3],
    )
    const order = (id: number) => strong.transaction([], [{ op: 'put', key: `{b}order:${id}`, value: 2 }, take])
    assert.equal((await order(1))[1]!.total, 1)
    await rejectsWith(order(2), 'OUT_OF_BOUNDS', 'none', /operation 1, on the key .\{b\}stock/)
    assert.deepEqual([await strong.has('{b}order:2'), (await strong.get('{b}stock'))!.json()], [false, 1])
  })

  strongTest('concurrent increments and updates all count', async (strong) => {
    const results = await Promise.all([
      ...Array.from({ length: 100 }, async () => (await strong.increment('busy')).total),
      ...Array.from({ length: 5 }, async () => {
        const entry = await strong.update<number>('busy', (total = 0) => total + 1, { timeoutMs: 60_000 })
        return entry!.json<number>()
      }),
    ])
    assert.deepEqual([new Set(results).size, Math.max(...results)], [105, 105])
  })

  strongTest('transaction() applies its operations in order, with one result each', async (strong) => {
    const { etag } = await strong.put('{t}old', 'old')
    const [put, got, counted, touched, untouched, deleted, gone] = await strong.transaction(
      [
        { key: '{t}old', ifMatch: etag! },
        { key: '{t}new', ifNoneMatch: '*' },
      ],
      [
        { op: 'put', key: '{t}new', value: 5 },
        { op: 'get', key: '{t}new' },
        { op: 'increment', key: '{t}new', by: 2 },
        { op: 'touch', key: '{t}new', ttlMs: hourMs },
        { op: 'touch', key: '{t}absent', ttlMs: hourMs },
        { op: 'delete', key: '{t}old' },
        { op: 'get', key: '{t}old' },
      ],
    )
    assert.deepEqual([got!.entry!.key, got!.entry!.json(), got!.entry!.etag], ['{t}new', 5, put!.written!.etag])
    assert.deepEqual([counted!.total, untouched!.written, deleted!.written!.existed], [7, undefined, true])
    assert.equal(gone!.entry, undefined)
    const entry = (await strong.get('{t}new'))!
    const { etag: newest, expiresAtMs, receipt } = touched!.written!
    assert.deepEqual(
      [entry.json(), entry.etag, entry.expiresAtMs, receipt.linearizable],
      [7, newest, expiresAtMs, true],
    )
    const once = () => strong.transaction([], [{ op: 'increment', key: '{t}new' }], { idempotencyKey: 'a' })
    assert.deepEqual([(await once())[0]!.total, (await once())[0]!.total], [8, 8])
    assert.deepEqual(await strong.transaction([{ key: '{t}new', ifMatch: '*' }], []), [])
  })

  strongTest('a transaction that fails names its key, and writes nothing', async (strong) => {
    const { etag } = await strong.put('{f}text', 'text')
    const put = { op: 'put', key: '{f}put', value: 1 } as const
    const checks = [
      { key: '{f}put', ifNoneMatch: '*' },
      { key: '{f}text', ifNoneMatch: '*' },
    ] as const
    const extraOf = ({ extra }: { readonly extra: Record<string, unknown> | undefined }) =>
      ['key', 'etag', 'check', 'operation'].map((member) => extra![member])
    const failed = await rejectsWith(strong.transaction(checks, [put]), 'PRECONDITION_FAILED', 'none', /'{f}text'/)
    assert.deepEqual(extraOf(failed), ['{f}text', etag, 1, undefined])
    const increments = strong.transaction([checks[0]], [put, { op: 'increment', key: '{f}text' }])
    assert.deepEqual(extraOf(await rejectsWith(increments, 'NOT_AN_INTEGER', 'none')), ['{f}text', etag, undefined, 1])
    await rejectsWith(strong.transaction([], [put, { ...put, key: '{other}' }]), 'CROSS_SLOT', 'none', /\{/)
    await rejectsWith(strong.transaction([], [put, { ...put, ttlMs: -1 }]), 'BAD_TTL', 'none')
    const tooMany = Array.from({ length: Limits.transactionOperationsMax + 1 }, () => put)
    await rejectsWith(strong.transaction([], tooMany), 'REQUEST_TOO_LARGE', 'none')
    const mistakes = [
      strong.transaction([untyped({ key: '{f}text' })], [put]),
      strong.transaction([], [{ ...put, idempotencyKey: untyped('a') }]),
      strong.transaction([], untyped(undefined)),
      strong.transaction([], []),
    ]
    await Promise.all(mistakes.map((mistake) => rejectsWith(mistake, 'BAD_REQUEST', 'none')))
    assert.equal(await strong.get('{f}put'), undefined)
  })
}
