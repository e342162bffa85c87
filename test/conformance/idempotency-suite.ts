/** Tests of idempotency keys. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store, StrongBucket, TransactionOperation } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import { slotOfKey } from '../../src/model/slots.ts'
import { rejectsWith } from '../support/errors.ts'
import { patient } from '../support/wait.ts'

const refusesReuse = (call: Promise<unknown>) => rejectsWith(call, 'IDEMPOTENCY_KEY_REUSED', 'none', /use a new/)

export function idempotencySuite(name: string, open: () => Promise<Store>): void {
  const strongTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const store = await open()
      await run(store.bucket('strong'), store)
    })
  }

  strongTest('a repeat gets the first response, also after its key has changed', async (strong) => {
    const put = { idempotencyKey: 'put-1', ttlMs: 3_600_000 }
    const remove = { idempotencyKey: 'delete-1' }
    const { etag, expiresAtMs } = await strong.put('once', 'first', put)
    await strong.delete('once', remove)
    await strong.put('once', 'second')
    const repeated = await strong.put('once', 'first', put)
    assert.deepEqual([repeated.etag, repeated.expiresAtMs], [etag, expiresAtMs])
    assert.equal((await strong.delete('once', remove)).existed, true)
    const [inBatch] = await strong.batch([{ op: 'put', key: 'once', value: 'first', ...put }])
    assert.equal(inBatch!.written!.etag, etag)
    assert.equal((await strong.get('once'))!.text(), 'second')
    for (const idempotencyKey of ['', 'a b', 'x'.repeat(256), 7 as never]) {
      await rejectsWith(strong.put('once', 'third', { idempotencyKey }), 'BAD_REQUEST', 'none')
    }
  })

  strongTest('the repeat of a failed request fails again, although it could succeed now', async (strong) => {
    const buy = () => strong.increment('sold out', -1, { min: 0, idempotencyKey: 'order-1' })
    await rejectsWith(buy(), 'OUT_OF_BOUNDS', 'none')
    await strong.put('sold out', 5)
    await rejectsWith(buy(), 'OUT_OF_BOUNDS', 'none')
  })

  strongTest('any other write with the same idempotency key is refused, and changes nothing', async (strong) => {
    const once = { idempotencyKey: 'message-1' }
    const { etag } = await strong.put('{reused}a', 5, once)
    const others = [
      strong.put('{reused}a', 6, once),
      strong.put('{reused}b', 5, once),
      strong.put('{reused}a', '5', once),
      strong.put('{reused}a', 5, { ...once, ttlMs: 1000 }),
      strong.put('{reused}a', 5, { ...once, expiresAtMs: Date.now() + 1000 }),
      strong.put('{reused}a', 5, { ...once, ifMatch: '*' }),
      strong.delete('{reused}a', once),
      strong.touch('{reused}a', 1000, once),
      strong.increment('{reused}a', 5, once),
    ]
    await Promise.all(others.map(refusesReuse))
    assert.deepEqual([(await strong.get('{reused}a'))!.etag, await strong.get('{reused}b')], [etag, undefined])
  })

  strongTest('a transfer applies once, also if it is reordered or extended', async (strong) => {
    const from = { op: 'increment', key: '{bank}a', by: -10 } as const
    const to = { op: 'increment', key: '{bank}b', by: 10 } as const
    const transfer = async (...operations: TransactionOperation[]) =>
      (await strong.transaction([], operations, { idempotencyKey: 'payment-1' })).map(({ total }) => total)
    for (const totals of await Promise.all([1, 2, 3].map(() => transfer(from, to)))) assert.deepEqual(totals, [-10, 10])
    await refusesReuse(transfer(to, from))
    await refusesReuse(transfer({ op: 'put', key: '{bank}journal:2', value: 'paid' }, from, to))
    const entries = await strong.getMany(['{bank}a', '{bank}b', '{bank}journal:2'])
    assert.deepEqual(
      entries.map((entry) => entry?.json()),
      [-10, 10, undefined],
    )
  })

  strongTest('an idempotency key belongs to one bucket, and to one tag or key', async (strong, store) => {
    await store.putBucket('second-strong', { consistency: 'strong' })
    const once = { idempotencyKey: 'scoped' }
    const slotOf = (key: string): number => slotOfKey(Buffer.from(key), 0, key.length)
    let neighbor = 0
    while (slotOf(`{${neighbor}}`) !== slotOf('{scope}')) neighbor++
    const keys = ['{scope}a', `{${neighbor}}a`, 'untagged', 'untagged too']
    for (const bucket of [strong, store.bucket('second-strong')]) {
      for (const key of keys) assert.equal((await bucket.increment(key, 1, once)).total, 1, key)
    }
    const twoTags = keys.slice(0, 2).map((key) => ({ op: 'increment', key }) as const)
    await rejectsWith(strong.transaction([], twoTags, { idempotencyKey: 'two-tags' }), 'CROSS_SLOT', 'none')
    await store.deleteBucket('second-strong')
  })

  strongTest('one key takes any number of idempotency keys, and no list shows them', async (_, store) => {
    await store.putBucket('stock', { consistency: 'strong' })
    const stock = store.bucket('stock')
    const orders = Array.from({ length: 3 * Limits.transactionOperationsMax }, (_, index) => `order-${index}`)
    const sell = () =>
      Promise.all(
        orders.map(async (idempotencyKey) => (await stock.increment('sold', 1, { idempotencyKey, ...patient })).total),
      )
    const totals = await sell()
    assert.equal(new Set(totals).size, orders.length)
    assert.deepEqual(await sell(), totals)
    const listed = await Array.fromAsync(stock.list(), (entry) => [entry.key, entry.json()])
    assert.deepEqual(listed, [['sold', orders.length]])
    await store.deleteBucket('stock')
  })

  strongTest('a repeat gets a large response, and the largest transaction takes an idempotency key', async (strong) => {
    const large = 'x'.repeat(Limits.valueBytesDefault)
    await strong.put('{taken}job', large, { idempotencyKey: 'add' })
    const operations: TransactionOperation[] = [{ op: 'get', key: '{taken}job' }]
    for (let index = 2; index < Limits.transactionOperationsMax; index++)
      operations.push({ op: 'increment', key: `{taken}${index}` })
    operations.push({ op: 'delete', key: '{taken}job' })
    for (const attempt of ['first', 'repeat']) {
      const results = await strong.transaction([], operations, { idempotencyKey: 'take' })
      assert.ok(results[0]!.entry!.text() === large && results.at(-2)!.total === 1, attempt)
    }
  })
}
