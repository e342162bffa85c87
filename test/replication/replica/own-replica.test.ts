/** How a replica keeps its promises to the leaders of strong buckets. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OwnReplica, type OwnReplicaOptions } from '../../../src/replication/replica/own-replica.ts'
import { Promises } from '../../../src/replication/strong/promises.ts'
import { firstTerm, nextTerm } from '../../../src/replication/strong/term.ts'
import { emptyRecord } from '../../../src/storage/portable-record.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'

const floor = firstTerm(1)
const first = nextTerm(floor, 0)
const second = nextTerm(first, 1)
const ofKey = { partition: 7, bucketId: 2, key: Uint8Array.of(1) }
const call = { purpose: 'client', timeoutMs: 1000 } as const

class Fixture {
  readonly catalog = new SimCatalog({ completions: 'queued' })
  /** Each ends a command to the shard. */
  readonly commands: (() => void)[] = []
  /** Error codes, promised terms, and 'ack'. */
  readonly results: (string | number | undefined)[] = []
  isResyncing = false
  readonly #localShards: Partial<OwnReplicaOptions['localShards']> = {
    isResyncing: () => this.isResyncing,
    read: (_bucketId, _key, _timeoutMs, done) => {
      this.commands.push(() => done(undefined, { set: emptyRecord, isDurable: true }))
    },
    merge: (_bucketId, _key, _set, _isChecked, durability, _timeoutMs, done) => {
      this.commands.push(() =>
        done(undefined, { isDurable: durability === 'sync', closedMs: 0, causalContext: undefined }),
      )
    },
  }
  readonly #replica = new OwnReplica({
    localShards: this.#localShards as OwnReplicaOptions['localShards'],
    hints: { keep: () => assert.fail('This node is no fallback') },
    promises: new Promises({
      catalog: this.catalog,
      routing: () => ({ changedAt: () => 1, writersOf: () => [] }),
      advance: (done) => done(undefined),
    }),
  })

  read(term: number): void {
    this.#replica.read({ ...ofKey, wantsSet: true, term }, call, (error, held) =>
      this.results.push(error?.code ?? held!.promised),
    )
  }

  merge(term: number | undefined): void {
    const request = { ...ofKey, set: emptyRecord, durability: 'os', hintFor: undefined, term } as const
    this.#replica.merge(request, call, (error, merged) =>
      this.results.push(error?.code ?? (merged!.isDurable ? 'synced' : 'ack')),
    )
  }

  /** Ends all commits and commands, and returns the new results. */
  settle(): typeof this.results {
    this.catalog.drain()
    for (const end of this.commands.splice(0)) end()
    return this.results.splice(0)
  }
}

test('OwnReplica reads a key for a leader only after its promise is stored', () => {
  const fixture = new Fixture()
  fixture.read(first)
  assert.equal(fixture.commands.length, 0)
  assert.deepEqual(fixture.settle(), [first])
  fixture.catalog.fail({ error: 'ENOSPC' })
  fixture.read(second)
  assert.deepEqual(fixture.settle(), ['DISK_FULL'])
})

test('OwnReplica refuses an earlier leader, but not repair', () => {
  const fixture = new Fixture()
  fixture.read(second)
  fixture.settle()
  fixture.read(first)
  fixture.merge(first)
  assert.equal(fixture.commands.length, 0)
  fixture.merge(second)
  fixture.merge(undefined)
  assert.deepEqual(fixture.settle(), ['NOT_LEADER', 'NOT_LEADER', 'synced', 'ack'])
})

test('OwnReplica does not acknowledge a merge that ends after a later promise', () => {
  const fixture = new Fixture()
  fixture.merge(first)
  fixture.read(second)
  assert.deepEqual(fixture.settle(), ['NOT_LEADER', second])
})

test('OwnReplica tells a reader the promise at the end of the read, and promises it nothing', () => {
  const fixture = new Fixture()
  fixture.read(floor)
  assert.deepEqual([fixture.settle(), fixture.catalog.commits], [[floor], 0])
  fixture.read(floor)
  fixture.merge(first)
  assert.deepEqual(fixture.settle(), [first, 'synced'])
})

test('OwnReplica accepts nothing once it has lost data, even a merge that began before', () => {
  const fixture = new Fixture()
  fixture.merge(first)
  fixture.isResyncing = true
  fixture.merge(first)
  assert.equal(fixture.commands.length, 1)
  assert.deepEqual(fixture.settle(), ['RESYNCING', 'RESYNCING'])
})
