/** The work of a list by prefix: one seek per partition, and one request for all shards of a node. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { StoredPage } from '../../../src/cluster/replica/local-lists.ts'
import { readPages } from '../../../src/cluster/replica/replica-pages.ts'
import { Limits } from '../../../src/config.ts'
import { listOrdersShare } from '../../../src/engine/shard/lists.ts'
import { listOrderIdleMs } from '../../../src/engine/shard/sorted-keys-cache.ts'
import type { DataOperationResult } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { entriesOf } from '../../cluster/replica/page-entries.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture, send } from '../../support/engine/shard-fixture.ts'
import { ListFixture } from './list-fixture.ts'

const partitions = 40
/** The tag is at the end, so a prefix does not tell the partition. Each tag has another partition. */
const tags = Array.from(
  Map.groupBy(
    Array.from({ length: 100 }, (_, tag) => `{${tag}}`),
    (tag) => partitionOfKey(toBytes(tag)),
  ).values(),
  ([tag]) => tag!,
).slice(0, partitions)
const nameOf = (index: number): string => `${String(index).padStart(6, '0')}${tags[index % partitions]}`
const namesOf = (count: number): string[] => Array.from({ length: count }, (_, index) => nameOf(index))

test('A list by prefix seeks in the memory of each partition, and follows new and deleted keys (slow)', () => {
  const fixture = new ListFixture({ seed: 1, segments: 48, hasTables: false })
  const names = namesOf(256 * partitions)
  fixture.put(names)
  // A list that matches every partition builds their key orders. The next two make and fill a filter.
  assert.equal(fixture.list('0000', 1000).length, 100)
  for (let left = 2; left > 0; left--) assert.deepEqual(fixture.list('00001', 100).sort(), names.slice(10, 20))
  const { index } = fixture.store
  const [visitChunk, visitHash] = [index.visitChunk.bind(index), index.visitHash.bind(index)]
  let [passes, lookups] = [0, 0]
  index.visitChunk = (...args) => {
    passes++
    return visitChunk(...args)
  }
  index.visitHash = (...args) => {
    lookups++
    visitHash(...args)
  }
  const fresh = `00500+${tags[0]}`
  fixture.put([fresh])
  fixture.delete([names[5003]!])
  ;[passes, lookups] = [0, 0]
  assert.deepEqual(fixture.list('00500', 100).sort(), [fresh, ...names.slice(5000, 5010).toSpliced(3, 1)])
  assert.equal(passes, 0)
  assert.ok(lookups < 2 * partitions, `${lookups} lookups`)
})

test('A short list in a tag looks up only the keys of its page, in both directions', (t) => {
  const fixture = new ListFixture({ seed: 8, segments: 48, hasTables: false })
  const names = Array.from({ length: 700 }, (_, index) => `{one}${1000 + index}`)
  fixture.put(names)
  fixture.list('{one}', 1000)
  for (const reverse of [false, true]) {
    const lookups = t.mock.method(fixture.store.index, 'visitHash')
    const { keys } = fixture.page('{one}', 10, undefined, undefined, { reverse })
    assert.deepEqual(keys, (reverse ? names.toReversed() : names).slice(0, 10))
    assert.ok(lookups.mock.callCount() < 20, `${lookups.mock.callCount()} lookups`)
    t.mock.restoreAll()
  }
})

test('The key orders of lists by prefix stay within their memory, and are dropped when unused', () => {
  const fixture = new ListFixture({ seed: 2, segments: 48, hasTables: false })
  const boundBytes = listOrdersShare * 48 * 65536
  // Orders for these would take more than the bound.
  const names = Array.from({ length: 30_000 }, (_, index) => `key${index}`).filter(
    (name) => partitionOfKey(toBytes(name)) < 256,
  )
  fixture.put(names)
  for (const prefix of ['key12', 'key345'])
    assert.deepEqual(fixture.list(prefix, 1000).sort(), names.filter((name) => name.startsWith(prefix)).sort())
  fixture.fixture.tick()
  const { budget } = fixture.store
  assert.ok(budget.listBytes > 0.9 * boundBytes && budget.listBytes <= boundBytes, `${budget.listBytes} bytes`)
  fixture.fixture.options.clock.advance(listOrderIdleMs + 1)
  fixture.fixture.tick()
  assert.equal(budget.listBytes, 0)
})

test('A page whose values another replica sends ends where the page of that replica ends', () => {
  const lists = new ListFixture({ seed: 5, segments: 48, hasTables: false })
  lists.put(Array.from({ length: 200 }, (_, index) => `{one}${1000 + index}`))
  const { fixture } = lists
  const range = { partitions: [partitionOfKey(toBytes('{one}'))], prefix: toBytes('{one}'), after: undefined }
  const [withValues, valueless, keysOnly] = [{ withValues: true }, { isValueless: true }, {}].map((kind) => {
    const request = { ...range, bucketId: bucketOf().id, limit: 200, bytesMax: 2000, withValues: false, ...kind }
    return textOf(fixture.wait<StoredPage>((done) => fixture.replica.list(request, 1000, done)).response!.end!)
  })
  assert.equal(valueless, withValues)
  assert.ok(keysOnly! > withValues!)
})

