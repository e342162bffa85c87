/** A shard and its job read the chunks of transfers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../../src/base/bytes.ts'
import type { StoredPage } from '../../../../src/cluster/replica/local-lists.ts'
import { EntryReader } from '../../../../src/engine/storage/page-entries.ts'
import { decodeSet } from '../../../../src/engine/storage/portable-record.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import type { VersionSet } from '../../../../src/model/versions/version-set.ts'
import { type Result, send } from '../../../support/engine/shard-fixture.ts'
import { crc32 } from '../../../support/engine/sim-store.ts'
import { GrowingFixture, pageOf, partitionOf, tags } from './growing-fixture.ts'

const byPartition = (a: string, b: string): number => partitionOf(a) - partitionOf(b) || (a < b ? -1 : 1)
const all = tags.toSorted(byPartition).map(partitionOf)

/** Has tables of several ages, another bucket, and newer keys in memory. */
function filled(seed: number, valueBytes = 300): GrowingFixture {
  const fixture = new GrowingFixture({ valueBytes, compresses: seed % 2 === 0 }, seed)
  const { random } = fixture
  for (const tag of tags) fixture.ingest(pageOf(tag, 0, 1 + random.below(60)))
  fixture.ingest(pageOf(tags[0], 0), 2)
  for (let count = 0; count < 400; count++) fixture.write(random.pick(pageOf(random.pick(tags), 0, 120)))
  return fixture
}

function request(fixture: GrowingFixture, partitions: number[], bytesMax: number, after?: Uint8Array, limit = 500) {
  const wanted = { partitions, bucketId: 1, prefix: noBytes, after, limit, bytesMax, withValues: true, isChunk: true }
  const result = send<StoredPage>((done) => fixture.node.replica.list(wanted, 1e9, done))
  fixture.node.iterate()
  return result
}

function awaited(fixture: GrowingFixture, result: Result<StoredPage>): Result<StoredPage> {
  for (let round = 0; result.calls === 0; round++) {
    assert.ok(round < 100, 'The chunk must arrive')
    fixture.work(1)
  }
  return result
}

function rowsIn({ entries, checksum }: StoredPage): unknown[] {
  assert.equal(checksum, crc32(entries, 0, entries.length))
  const actors = new ActorRegistry()
  const rows = []
  for (const reader = new EntryReader(entries); reader.next(); ) {
    const { actor, counter, value } = (decodeSet(entries, reader.keyEnd, reader.end, actors.indexOf) as VersionSet)
      .versions[0]!
    rows.push([`${Buffer.from(reader.key)}`, { actor: actors.lowOf(actor), counter, value: `${Buffer.from(value)}` }])
  }
  return rows
}

const rowsOf = ({ model }: GrowingFixture) => [...model].sort(([a], [b]) => byPartition(a, b))

/** Keeps the jobs of chunks from running. Returns the function that lets them run. */
function holdChunks({ jobs }: GrowingFixture): () => void {
  const run = jobs.run.bind(jobs)
  const held: Parameters<typeof run>[] = []
  jobs.run = (...job) => void (job[0] === 'chunk' ? held.push(job) : run(...job))
  return () => {
    jobs.run = run
    for (const job of held) run(...job)
  }
}

test('Chunks: together they have the newest record of each key once, whatever their limits (slow)', () => {
  for (let seed = 0; seed < 4; seed++) {
    const fixture = filled(seed)
    for (const bytesMax of [1, 2000, 30_000, 1e6]) {
      const rows = []
      for (let [partitions, after] = [all, undefined as Uint8Array | undefined]; partitions.length > 0; ) {
        const limit = fixture.random.pick([1, 7, 500])
        const page = awaited(fixture, request(fixture, partitions, bytesMax, after, limit)).response!
        const found = rowsIn(page)
        assert.ok(found.length <= 1 || page.entries.length <= bytesMax + 100, `${page.entries.length} bytes`)
        rows.push(...found)
        after = page.end
        partitions = partitions.slice(page.covered - (after === undefined ? 0 : 1))
      }
      assert.deepEqual(rows, rowsOf(fixture), `seed ${seed}, ${bytesMax} bytes`)
    }
    assert.ok(fixture.jobs.counts['chunk']! > 100)
  }
})

test('Chunks: the shard thread reads no table for them', (t) => {
  const fixture = filled(0)
  const reads = [...fixture.tables['opened'].values()].flatMap(({ file }) => [
    t.mock.method(file!, 'readNow'),
    t.mock.method(file!, 'read'),
  ])
  const release = holdChunks(fixture)
  const result = request(fixture, all, 1e6)
  assert.deepEqual([result.calls, reads.filter(({ mock }) => mock.callCount() > 0).length], [0, 0])
  release()
  assert.deepEqual(rowsIn(awaited(fixture, result).response!), rowsOf(fixture))
})

test('Chunks: each shows the moment of its request, although its tables are replaced meanwhile', () => {
  const fixture = filled(1)
  const expected = rowsOf(fixture)
  const tables = [...fixture.tables['opened'].keys()]
  const release = holdChunks(fixture)
  const first = request(fixture, all, 1e6)
  for (let round = 0; round < 4; round++) for (const key of [...fixture.model.keys()]) fixture.write(key)
  fixture.rest()
  assert.ok(tables.some((tableId) => !fixture.tables['opened'].has(tableId)))
  // More than may run at once.
  const later = Array.from({ length: 5 }, () => request(fixture, all, 1e6))
  release()
  assert.ifError(awaited(fixture, first).error)
  assert.deepEqual(rowsIn(first.response!), expected)
  for (const result of later) assert.deepEqual(rowsIn(awaited(fixture, result).response!), rowsOf(fixture))
})

test('Chunks: one ends before a damaged partition, and the next one fails', (t) => {
  const fixture = new GrowingFixture()
  const [intact, damaged] = tags.toSorted(byPartition) as [string, string, string]
  fixture.ingest(pageOf(intact, 0))
  const expected = rowsOf(fixture)
  const before = new Set(fixture.tables['opened'].keys())
  fixture.ingest(pageOf(damaged, 0))
  const [tableId, table] = [...fixture.tables['opened']].find(([id]) => !before.has(id))!
  const read = fixture.disk.readHandleNow.bind(fixture.disk)
  t.mock.method(fixture.disk, 'readHandleNow', (...args: Parameters<typeof read>) => {
    const bytes = read(...args)
    if (args[0] === table.file!.handle) args[1][args[2] + bytes - 9]! ^= 1
    return bytes
  })
  const suspect = t.mock.method(fixture.tables.health, 'suspect')
  const page = awaited(fixture, request(fixture, all, 1e6)).response!
  assert.deepEqual([rowsIn(page), page.covered, page.end], [expected, 1, undefined])
  assert.equal(awaited(fixture, request(fixture, all.slice(1), 1e6)).error?.code, 'TABLE_CORRUPT')
  assert.deepEqual(suspect.mock.calls[0]!.arguments, [tableId])
})
