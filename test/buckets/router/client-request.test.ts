/** Tests what a router keeps of a request, and the forms of its response. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { scratchBytesMax } from '../../../src/base/memory/scratch-bytes.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Router } from '../../../src/buckets/router.ts'
import type { LocalShards } from '../../../src/cluster/replica/local-shards.ts'
import { SharedReplicaMap } from '../../../src/cluster/replica/shared-replica-map.ts'
import type { Handler } from '../../../src/engine/frames/request-frame.ts'
import type { ReadOptions, ReadResponse, TransactionResponse } from '../../../src/model/requests.ts'
import { hashContentType } from '../../../src/model/versions/collection-format.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { usedArrayBufferBytes } from '../../support/array-buffers.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture } from '../../support/engine/shard-fixture.ts'
import { lacksMemoryUsage } from '../../support/facilities.ts'

const buckets = [bucketOf(), bucketOf({ id: 2 as never, consistency: 'strong' })]
const key = toBytes('key')
const open = (): ShardFixture =>
  new ShardFixture({ disk: new SimDisk(), clock: new SimClock(), segmentBytes: 32 * 1024 }).open()

test('Router: a waiting write retains neither its large entry nor the memory of its caller (slow)', {
  skip: lacksMemoryUsage(),
}, () => {
  for (const bucket of buckets) {
    const waiting: Handler[] = []
    const router = new Router({
      member: 'a',
      clock: new SimClock(),
      random: new SeededRandom('router'),
      localShards: { hashOf: ({ slot }) => slot } as LocalShards,
      sharedReplicaMap: new SharedReplicaMap(),
      durability: 'sync',
      service: { submit: (_entry, handler) => waiting.push(handler) },
      lists: { list: () => assert.fail('No list is expected') },
    })
    const before = usedArrayBufferBytes()
    for (let count = 0; count < 100; count++) {
      const received = new Uint8Array(100_000).fill(count)
      router.mutate(bucket, { op: 'put', key: received.subarray(0, 3), value: received }, assert.fail)
    }
    const held = usedArrayBufferBytes() - before
    assert.ok(waiting.length === 100 && held < 1_000_000, `${bucket.consistency}: ${held} bytes`)
  }
})

test('Router: a write with needsResponse false gets no response, but still its error', () => {
  const fixture = open()
  for (const bucket of buckets) {
    const calls: unknown[] = []
    const write = { op: 'put', key, value: key, options: { needsResponse: false } } as const
    fixture.router.mutate(bucket, write, (...call) => calls.push(call))
    fixture.settle()
    assert.deepEqual(calls, [[undefined, undefined]])
    assert.equal(textOf(fixture.get(key, bucket).values[0]!.value), 'key')
  }
  const refused = fixture.put(key, key, { needsResponse: false, ifNoneMatch: '*' }, buckets[1])
  assert.equal(refused.error?.code, 'PRECONDITION_FAILED')
})

test('Router: a borrowed response equals an own one during its callback, and only it is reused', () => {
  const fixture = open()
  const plain = ({ values, etag, context, receipt }: ReadResponse) =>
    structuredClone({ values, etag, context, receipt })
  for (const bucket of buckets) {
    const read = (name: string, options: ReadOptions) => {
      const seen: ReadResponse[] = []
      fixture.router.get(bucket, toBytes(name), options, (_, response) => seen.push(response!, plain(response!)))
      return { response: seen[0]!, copy: seen[1]! }
    }
    const sizes = { first: 5, second: 5, empty: 0, largest: scratchBytesMax, beyond: scratchBytesMax + 1 }
    for (const [name, bytes] of Object.entries(sizes))
      fixture.put(toBytes(name), new Uint8Array(bytes).fill(name.length), { ttlMs: bytes || undefined }, bucket)
    const names = [...Object.keys(sizes), 'absent']
    const own = names.map((name) => read(name, {}))
    const borrowed = names.map((name) => read(name, { borrows: true }))
    for (const [index, { response, copy }] of own.entries()) {
      assert.deepEqual(borrowed[index]!.copy, copy, names[index])
      assert.deepEqual(plain(response), copy, 'Later reads do not change an own response')
    }
    assert.equal(borrowed[0]!.response, borrowed[1]!.response)
  }
})

test('Router: a hash has its index only with isStoredForm', () => {
  const fixture = open()
  const json = toBytes('{"a":"b"}')
  const stored = Uint8Array.of(1, 1, 0, 0, 0, 1, 0, 0, 0, ...json)
  const valuesOf = (response: ReadResponse) => response.values.map(({ value }) => Uint8Array.from(value))
  for (const bucket of buckets) {
    assert.equal(fixture.put(key, stored, { contentType: hashContentType }, bucket).error, undefined)
    const seen: Uint8Array[] = []
    const forms = [{}, { borrows: true }, { isStoredForm: true }, { isStoredForm: true, borrows: true }]
    for (const form of forms) fixture.router.get(bucket, key, form, (_, response) => seen.push(...valuesOf(response!)))
    assert.deepEqual(seen, [json, json, stored, stored])
  }
  for (const isStoredForm of [false, true]) {
    const { response } = fixture.wait<TransactionResponse>((done) =>
      fixture.router.transact(buckets[1]!, [{ op: 'get', key }], { isStoredForm }, done),
    )
    assert.deepEqual(valuesOf((response!.results[0] as { response: ReadResponse }).response), [
      isStoredForm ? stored : json,
    ])
  }
})
