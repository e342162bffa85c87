/** The filter of the prefixes in memory saves searches, and never hides a key from a list. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { CompareVerb } from '../../../src/engine/shard/command.ts'
import { KeyLister } from '../../../src/engine/shard/key-lister.ts'
import { listOrdersShare } from '../../../src/engine/shard/lists.ts'
import { PrefixFilter } from '../../../src/engine/shard/prefix-filter.ts'
import { listOrderIdleMs, passEntriesMax } from '../../../src/engine/shard/sorted-keys-cache.ts'
import { SortedKeys } from '../../../src/engine/storage/memory/sorted-keys.ts'
import { EntryReader, writeEntry } from '../../../src/engine/storage/page-entries.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { crc32 } from '../../support/engine/sim-store.ts'
import { scale } from '../../tier.ts'
import { valueSet } from '../storage/tables/table-fixture.ts'
import { ListFixture } from './list-fixture.ts'

/** Returns one key for each of `count` users, from the user `first` on. */
const cartsOf = (first: number, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `user:${first + index}:cart`)

/** Selects a quarter of the partitions, because the index takes memory for each one with a key. */
const isEarly = (name: string): boolean => partitionOfKey(toBytes(name)) < 256

/** Returns the keys of a list, and counts its searches and the keys that it added to the filter. */
function counted(t: TestContext, fixture: ListFixture, prefix: string) {
  const searches = t.mock.method(KeyLister.prototype, 'firstKeys')
  const adds = t.mock.method(PrefixFilter.prototype, 'add')
  const { keys, cursor } = fixture.page(prefix, 100, undefined)
  assert.equal(cursor, undefined)
  const counts = { keys, searches: searches.mock.callCount(), adds: adds.mock.callCount() }
  t.mock.restoreAll()
  return counts
}

/** Stores keys of one partition as a table, as a transfer does. Dots start at `firstCounter`. */
function ingest(fixture: ListFixture, names: readonly string[], firstCounter: number): void {
  const chunk = new ByteWriter()
  for (const [index, key] of names
    .toSorted()
    .map((name) => toBytes(name))
    .entries()) {
    const set = valueSet(key, { counter: firstCounter + index })
    writeEntry(chunk, key, 0, key.length, encodeSet(set, { lowOf: () => 9, highOf: () => 9 }))
  }
  const partition = partitionOfKey(toBytes(names[0]!))
  const request = (verb: number, words: readonly number[], bytes: Uint8Array = new Uint8Array(0)): Uint8Array => {
    const payload = new ByteWriter()
    for (const word of words) payload.u32(word)
    payload.raw(bytes)
    return fixture.wait<Uint8Array>((done) =>
      fixture.fixture.replica.compare(verb, partition, payload.written, 1e9, done),
    )
  }
  fixture.fixture.replica.track([partition], false, 1e9, (error) => assert.equal(error, undefined))
  fixture.fixture.settle()
  request(CompareVerb.addChunk, [firstCounter, 0, 1, crc32(chunk.written, 0, chunk.written.length)], chunk.written)
  request(CompareVerb.ingest, [firstCounter])
  // An ingest leaves out the keys that older tables may have, so that the transfer merges them.
  const unmerged = request(CompareVerb.unmerged, [firstCounter])
  const left: string[] = []
  for (const reader = new EntryReader(unmerged, Math.min(4, unmerged.length)); reader.next(); )
    left.push(textOf(reader.key))
  assert.ok(left.length < names.length / 2, `${left.length} keys were left out`)
  fixture.put(left)
}

test('A list by a delimited prefix searches only the partitions that may have a match (slow)', (t) => {
  const fixture = new ListFixture({ seed: 1, segments: 48 })
  const [fresh, ...names] = cartsOf(0, 8000).filter(isEarly)
  fixture.put(names, 1000)
  assert.ok(fixture.store.tables.tableCount > 0 && fixture.store.index.entries > 500)
  fixture.list('user:1:', 100)
  fixture.put([fresh!])
  for (const name of [names[0]!, names.at(-1)!, fresh!]) {
    const { keys, searches, adds } = counted(t, fixture, name.slice(0, -'cart'.length))
    assert.deepEqual([keys, adds], [[name], 0])
    assert.ok(searches < 10, `${searches} searches for ${name}`)
  }
  assert.equal(fixture.page('user:none:', 100, undefined).iterations, 1)
})

test('Lists by a prefix without a delimiter get a filter of its length, which follows new keys (slow)', (t) => {
  const fixture = new ListFixture({ seed: 5, segments: 48, hasTables: false })
  const [fresh, ...names] = cartsOf(10_000, 12_000).filter(isEarly)
  fixture.put(names)
  const partitionsRead = (prefix: string): number => {
    const seeks = t.mock.method(SortedKeys.prototype, 'leafOf')
    const { keys, searches } = counted(t, fixture, prefix)
    assert.deepEqual(keys.toSorted(), [fresh!, ...names].filter((name) => name.startsWith(prefix)).sort())
    return searches + seeks.mock.callCount()
  }
  fixture.list('user:1999', 100)
  fixture.list('user:1998', 100)
  fixture.put([fresh!])
  for (const prefix of [fresh!.slice(0, 9), 'user:1500', 'user:2100', 'user:15001', 'user:9999']) {
    const count = partitionsRead(prefix)
    assert.ok(count < 25, `${count} searches for ${prefix}`)
  }
})

