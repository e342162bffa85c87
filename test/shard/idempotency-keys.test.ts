/** On a single node, a write with an idempotency key counts once, wherever its record is. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { partitionOfKey } from '../../src/cluster/slots.ts'
import { Limits } from '../../src/config.ts'
import type { WriteOptions } from '../../src/replication/requests.ts'
import { decodeRecord } from '../../src/storage/record.ts'
import { Seek } from '../../src/storage/tables/table-finder.ts'
import type { VersionSet } from '../../src/versions/version-set.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { fc } from '../support/property.ts'
import { ShardFixture } from '../support/shard-fixture.ts'
import { scale } from '../tier.ts'

const key = bytesOf('{tag}key')
const partition = partitionOfKey(key)
const filler = new Uint8Array(1500)

class Run {
  readonly disk = new SimDisk()
  readonly clock = new SimClock()
  #numbers = 0
  fixture = this.#open()

  #open(): ShardFixture {
    const { disk, clock } = this
    return new ShardFixture({ disk, clock, segments: 24, actor: { low: ++this.#numbers, high: 1 } }).open()
  }

  get values(): string[] {
    return this.fixture.get(key).values.map(({ value }) => textOf(value))
  }

  /** The set of a key in memory. */
  inMemory(of = key): VersionSet | undefined {
    const { store, replica } = this.fixture
    const address = store.find(partition, replica.hashOf(1, of), 1, of, 0, of.length)
    return address === 0 ? undefined : store.setAt(address)
  }

  /** The newest set of a key in the tables. */
  inTables(of = key): VersionSet | undefined {
    const { finder } = this.fixture.store.tables
    const found = finder.seek(partition, 1, of, 0, of.length, [])
    assert.notEqual(found, Seek.waits)
    return found === Seek.found ? decodeRecord(finder.u8, finder.i32, finder.at) : undefined
  }

  put(text: string, options: WriteOptions = {}, of = key): void {
    assert.equal(this.fixture.put(of, bytesOf(text), options).error, undefined)
  }

  delete(options: WriteOptions = {}, of = key): void {
    assert.equal(this.fixture.delete(of, options).error, undefined)
  }

  /** Writes other keys until these have left memory. */
  flush(keys = [key]): void {
    for (let writes = 0; keys.some((each) => this.inMemory(each) !== undefined); writes++) {
      assert.ok(writes < 2000, 'A flush happens')
      assert.equal(this.fixture.put(bytesOf(`other ${++this.#numbers}`), filler).error, undefined)
      this.fixture.tick()
    }
  }

  /** Overwrites another key until every segment has been recycled. */
  recycle(): void {
    for (let writes = 0; writes < 150; writes++) {
      assert.equal(this.fixture.put(bytesOf('hot'), filler).error, undefined)
      this.fixture.tick()
    }
  }

  /** Lets time pass, in which the shard expires values and compacts its tables. */
  idle(ms: number): void {
    for (let left = ms; left > 0; left -= 1000) {
      this.clock.advance(1000)
      this.fixture.tick()
    }
  }

  cutPower(): void {
    this.disk.crash(new SeededRandom(this.#numbers))
    this.fixture = this.#open()
  }
}

const once = { idempotencyKey: 'once' }

test('Shard: an idempotency key counts once after a flush, a restart and a plain overwrite', () => {
  for (const restarts of [false, true]) {
    const run = new Run()
    run.put('first', once)
    run.flush()
    if (restarts) run.cutPower()
    run.put('later')
    run.put('first', once)
    assert.deepEqual(run.values, ['later'])
  }
})

test('Shard: an idempotency key counts once after its tombstone was recycled', () => {
  const run = new Run()
  run.put('first', once)
  run.delete()
  run.recycle()
  assert.ok(run.fixture.store.recycler.segments > 0)
  run.put('first', once)
  assert.deepEqual(run.values, [])
  run.idle(Limits.idempotencyMs + 1000)
  run.recycle()
  assert.deepEqual([run.inMemory(), run.inTables()], [undefined, undefined])
})

test('Shard: an idempotency key counts once for its whole time, whatever happens to the record', () => {
  const steps = ['overwrite', 'delete', 'flush', 'recycle', 'idle', 'cutPower'] as const
  const firsts = fc.constantFrom('put', 'expiring put', 'delete')
  fc.assert(
    fc.property(firsts, fc.array(fc.constantFrom(...steps), { minLength: 4, maxLength: 6 }), (first, drawn) => {
      const run = new Run()
      const endMs = run.clock.epochMs() + Limits.idempotencyMs
      const write = (): void => {
        if (first === 'delete') run.delete(once)
        else run.put('first', { ...once, ttlMs: first === 'put' ? undefined : 1000 })
      }
      write()
      for (const step of drawn) {
        if (step === 'overwrite') run.put('later')
        else if (step === 'idle') run.idle(Limits.expiryGraceMs + 20_000)
        else run[step]()
      }
      run.clock.advance(endMs - 1 - run.clock.epochMs())
      if (first === 'delete') run.put('later')
      const before = run.values
      write()
      assert.deepEqual(run.values, before)
    }),
    { numRuns: 15 * scale },
  )
})

test('Shard: compactions keep ids for their time, then reclaim them with few rewrites', () => {
  const run = new Run()
  const keys = Array.from({ length: 90 }, (_, index) => bytesOf(`{tag}${index}`))
  // A third of the keys stays, a third expires, and a third is deleted after the flush.
  const write = (): void => {
    for (const [index, each] of keys.entries()) {
      run.put('x'.repeat(500), { ...once, ttlMs: index % 3 === 1 ? 1000 : undefined }, each)
    }
  }
  const live = (): Uint8Array[] => keys.filter((each) => run.fixture.get(each).values.length > 0)
  const staying = keys.filter((_, index) => index % 3 === 0)
  write()
  run.flush(keys)
  for (const each of keys.filter((_, index) => index % 3 === 2)) run.delete({}, each)
  run.idle(180_000)
  const { tables } = run.fixture.store
  assert.equal(run.inTables(keys[1])?.versions[0]?.tombstone, true, 'A compaction has seen the expiry')
  assert.equal(run.inTables(keys[2]), undefined, 'A compaction has seen the tombstone in memory')
  const { compactions } = tables
  run.idle(360_000)
  assert.equal(tables.compactions, compactions, 'No rewrite can help yet')
  write()
  assert.deepEqual(live(), staying)
  run.flush(keys)
  run.idle(1_500_000)
  const left = keys.filter((each) => (run.inMemory(each) ?? run.inTables(each)) !== undefined)
  assert.deepEqual(left.map(textOf), staying.map(textOf))
  for (const each of staying) assert.deepEqual(run.inTables(each)!.keptIds, [])
  const settled = tables.compactions
  run.idle(1_500_000)
  assert.equal(tables.compactions, settled)
})

test('Shard: a key with too many idempotency keys refuses only new ones, until the old ones expire', () => {
  const run = new Run()
  for (let index = 0; index < Limits.idempotencyKeysMax; index++) run.put(`${index}`, { idempotencyKey: `${index}` })
  const { error } = run.fixture.put(key, bytesOf('refused'), once)
  assert.deepEqual([error?.code, error?.outcome], ['TOO_MANY_IDEMPOTENCY_KEYS', 'none'])
  run.put('plain')
  run.put('0', { idempotencyKey: '0' })
  assert.deepEqual(run.values, ['plain'])
  run.clock.advance(Limits.idempotencyMs + 1)
  run.put('accepted', once)
  assert.deepEqual(run.values, ['accepted'])
  assert.equal(run.inMemory()!.keptIds.length, 1)
})
