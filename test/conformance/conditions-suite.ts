/** Tests that no option which guards a write vanishes silently. The library and the client must both pass. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Entry, Store } from '../../src/client/api/store.ts'
import { rejectsWith } from '../support/errors.ts'

/** Passes a value that the types forbid, as a program without types may. */
const untyped = (value: unknown): never => value as never
const refused = (call: Promise<unknown>, message: RegExp) => rejectsWith(call, 'BAD_REQUEST', 'none', message)

export function conditionsSuite(name: string, storeOf: () => Store): void {
  /** Returns each way to write a key under a condition. */
  function writesOf(key: string): ((condition: { ifUnchanged: Entry | undefined }) => Promise<unknown>)[] {
    const strong = storeOf().bucket('strong')
    const put = { op: 'put', key, value: 1 } as const
    return [
      (condition) => strong.put(key, 1, condition),
      (condition) => strong.delete(key, condition),
      (condition) => strong.touch(key, 600_000, condition),
      (condition) => strong.increment(key, 1, condition),
      (condition) => strong.batch([{ ...put, ...condition }]),
      (condition) => strong.transaction([], [{ op: 'delete', key, ...condition }]),
      (condition) => strong.transaction([{ key, ...condition }], [put]),
    ]
  }

  test(`${name}: a condition without a valid value is refused`, async () => {
    const strong = storeOf().bucket('strong')
    const key = 'guards/invalid'
    const { etag } = await strong.put(key, 1)
    const conditions = [
      ...[undefined, null, false, '', [], [undefined]].flatMap((value) => [{ ifMatch: value }, { ifNoneMatch: value }]),
      ...[false, etag, Promise.resolve()].map((value) => ({ ifUnchanged: value })),
      { ifNoneMatch: etag },
      { ifUnchanged: undefined, ifMatch: etag },
      { ifUnchaged: undefined },
    ]
    for (const write of writesOf(key))
      for (const condition of conditions) await refused(write(untyped(condition)), /ifUnchanged/)
    const operations = [{ op: 'delete', key }] as const
    await refused(strong.transaction([untyped({ key })], operations), /Check 0.*ifNoneMatch: '\*'/)
    await refused(strong.transaction([], operations, untyped({ ifUnchanged: undefined })), /no option/)
    assert.equal((await strong.get(key))?.etag, etag)
  })

  test(`${name}: ifUnchanged holds only while the key is as it was read, also if it was absent`, async () => {
    const strong = storeOf().bucket('strong')
    const key = 'guards/unchanged'
    for (const write of writesOf(key)) {
      await write({ ifUnchanged: undefined })
      await strong.put(key, 1)
      await rejectsWith(write({ ifUnchanged: undefined }), 'PRECONDITION_FAILED')
      const entry = await strong.get(key)
      await write({ ifUnchanged: entry })
      await rejectsWith(write({ ifUnchanged: entry }), 'PRECONDITION_FAILED')
      await strong.delete(key)
    }
    await rejectsWith(storeOf().put(key, 1, { ifUnchanged: undefined }), 'NEEDS_STRONG_BUCKET')
  })

  test(`${name}: a context, a bound, an idempotency key or a bucket name without a value is refused`, async () => {
    const store = storeOf()
    const strong = store.bucket('strong')
    const key = 'guards/others'
    for (const value of [undefined, null].map(untyped)) {
      await refused(store.put(key, 1, { context: value }), /use resolve/)
      await refused(store.batch([{ op: 'delete', key, context: value }]), /use resolve/)
      for (const options of [{ min: value }, { max: value }, { idempotencyKey: value }]) {
        await refused(strong.increment(key, 1, options), /leave it out/)
        await refused(strong.batch([{ op: 'increment', key, ...options }]), /leave it out/)
      }
      await refused(strong.transaction([], [{ op: 'increment', key }], { idempotencyKey: value }), /leave it out/)
      await assert.rejects(async () => store.bucket(value).put(key, 1), { code: 'BAD_BUCKET' })
    }
    await rejectsWith(store.put(key, 1, { context: '' }), 'BAD_CONTEXT')
    assert.deepEqual([await store.has(key), await strong.has(key)], [false, false])
  })

  test(`${name}: clear deletes all keys only with all: true`, async () => {
    const bucket = await storeOf().putBucket('guards')
    await bucket.put('{a}b', 1)
    const prefixes = [undefined, null, '', new ArrayBuffer(0)].map((prefix) => ({ prefix }))
    for (const options of [undefined, {}, ...prefixes, { all: 'false' }, { all: true, prefix: '{a}' }])
      await refused(bucket.clear(untyped(options)), /all: true/)
    for (const bound of ['gt', 'gte', 'lt', 'lte']) {
      await refused(bucket.clear({ prefix: '{a}', [bound]: undefined }), /no bound/)
      await rejectsWith(bucket.clear({ prefix: '{a}', [bound]: '' }), 'BAD_KEY')
    }
    assert.equal(await bucket.clear({ all: true }), 1)
    await storeOf().deleteBucket(bucket.name)
  })
}
