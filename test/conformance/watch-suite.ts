/** Tests of the bounds of `watch`, in all kinds of buckets. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Bucket, BucketProperties, Entry, KeyRange, Store, WatchEvent } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import { rejectsWith } from '../support/errors.ts'
import { within } from '../support/wait.ts'
import { nextLines } from '../support/watch.ts'

const kinds: Readonly<Record<string, BucketProperties>> = {
  siblings: {},
  lww: { conflict: 'lww' },
  merging: { conflict: 'merge' },
  strong: { consistency: 'strong' },
}

/** Returns the events of a watch until it is ready. */
async function presentOf(bucket: Bucket, range: KeyRange): Promise<WatchEvent[]> {
  const stop = new AbortController()
  const events = bucket.watch({ ...range, signal: stop.signal, onReady: () => stop.abort() })
  const present = await within('the watcher is ready', Array.fromAsync(events))
  return present.sort((a, b) => Buffer.compare(a.keyBytes, b.keyBytes))
}

const factsOf = (entry: Omit<Entry, 'receipt'> | undefined): unknown[] => [
  entry?.key,
  entry?.values.map(({ value, contentType, expiresAtMs }) => [value, contentType, expiresAtMs]),
  entry?.etag,
  entry?.context,
]

/** `mark` ends the title of each test. */
export function watchSuite(name: string, storeOf: () => Store | Promise<Store>, mark = ''): void {
  const bucketTest = (title: string, run: (bucket: Bucket) => Promise<void>): void => {
    for (const [kind, properties] of Object.entries(kinds))
      test(`${name}, ${kind} bucket: ${title}${mark}`, async () => {
        const store = await storeOf()
        await store.putBucket(`watched-${kind}`, properties)
        await run(store.bucket(`watched-${kind}`))
      })
  }

  bucketTest('watch() starts with the entries that list() and get() give within the same bounds', async (bucket) => {
    const prefix = '{start}:'
    for (const key of ['{start}', '{start}:a', '{start}:b', '{start}:b0', '{start}:c', '{start}:é', '{start};'])
      await bucket.put(key, key, { ttlMs: 3_600_000 })
    await bucket.delete('{start}:c')
    for (const [bounds, wanted] of [
      [{ gt: '{start}:b' }, 'b0 é'],
      [{ gte: '{start}:b' }, 'b b0 é'],
      [{ lt: '{start}:b' }, 'a'],
      [{ lte: '{start}:b' }, 'a b'],
      [{ gt: '{start}:a', gte: '{start}', lt: '{start}~', lte: Buffer.from('{start}:é') }, 'b b0 é'],
      [{ gt: '{start}:c', lt: '{start}:a' }, ''],
    ] as const) {
      const entries = (await presentOf(bucket, { prefix, ...bounds })).map(({ entry }) => entry!)
      assert.equal(entries.map(({ key }) => key.slice(prefix.length)).join(' '), wanted)
      assert.deepEqual(entries.map(factsOf), (await Array.fromAsync(bucket.list({ prefix, ...bounds }))).map(factsOf))
      for (const entry of entries) assert.deepEqual(factsOf(entry), factsOf(await bucket.get(entry.key)))
    }
  })

  bucketTest('watch() follows only the keys within its bounds', async (bucket) => {
    await bucket.put('{live}:5', 'old')
    const events = bucket.watch({ prefix: '{live}:', gt: '{live}:3', lte: '{live}:7' })
    assert.deepEqual(await nextLines(events), ['put {live}:5 old'])
    for (const inside of ['{live}:3\0', '{live}:7']) {
      for (const outside of ['{live}:3', '{live}:7\0', '{live}:2', '{live}:8']) await bucket.put(outside, inside)
      await bucket.put(inside, 'new')
      assert.deepEqual(await nextLines(events), [`put ${inside} new`])
    }
    await bucket.delete('{live}:3')
    await bucket.delete('{live}:5')
    assert.deepEqual(await nextLines(events), ['delete {live}:5'])
    await events.return()
  })

  bucketTest('watch() refuses the bounds that list() refuses', async (bucket) => {
    for (const [range, code] of [
      [{ gt: '{a}1' }, 'BAD_REQUEST'],
      [{ prefix: 'a', lt: 'a1' }, 'BAD_REQUEST'],
      [{ prefix: '{a}', gte: undefined }, 'BAD_REQUEST'],
      [{ prefix: '{a}', gte: '' }, 'BAD_KEY'],
      [{ prefix: '{a}', lte: '{b}1' }, 'BAD_KEY'],
      [{ prefix: '{a}', gt: '{a}'.padEnd(Limits.keyBytesMax + 1, 'x') }, 'BAD_KEY'],
    ] as [KeyRange, 'BAD_REQUEST' | 'BAD_KEY'][]) {
      await rejectsWith(bucket.list(range).next(), code)
      await rejectsWith(bucket.watch(range).next(), code)
    }
    await rejectsWith(bucket.watch({ key: '{a}1', gt: '{a}0' }).next(), 'BAD_REQUEST')
  })

  bucketTest('watch() starts with each key of many pages once', async (bucket) => {
    const keys = Array.from({ length: 700 }, (_, index) => `{pages}${1000 + index}`)
    await bucket.batch(keys.map((key) => ({ op: 'put', key, value: key })))
    const present = await presentOf(bucket, { prefix: '{pages}', gte: keys[50]!, lt: keys[650]! })
    assert.deepEqual(
      present.map(({ entry }) => entry!.text()),
      keys.slice(50, 650),
    )
  })
}