test('A small partition with a key order is listed in one piece, also after many deletes', () => {
  const lists = new ListFixture({ seed: 5, segments: 48, hasTables: false })
  const names = Array.from({ length: 3000 }, (_, index) => `{one}${1000 + index}`)
  lists.put(names)
  assert.deepEqual(lists.list('{one}100', 100), names.slice(0, 10))
  lists.delete(names.slice(10, -10))
  const { fixture } = lists
  const range = { partitions: [partitionOfKey(toBytes('{one}'))], prefix: toBytes('{one}'), after: undefined }
  const sole = { wholePartitions: true }
  const request = {
    ...range,
    bucketId: bucketOf().id,
    limit: 5,
    bytesMax: 10_000,
    withValues: false,
    liveAtMs: 1,
    sole,
  }
  const page = fixture.wait<StoredPage>((done) => fixture.replica.list(request, 1000, done)).response!
  assert.deepEqual([entriesOf(page).length, page.end], [20, undefined])
})

test('A list by prefix reads about one block per partition and table (slow)', () => {
  const fixture = new ListFixture({ seed: 3, segments: 12 })
  const names = namesOf(300 * partitions)
  fixture.put(names, 200)
  const { tableCount } = fixture.store.tables
  const { disk } = fixture
  const [readsBefore, bytesBefore] = [disk.readsNow, disk.bytesReadNow]
  assert.deepEqual(fixture.list('00001', 100).sort(), names.slice(10, 20))
  const [reads, bytes] = [disk.readsNow - readsBefore, disk.bytesReadNow - bytesBefore]
  assert.ok(reads > 0 && reads <= tableCount * partitions, `${reads} reads of ${tableCount} tables`)
  assert.ok(bytes < 2200 * reads, `${bytes} bytes in ${reads} reads`)
})

test('A list by prefix reads only the tables and partitions that may have a match (slow)', () => {
  const fixture = new ListFixture({ seed: 7, segments: 12 })
  const keyOf = (index: number): string => `${index % 2 === 0 ? 'cart' : 'user'}:${1000 + (index >>> 2)}:${index % 4}`
  fixture.put(
    Array.from({ length: 2000 }, (_, index) => keyOf((index * 7) % 2000)),
    1000,
  )
  assert.ok(fixture.store.tables.tableCount > 2)
  const matches = { 'user:1003:': 2, 'user:12:': 0, 'order:': 0, nothing: 0, 'user:9': 0, 'cart:0': 0 }
  for (const [prefix, count] of Object.entries(matches)) {
    const before = fixture.disk.readsNow
    assert.equal(fixture.list(prefix, 100).length, count)
    const reads = fixture.disk.readsNow - before
    assert.ok(reads <= count + 10, `${reads} reads for "${prefix}"`)
  }
})

test('One response of a replica covers all its shards, within the limits of keys and bytes', () => {
  const disk = new SimDisk({ random: new SeededRandom(4) })
  const fixture = new ShardFixture({ disk, clock: new SimClock(), shards: 3 }).open()
  const keys = Array.from({ length: 90 }, (_, index) => toBytes(`key${index}`))
  const puts = keys.map((key) => ({ op: 'put' as const, key, value: new Uint8Array(100) }))
  fixture.wait<readonly DataOperationResult[]>((done) => fixture.router.batch(bucketOf(), puts, {}, done))
  const names = keys.map((key) => textOf(key)).sort()
  const inOrder = names.sort((a, b) => partitionOfKey(toBytes(a)) - partitionOfKey(toBytes(b)))
  const all = Array.from({ length: Limits.partitions }, (_, partition) => partition)
  const range = { partitions: all, prefix: toBytes('key'), after: undefined }
  const list = (limit: number, bytesMax: number) => {
    const request = { ...range, bucketId: bucketOf().id, limit, bytesMax, withValues: true }
    const page = fixture.wait<StoredPage>((done) => fixture.replica.list(request, 1000, done)).response!
    return { ...page, names: readPages(range, page)!.flatMap((each) => entriesOf(each).map(({ key }) => textOf(key))) }
  }
  const whole = list(1000, 1_000_000)
  assert.deepEqual([whole.names, whole.covered, whole.end], [inOrder, Limits.partitions, undefined])
  assert.deepEqual(list(70, 1_000_000).names, inOrder.slice(0, 70))
  const half = list(1000, Math.floor(whole.entries.length / 2))
  assert.deepEqual(half.names, inOrder.slice(0, half.names.length))
  assert.ok(half.names.length > 35 && half.names.length < 55, `${half.names.length} keys`)
})

test('A replica does not list a partition as empty that it drops during the list', (t) => {
  // The last shard has this key. It finishes the drop while the first shard holds up the list.
  const key = tags.map((tag) => toBytes(tag)).find((tag) => partitionOfKey(tag) > 700)!
  const partition = partitionOfKey(key)
  const all = Array.from({ length: Limits.partitions }, (_, each) => each)
  const range = { partitions: all.filter((each) => each !== partition + 1), prefix: key, after: undefined }
  const request = { ...range, bucketId: bucketOf().id, limit: 10, bytesMax: 10_000, withValues: false }
  const listWhileDropping = (dropped: number) => {
    const disk = new SimDisk({ random: new SeededRandom(6) })
    const fixture = new ShardFixture({ disk, clock: new SimClock(), shards: 3 }).open()
    const puts = [{ op: 'put' as const, key, value: key }]
    fixture.wait<readonly DataOperationResult[]>((done) => fixture.router.batch(bucketOf(), puts, {}, done))
    const stalled = t.mock.method(fixture.shards[0]!, 'commit', () => {})
    const result = send<StoredPage>((done) => fixture.replica.list(request, 10_000, done))
    fixture.replica.drop([dropped], 10_000, () => {})
    for (let round = 0; round < 20; round++) {
      fixture.options.clock.advance(100)
      fixture.tick()
    }
    stalled.mock.restore()
    fixture.settle()
    return result.error?.code ?? entriesOf(result.response!).length
  }
  assert.equal(listWhileDropping(partition), 'WRONG_EPOCH')
  assert.equal(listWhileDropping(partition + 1), 1)
})
