/** Tests of `count` in all kinds of buckets. The library, the client and a cluster must pass. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Bucket, BucketProperties, CountOptions, Store } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import { rejectsWith } from '../support/errors.ts'

const kinds: Readonly<Record<string, BucketProperties>> = {
  siblings: {},
  lww: { conflict: 'lww' },
  merging: { conflict: 'merge' },
  strong: { consistency: 'strong' },
}
const untyped = (value: unknown): never => value as never
const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${100_000 + index}`)
const putAll = (bucket: Bucket, keys: readonly string[]): Promise<unknown> =>
  bucket.batch(keys.map((key) => ({ op: 'put', key, value: 'v' })))

async function assertCount(bucket: Bucket, options: CountOptions, expected: number): Promise<void> {
  const listed = await Array.fromAsync(bucket.list({ ...options, values: false }))
  assert.deepEqual([await bucket.count(options), listed.length], [expected, expected], JSON.stringify(options))
}

/** `mark` ends the title of each test that has none. */
export function countSuite(name: string, storeOf: () => Promise<Store>, mark = ''): void {
  const bucketOf = async (kind: string, suffix = ''): Promise<Bucket> =>
    (await (await storeOf()).putBucket(`count-${kind}${suffix}`, kinds[kind]!)) as Bucket

  for (const kind of Object.keys(kinds)) {
    test(`${name}, ${kind} bucket: count() returns the number of keys that a list shows${mark}`, async () => {
      const bucket = await bucketOf(kind)
      assert.equal(await bucket.count(), 0)
      await putAll(bucket, [...numbered('post:', 30), ...numbered('{ada}:', 10), ...numbered('{bob}:', 5)])
      await bucket.delete('post:100000')
      await bucket.delete('{ada}:100009')
      await bucket.put('post:100001', 'v', { expiresAtMs: Date.now() - 1000 })
      // A strong bucket stores the response to this write in an internal record.
      await bucket.put('post:100002', 'again', kind === 'strong' ? { idempotencyKey: 'once' } : {})
      await assertCount(bucket, {}, 42)
      await assertCount(bucket, { prefix: 'post:' }, 28)
      await assertCount(bucket, { prefix: 'none' }, 0)
      const prefix = '{ada}:'
      await assertCount(bucket, { prefix, r: 'all' }, 9)
      await assertCount(bucket, { prefix, gt: '{ada}:100002', lte: '{ada}:100005' }, 3)
      await assertCount(bucket, { prefix, gte: '{ada}:100002', lt: '{ada}:100004' }, 2)
      await assertCount(bucket, { prefix, gte: '{ada}:100007' }, 2)
      await assertCount(bucket, { prefix, gt: '{ada}:100005', lt: '{ada}:100001' }, 0)
    })
  }

  test(`${name}: count() counts a key with siblings once, and no set without members${mark}`, async () => {
    const siblings = await bucketOf('siblings', '-values')
    const { context } = await siblings.put('key', 'old')
    for (const value of ['a', 'b']) await siblings.put('key', value, { context: context! })
    assert.equal((await siblings.get('key'))!.values.length, 2)
    await assertCount(siblings, {}, 1)
    const merging = await bucketOf('merging', '-values')
    for (const key of ['full', 'emptied']) await merging.edit(key, { add: ['x'] })
    await merging.edit('emptied', { remove: ['x'] })
    await assertCount(merging, {}, 1)
  })

  test(`${name}: count() refuses what a list refuses${mark}`, async () => {
    const store = await storeOf()
    for (const options of [{ prefix: '' }, { prefix: undefined }, { prefix: 'a', gt: 'a1' }, { limit: 1 }, 'post:'])
      await rejectsWith(store.count(untyped(options)), 'BAD_REQUEST', 'none')
    await rejectsWith(store.count({ prefix: '{a}', lt: 'b' }), 'BAD_KEY', 'none')
    await rejectsWith(store.count({ timeoutMs: 0 }), 'BAD_TIMEOUT', 'none')
    await rejectsWith(store.count({ signal: AbortSignal.abort() }), 'ABORTED', 'none')
    await rejectsWith(store.bucket('nowhere').count(), 'BUCKET_NOT_FOUND', 'none')
  })

  test(`${name}: count() covers a tag that needs several responses of its shard (slow)`, async () => {
    const bucket = await bucketOf('lww', '-large')
    const keys = numbered('{large}', Limits.listLimitMax + 2000)
    await putAll(bucket, [...keys, ...numbered('other', 100)])
    await bucket.batch(keys.slice(500, 1500).map((key) => ({ op: 'delete', key })))
    assert.equal(await bucket.count(), keys.length - 900)
    assert.equal(await bucket.count({ prefix: '{large}', gte: keys[2000]! }), Limits.listLimitMax)
  })
}