test('A shard keeps filters for at most three lengths, and for none that most partitions match (slow)', (t) => {
  const fixture = new ListFixture({ seed: 6, segments: 48, hasTables: false })
  const names = Array.from({ length: 8000 }, (_, index) => `customer${index}`).filter(isEarly)
  fixture.put(names.slice(3))
  const filtersAfter = (prefixes: readonly string[], fresh: string): number => {
    for (const prefix of prefixes) fixture.list(prefix, 1000)
    const adds = t.mock.method(PrefixFilter.prototype, 'add')
    fixture.put([fresh])
    t.mock.restoreAll()
    return adds.mock.callCount()
  }
  assert.equal(filtersAfter(['c', 'cust'], names[0]!), 0)
  assert.equal(filtersAfter(['customer7777', 'customer777', 'customer77', 'xx', 'x'], names[1]!), 3)
  fixture.fixture.options.clock.advance(listOrderIdleMs + 1)
  fixture.fixture.tick()
  assert.equal(filtersAfter(['x'], names[2]!), 1)
})

test('A list replaces the filter of prefixes when it is full (slow)', (t) => {
  const fixture = new ListFixture({ seed: 2, segments: 48, hasTables: false })
  fixture.put(cartsOf(0, 3000).filter(isEarly))
  fixture.list('user:1:', 100)
  const later = cartsOf(3000, 20_000).filter(isEarly)
  fixture.put(later)
  const { keys, searches, adds } = counted(t, fixture, later[0]!.slice(0, -'cart'.length))
  assert.deepEqual([keys, adds], [[later[0]], fixture.store.index.entries])
  assert.ok(searches < 10, `${searches} searches`)
})

test('The filter of prefixes shares the memory of key orders, and is dropped when unused (slow)', () => {
  const fixture = new ListFixture({ seed: 3, segments: 48, hasTables: false })
  const boundBytes = listOrdersShare * 48 * 65536
  const names = cartsOf(0, 30_000).filter(isEarly)
  fixture.put(names)
  const { budget, index } = fixture.store
  const bytesAfter = (prefix: string): number => {
    assert.deepEqual(fixture.list(prefix, 1000).sort(), names.filter((name) => name.startsWith(prefix)).sort())
    fixture.fixture.tick()
    return budget.listBytes
  }
  // The first list fills the memory with orders, and the second one needs space for the filter.
  for (const bytes of ['none', 'user:12'].map(bytesAfter))
    assert.ok(bytes > 0.9 * boundBytes && bytes <= boundBytes, `${bytes} bytes`)
  assert.equal(new PrefixFilter(fixture.store.arena, index, 1000).bytes, 960)
  fixture.fixture.options.clock.advance(listOrderIdleMs + 1)
  fixture.fixture.tick()
  assert.deepEqual([budget.listBytes, index.added], [0, undefined])
  assert.ok(bytesAfter('use:') >= 4 * names.length, 'The filter alone counts too')
  // The tag puts this key into a partition that the filter includes already.
  const fresh = `use:{${names[0]}}`
  fixture.put([fresh])
  assert.deepEqual(fixture.list('use:', 10), [fresh])
})

test('A list finds a prefix in a partition that is too large to enter the filter', () => {
  const fixture = new ListFixture({ seed: 4, segments: 48, hasTables: false })
  fixture.put(cartsOf(0, passEntriesMax + 1).map((name) => `${name}{one}`))
  assert.deepEqual(fixture.list('user:77:', 10), ['user:77:cart{one}'])
})

test('Lists by prefix equal a model while keys are written, deleted, flushed, ingested and recovered (slow)', () => {
  for (let seed = 1; seed <= scale; seed++) {
    const random = new SeededRandom(seed)
    const readPolicy = { mayWait: () => random.chance(1, 2), begin: () => 0, end: () => false }
    const fixture = new ListFixture({ seed, segments: 12, readPolicy, mayCompact: true })
    const model = new Set<string>()
    /** Has up to five delimiters, maybe as its first byte. Its tag selects one of few partitions. */
    const anyName = (tag = random.below(12)): string => {
      const parts = Array.from({ length: random.between(1, 5) }, () => random.pick(['', 'a', `${random.below(999)}`]))
      return `${parts.map((part) => part + random.pick([':', '/'])).join('')}{${tag}}`
    }
    const check = (names: readonly string[]): void => {
      for (let left = 4; left > 0; left--) {
        const name = random.pick(names)
        const prefix = name.slice(0, Math.max(1, name.indexOf('{') - random.pick([0, 0, 1, 4])))
        const wanted = [...model].filter((each) => each.startsWith(prefix)).sort()
        const limit = wanted.length < 20 ? random.pick([1, 3, 100]) : 1000
        assert.deepEqual(fixture.list(prefix, limit).sort(), wanted, `Seed ${seed}, prefix "${prefix}"`)
      }
    }
    const seen = { flushes: 0, recycled: 0 }
    for (let round = 1; round <= 24; round++) {
      const written = Array.from({ length: 250 }, () => anyName())
      fixture.put(written, 300)
      for (const name of written) model.add(name)
      check(written)
      const deleted = Array.from({ length: 20 }, () => random.pick([...model]))
      fixture.delete(deleted)
      for (const name of deleted) model.delete(name)
      check(deleted)
      if (round % 6 === 0) {
        // Overwrites leave segments with few live records, which are copied instead of flushed.
        for (let left = 100; left > 0; left--) fixture.put([written[0]!], 10_000)
        model.add(written[0]!)
        const received = [...new Set(Array.from({ length: 20 }, () => `sent${round}:${anyName(0)}`))]
        ingest(fixture, received, 100 * round)
        for (const name of received) model.add(name)
        check(received)
      }
      if (round % 12 === 0) {
        seen.flushes += fixture.store.tables.flushes
        seen.recycled += fixture.store.recycler.segments
        fixture.restart()
      }
      check([...model])
    }
    assert.ok(seen.flushes > 0 && seen.recycled > 0, JSON.stringify(seen))
  }
})
