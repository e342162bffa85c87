/** The time limits of calls that request several pages. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { KeySpace } from '../../../src/client/adapters/key-space.ts'
import { StoreQueues } from '../../../src/client/api/back-pressure/store-queues.ts'
import { awakeClock, type RequestLimits } from '../../../src/client/api/back-pressure/time-limit.ts'
import { StoreBucket, type StoreState } from '../../../src/client/api/bucket.ts'
import { Updates } from '../../../src/client/api/read-modify-write/updates.ts'
import type { PageRequest } from '../../../src/client/api/transport.ts'
import { performance } from '../../../src/os/real-time.ts'
import { toBytes } from '../../support/bytes.ts'

/** Returns a bucket whose requests take 80 ms. Each character is a page with that key, or none for `-`. */
function bucketWith(t: TestContext, pages: string) {
  const seen = { nowMs: 0, limits: [] as (number | undefined)[] }
  t.mock.method(performance, 'now', () => seen.nowMs)
  t.mock.method(awakeClock, 'at', () => seen.nowMs)
  const spend = ({ defaultMs, timeoutMs = defaultMs }: RequestLimits): void => {
    seen.limits.push(timeoutMs)
    seen.nowMs += Math.min(80, timeoutMs ?? 80)
    if ((timeoutMs ?? 80) < 80) throw new SunwiseError('TIMEOUT', 'Too late', { outcome: 'none' })
  }
  const transport = {
    async list(request: PageRequest) {
      spend(request)
      const at = Number(request.cursor ?? 0)
      const keys = pages[at] === '-' ? [] : [{ key: toBytes(pages[at]!), response: undefined }]
      return { keys, cursor: at + 1 < pages.length ? `${at + 1}` : undefined }
    },
    async batch(operations: readonly unknown[], request: PageRequest) {
      spend(request)
      return operations.map(() => ({ op: 'delete', response: { existed: true } }))
    },
  }
  const store = {
    transportOf: () => transport,
    queues: new StoreQueues(),
    updates: new Updates(),
  } as unknown as StoreState
  return { bucket: new StoreBucket(store, 'default'), seen }
}

for (const timeoutMs of [200, undefined]) {
  test(`listPage() shares the ${timeoutMs ? 'given' : 'default'} time limit among its requests`, async (t) => {
    const { bucket, seen } = bucketWith(t, '-'.repeat(100))
    await assert.rejects(bucket.listPage({ timeoutMs }), { code: 'TIMEOUT', outcome: 'none', message: /deleted/ })
    const limitMs = timeoutMs ?? 5000
    assert.deepEqual([seen.nowMs, ...seen.limits.slice(0, 2)], [limitMs, timeoutMs, limitMs - 80])
  })
}

test('listPage() returns the keys that it has when its time ends, and a cursor', async (t) => {
  const { bucket, seen } = bucketWith(t, 'a-bc')
  const { entries, cursor } = await bucket.listPage({ timeoutMs: 200, values: false })
  assert.deepEqual([entries.map(({ key }) => key), cursor, seen.nowMs], [['a'], '2', 200])
})

test('list() limits each wait for a key, but not the time of its consumer', async (t) => {
  const { bucket, seen } = bucketWith(t, '-a-b---c')
  const list = bucket.list({ timeoutMs: 200, values: false })
  assert.equal((await list.next()).value?.key, 'a')
  seen.nowMs += 1000
  assert.equal((await list.next()).value?.key, 'b')
  await assert.rejects(list.next(), { code: 'TIMEOUT' })
})

test('clear() ends within its time limit, and without one runs as long as it advances', async (t) => {
  const { bucket, seen } = bucketWith(t, 'a----bc')
  await assert.rejects(bucket.clear({ all: true, timeoutMs: 200 }), { code: 'TIMEOUT', outcome: 'partial' })
  assert.equal(seen.nowMs, 200)
  assert.equal(await bucket.clear({ all: true }), 3)
})

test('An adapter clears its keys behind any number of deleted ones', async (t) => {
  const { bucket } = bucketWith(t, `${'-'.repeat(100)}ab`)
  const batch = t.mock.method(bucket, 'batch', async () => [])
  await new KeySpace(bucket, 'p', {}).clear('p')
  assert.equal(batch.mock.calls.flatMap((call) => call.arguments[0]).length, 2)
})
