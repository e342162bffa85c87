/** Tests of the calls for many keys, and of the facts about a key, in both kinds of buckets. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../src/base/errors.ts'
import type { BatchOperation, BatchResult, Bucket, Entry, ListOptions, Store } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import { rejectsWith } from '../support/errors.ts'

const MiB = 1024 * 1024
const untyped = (value: unknown): never => value as never

async function keysOf(bucket: Bucket, options: ListOptions): Promise<string[]> {
  return (await Array.fromAsync(bucket.list({ ...options, values: false }))).map(({ key }) => key)
}

async function putAll(bucket: Bucket, keys: readonly string[]): Promise<void> {
  await bucket.batch(keys.map((key) => ({ op: 'put', key, value: key })))
}

/** Returns the code and the outcome of a batch that must reject, and the code of each of its operations. */
async function failureOf(batch: Promise<unknown>): Promise<unknown[]> {
  const { code, outcome, extra } = await batch.then(
    () => assert.fail('The batch has resolved'),
    (error: SunwiseError) => error,
  )
  return [code, outcome, (extra!['results'] as BatchResult[]).map(({ error }) => error?.code)]
}

export function manyKeysSuite(name: string, storeOf: () => Store): void {
  const bucketTest = (title: string, run: (bucket: Bucket, store: Store) => Promise<void>): void => {
    for (const bucket of ['default', 'strong']) {
      test(`${name}, bucket ${bucket}: ${title}`, () => run(storeOf().bucket(bucket), storeOf()))
    }
  }

  bucketTest('has() says whether a key has a value', async (bucket, store) => {
    assert.equal(await bucket.has('has'), false)
    await bucket.put('has', '')
    assert.equal(await bucket.has('has'), true)
    await bucket.delete('has')
    assert.equal(await bucket.has('has'), false)
    await rejectsWith(bucket.has(''), 'BAD_KEY', 'none')
    await rejectsWith(store.bucket('nowhere').has('has'), 'BUCKET_NOT_FOUND', 'none')
  })

  bucketTest('getMany() returns entries in the order of their keys', async (bucket) => {
    await putAll(bucket, ['many/a', 'many/b'])
    const entries = await bucket.getMany(['many/b', 'many/absent', Buffer.from('many/a'), 'many/b'])
    assert.deepEqual(
      entries.map((entry) => entry && [entry.key, entry.text()]),
      [['many/b', 'many/b'], undefined, ['many/a', 'many/a'], ['many/b', 'many/b']],
    )
    assert.deepEqual(await bucket.getMany([]), [])
    await rejectsWith(bucket.getMany(['many/a', '']), 'BAD_KEY', 'none')
    await rejectsWith(bucket.getMany(untyped('many/a')), 'BAD_REQUEST', 'none')
  })

  bucketTest('batch() rejects if an operation fails, and batchSettled() resolves', async (bucket, store) => {
    const code = 'VALUE_TOO_LARGE'
    const large = { op: 'put', key: 'failing/large', value: new Uint8Array(MiB + 1) } as const
    const small = { op: 'put', key: 'failing/small', value: 'v' } as const
    const get = { op: 'get', key: small.key } as const
    assert.deepEqual(await failureOf(bucket.batch([get, large])), [code, 'none', [undefined, code]])
    assert.deepEqual(await failureOf(bucket.batch([large, small])), [code, 'partial', [code, undefined]])
    const [refused, read] = await bucket.batchSettled([large, get])
    assert.deepEqual([refused.error?.code, read.entry?.text()], [code, 'v'])
    const missing = 'BUCKET_NOT_FOUND'
    assert.deepEqual(await failureOf(store.bucket('nowhere').batch([small])), [missing, 'none', [missing]])
    await rejectsWith(store.bucket('nowhere').batch([]), missing, 'none')
    await rejectsWith(store.bucket('nowhere').batchSettled([small]), missing, 'none')
    for (const operations of [small, new Set([small]), [small].values()])
      await rejectsWith(bucket.batch(untyped(operations)), 'BAD_REQUEST', 'none')
  })

  bucketTest('a batch that is aborted halfway has the results of its earlier requests', async (bucket) => {
    const controller = new AbortController()
    const operations = Array.from({ length: Limits.batchOperationsMax + 1 }, (_, index) => ({
      op: 'delete' as const,
      key: `halfway/${index}`,
    }))
    const batch = bucket.batch(operations, { signal: controller.signal })
    // The batch reads its last operation again when its first request has ended.
    Object.defineProperty(operations.at(-1), 'key', { get: () => controller.abort() ?? 'halfway/last' })
    const codes = [...Array.from({ length: Limits.batchOperationsMax }), 'ABORTED']
    assert.deepEqual(await failureOf(batch), ['ABORTED', 'partial', codes])
  })

  bucketTest('a delete says whether the key existed', async (bucket) => {
    const existed = async (options = {}): Promise<boolean> => (await bucket.delete('existed', options)).existed
    assert.equal(await existed(), false)
    await bucket.put('existed', 'v')
    assert.deepEqual([await existed(), await existed()], [true, false])
    await bucket.put('existed', 'v', { expiresAtMs: Date.now() - 1000 })
    assert.equal(await existed(), false)
    const { context, etag } = await bucket.put('existed', 'v')
    assert.equal(await existed(context === undefined ? { ifMatch: etag } : { context }), true)
    const put = { op: 'put', key: 'existed', value: 'v' } as const
    const remove = { op: 'delete', key: 'existed' } as const
    const results = await bucket.batch([put, remove, remove])
    assert.deepEqual(
      results.map(({ written }) => written!.existed),
      [bucket.name === 'strong' ? false : undefined, true, false],
    )
  })

  bucketTest('an entry says when its value was written', async (bucket) => {
    const timeOf = async (write: () => Promise<unknown>): Promise<number> => {
      const beganMs = Date.now()
      await write()
      const endedMs = Date.now()
      const { modifiedAtMs } = (await bucket.get('modified'))!
      assert.ok(modifiedAtMs >= beganMs && modifiedAtMs <= endedMs, `${modifiedAtMs} is not in ${beganMs}..${endedMs}`)
      return modifiedAtMs
    }
    await timeOf(() => bucket.put('modified', 'plain'))
    await timeOf(() => bucket.put('modified', 'v', { ttlMs: 60_000, contentType: 'x/y' }))
    let updated: Entry | undefined
    const modifiedAtMs = await timeOf(async () => {
      updated = await bucket.resolve('modified', () => 'w')
    })
    const others = [
      updated,
      ...(await bucket.getMany(['modified'])),
      ...(await Array.fromAsync(bucket.list({ prefix: 'modified' }))),
    ]
    assert.deepEqual(
      others.map((entry) => entry!.values[0]!.modifiedAtMs),
      [modifiedAtMs, modifiedAtMs, modifiedAtMs],
    )
  })

  bucketTest('clear() deletes the keys of a prefix or a range, and counts them', async (bucket) => {
    const count = Limits.batchOperationsMax + 10
    await putAll(bucket, ['clear', ...Array.from({ length: count }, (_, index) => `clear/{${index % 5}}${index}`)])
    assert.equal(await bucket.clear({ prefix: 'clear/{0}', gte: 'clear/{0}10', lte: 'clear/{0}100' }), 2)
    assert.equal(await bucket.clear({ prefix: 'clear/' }), count - 2)
    assert.equal(await bucket.clear({ prefix: 'clear/' }), 0)
    await rejectsWith(bucket.clear(untyped('clear')), 'BAD_REQUEST', 'none')
    await rejectsWith(bucket.clear(untyped({ perfix: 'other' })), 'BAD_REQUEST', 'none')
    assert.deepEqual(await keysOf(bucket, { prefix: 'clear' }), ['clear'])
  })

  bucketTest('put() takes the time of expiry', async (bucket) => {
    const expiresAtMs = Date.now() + 3_600_000
    assert.equal((await bucket.put('until', 'v', { expiresAtMs })).expiresAtMs, expiresAtMs)
    assert.equal((await bucket.get('until'))!.expiresAtMs, expiresAtMs)
    await bucket.resolve('until', () => 'w', { expiresAtMs: expiresAtMs + 1 })
    assert.equal((await bucket.get('until'))!.expiresAtMs, expiresAtMs + 1)
    await bucket.batch([{ op: 'put', key: 'until', value: 'x', expiresAtMs: expiresAtMs + 2 }])
    assert.equal((await bucket.get('until'))!.expiresAtMs, expiresAtMs + 2)
    for (const bad of [Math.floor(expiresAtMs / 1000), 0, Number.NaN, untyped(new Date()), untyped(`${expiresAtMs}`)]) {
      await rejectsWith(bucket.put('until', 'v', { expiresAtMs: bad }), 'BAD_TTL', 'none')
    }
    await rejectsWith(bucket.put('until', 'v', { expiresAtMs, ttlMs: 1000 }), 'BAD_TTL', 'none')
    await bucket.put('until', 'v', { expiresAtMs: Date.now() - 1000 })
    assert.equal(await bucket.has('until'), false)
  })

  bucketTest('a batch has any length, and keeps the order of each key', async (bucket) => {
    const count = 1.1 * Limits.batchOperationsMax
    const operations = Array.from({ length: count }, (_, index): BatchOperation[] => [
      { op: 'get', key: `long/${index % 400}` },
      { op: 'put', key: `long/${index % 400}`, value: index },
    ]).flat()
    await rejectsWith(bucket.batch([...operations, untyped({ op: 'del', key: 'long/0' })]), 'BAD_REQUEST', 'none')
    const results = await bucket.batch(operations)
    assert.deepEqual(
      results.map(({ error, entry, written }) => error ?? written?.siblings ?? entry?.json()),
      Array.from({ length: count }, (_, index) => [index < 400 ? undefined : index - 400, 1]).flat(),
    )
  })

  bucketTest('a batch may write and read more bytes than a request holds (slow)', async (bucket) => {
    const keys = Array.from({ length: Limits.batchBytesMax / MiB + 2 }, (_, index) => `large/${index}`)
    const puts = keys.map((key, index): BatchOperation => ({ op: 'put', key, value: new Uint8Array(MiB).fill(index) }))
    assert.deepEqual(
      (await bucket.batch(puts)).flatMap(({ error }) => error ?? []),
      [],
    )
    const wanted = keys.map((_, index) => [MiB, index])
    assert.deepEqual(
      (await bucket.getMany(keys)).map((entry) => [entry?.value.length, entry?.value[0]]),
      wanted,
    )
    // The reads that do not fit into the first response must not see the deletes.
    const results = await bucket.batch((['get', 'delete'] as const).flatMap((op) => keys.map((key) => ({ op, key }))))
    assert.deepEqual(
      results.slice(0, keys.length).map(({ entry }) => [entry?.value.length, entry?.value[0]]),
      wanted,
    )
    assert.deepEqual(await keysOf(bucket, { prefix: 'large/' }), [])
  })

  bucketTest('list() sorts the keys of a tag, and takes bounds and a direction', async (bucket) => {
    const prefix = 'of {tag}/'
    const keys = [...Array.from({ length: 40 }, (_, index) => `${prefix}${10 + index}`), `${prefix}é`]
    await putAll(bucket, [...keys.toReversed(), 'of {tag}', 'of {tag}0', `${prefix}200`])
    await bucket.delete(`${prefix}200`)
    assert.deepEqual(await keysOf(bucket, { prefix }), keys)
    assert.deepEqual(await keysOf(bucket, { prefix, gt: keys[3]!, lte: keys[6]! }), keys.slice(4, 7))
    assert.deepEqual(await keysOf(bucket, { prefix, gte: keys[3]!, lt: keys[6]! }), keys.slice(3, 6))
    assert.deepEqual(await keysOf(bucket, { prefix, gt: keys[6]!, lt: keys[3]! }), [])
    assert.deepEqual(await keysOf(bucket, { prefix, reverse: true, limit: 2 }), keys.slice(-2).reverse())
    // With values, this needs several pages.
    const entries = await Array.fromAsync(bucket.list({ prefix, reverse: true, lt: keys[38]!, limit: 100 }))
    assert.deepEqual(
      entries.map((entry) => entry.text()),
      keys.slice(0, 38).reverse(),
    )
    for (const options of [{ reverse: true }, { prefix: 'of {tag', gt: keys[0]! }, { prefix: '{}', lt: '{}a' }]) {
      await rejectsWith(keysOf(bucket, options), 'BAD_REQUEST', 'none', /same tag, a name in braces/)
    }
    for (const gt of ['12', '']) await rejectsWith(keysOf(bucket, { prefix, gt }), 'BAD_KEY', 'none', /whole key/)
  })
}
