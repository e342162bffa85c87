/** Comparisons of large partitions. They take several iterations, in which other requests are served. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../src/base/bytes.ts'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { CompareVerb } from '../../../src/engine/shard/command.ts'
import { shardComparesPendingMax } from '../../../src/engine/shard/partition-compare.ts'
import { partitionOfSlot, slotOfKey } from '../../../src/model/slots.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { toBytes } from '../../support/bytes.ts'
import { writeEntry } from '../../support/engine/request-frames.ts'
import { type Result, ShardFixture, send } from '../../support/engine/shard-fixture.ts'
import { decodeListing, keysFromScratch } from '../storage/partitions/partition-scan.ts'

const partition = partitionOfSlot(slotOfKey(toBytes('{tag}'), 0, 5))
const keyCount = 5000
/** Size of a slice in partition-passes.ts. Chunks of the hash table are always visited whole. */
const sliceRecordsMax = 1500

function write(fixture: ShardFixture, name: string, isDelete = false): void {
  const key = toBytes(`{tag}${name}`)
  const parts = isDelete ? ({ kind: 'delete' } as const) : { operand: toBytes('value') }
  fixture.submit(writeEntry(key, fixture.options.clock.epochMs(), parts), assert.ifError)
}

function fixtureWithKeys(): ShardFixture {
  const options = { segmentBytes: 65536, segments: 24, unsyncedRecorded: true }
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock(), ...options }).open()
  fixture.wait((done) => fixture.replica.track([partition], false, 1000, (error) => done(error, true)))
  for (let index = 0; index < keyCount; index++) {
    write(fixture, `key${index}`)
    if (index % 500 === 0) fixture.settle()
  }
  fixture.settle()
  return fixture
}

const numbers = (first: number, count: number): Uint8Array =>
  new Uint8Array(Uint16Array.from({ length: count }, (_, index) => first + index).buffer)

const query = (fixture: ShardFixture, verb: number, payload: Uint8Array): Result<Uint8Array> =>
  send((done) => fixture.replica.compare(verb, partition, payload, 60_000, done))

const keysOf = (response: Uint8Array): string[] => decodeListing(response.subarray(4)).lines

/** Returns the keys that the store has in these leaves. */
function keysInLeaves({ store }: ShardFixture, first: number, count: number): string[] {
  const leaves = Array.from({ length: count }, (_, index) => first + index)
  return keysFromScratch(store, partition, leaves)
    .map(({ line }) => line)
    .sort()
}

test('PartitionCompare: writes are served while a hash tree is built in slices (slow)', () => {
  const fixture = fixtureWithKeys()
  const isBuilt = (): boolean => {
    const hashes = query(fixture, CompareVerb.children, numbers(0, 1))
    fixture.iterate()
    return hashes.response!.length > 0
  }
  let iterations = 0
  while (!isBuilt()) {
    const step = query(fixture, CompareVerb.buildTree, noBytes)
    while (step.calls === 0) {
      write(fixture, `new${iterations++}`)
      fixture.iterate()
      assert.equal(fixture.replica.pendingCount, step.calls === 0 ? 1 : 0, 'The write got a response without delay')
    }
    assert.equal(step.error, undefined)
  }
  assert.ok(iterations >= keyCount / sliceRecordsMax, `${iterations} iterations`)
})

test('PartitionCompare: the keys of leaves are a consistent snapshot despite concurrent writes (slow)', () => {
  const fixture = fixtureWithKeys()
  const requested = query(fixture, CompareVerb.leafKeys, numbers(100, 400))
  for (let iteration = 0; requested.calls === 0; iteration++) {
    for (let index = 0; index < 200; index++) {
      write(fixture, `new${iteration * 200 + index}`)
      write(fixture, `key${(iteration * 997 + index * 13) % keyCount}`, true)
    }
    fixture.iterate()
  }
  const reported = keysOf(requested.response!)
  assert.ok(reported.length > 300)
  assert.deepEqual(reported, keysInLeaves(fixture, 100, 400))
})

test('PartitionCompare: a repeated request includes newer writes (slow)', () => {
  const fixture = fixtureWithKeys()
  const late = query(fixture, CompareVerb.leafKeys, numbers(0, 300))
  fixture.settle()
  assert.equal(late.calls, 1)
  for (let index = 0; index < 400; index++) write(fixture, `later${index}`)
  fixture.settle()
  const again = query(fixture, CompareVerb.leafKeys, numbers(0, 300))
  fixture.settle()
  assert.notDeepEqual(keysOf(again.response!), keysOf(late.response!))
  assert.deepEqual(keysOf(again.response!), keysInLeaves(fixture, 0, 300))
})

test('PartitionCompare: a request beyond the queue limit is refused and can be retried (slow)', () => {
  const fixture = fixtureWithKeys()
  const requested = Array.from({ length: shardComparesPendingMax + 1 }, (_, index) =>
    query(fixture, CompareVerb.leafKeys, numbers(index, 1)),
  )
  fixture.settle()
  const codes = requested.map(({ error }: { readonly error: SunwiseError | undefined }) => error?.code)
  assert.deepEqual(
    [codes.filter((code) => code === undefined).length, codes.at(-1)],
    [requested.length - 1, 'OVERLOADED'],
  )
  const again = query(fixture, CompareVerb.leafKeys, numbers(4000, 1))
  fixture.settle()
  assert.equal(again.error, undefined)
})
