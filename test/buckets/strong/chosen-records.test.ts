/** The steps of the proof. test/sim/cluster/strong/chosen-records.test.ts shows what each of them prevents. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BucketId } from '../../../src/base/ids.ts'
import { ChosenRecords } from '../../../src/buckets/strong/chosen-records.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { add, emptyVersionSet, type VersionSet } from '../../../src/model/versions/version-set.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const partition = 7

/** One actor writes to one partition. */
class Fixture {
  readonly #actors = new ActorRegistry()
  readonly #actor = this.#actors.indexOf(0x8000_0001, 2)
  readonly #intents = new Map<number, VersionSet>()
  intentReads = 0
  readonly chosen = new ChosenRecords({
    clock: new SimClock(),
    localShards: {
      submit: ({ bucketId }, handler, token) => {
        this.intentReads++
        const record = encodeSet(this.#intents.get(bucketId) ?? emptyVersionSet, this.#actors)
        handler.onResult(new ResponseFrame().createWith(0, record), token)
      },
    },
  })

  constructor(buckets = 1) {
    const ids = Array.from({ length: buckets }, (_, index) => (index + 1) as BucketId)
    this.chosen.setBuckets(ids.map((id) => ({ id, consistency: 'strong' })))
  }

  setIntent(counter: number, tombstone: boolean): void {
    const content = { tombstone, expiresAtMs: 0, contentType: 'text/plain', value: new Uint8Array(tombstone ? 0 : 1) }
    const version = { actor: this.#actor, counter, stamp: undefined, isBlind: false, ...content }
    this.#intents.set(1, add(emptyVersionSet, version))
  }

  /** Runs a round in which the replicas have these counters. Returns the highest counter that is proved. */
  round(counters: readonly number[], hasGap = false): number | undefined {
    const replicas = counters.map((counter, index) => ({
      vector: [{ actor: this.#actor, counter }],
      nowMs: 0,
      hasGap: hasGap && index === 0,
    }))
    this.chosen.onAttested(partition, replicas, this.#actors)
    return this.provedIn(1)
  }

  provedIn(bucketId: number): number | undefined {
    return this.chosen.proofOf(bucketId, partition)?.vector[0]?.counter
  }
}

test('ChosenRecords: dots are proved once all dots of their round are everywhere, also under steady load', () => {
  const fixture = new Fixture()
  const rounds = [
    [5, 9],
    [8, 12],
    [9, 15],
    [20, 22],
    [21, 25],
    [25, 30],
    [30, 30],
  ]
  assert.deepEqual(
    rounds.map((counters) => fixture.round(counters)),
    [undefined, undefined, 5, 9, 9, 20, 30],
  )
  assert.equal(fixture.chosen.misses, 2)
})

test('ChosenRecords: a round with a gap proves nothing of its own, but completes an earlier round', () => {
  const fixture = new Fixture()
  const proved = [
    fixture.round([5, 5], true),
    fixture.round([6, 7]),
    fixture.round([8, 8], true),
    fixture.round([8, 8], true),
  ]
  assert.deepEqual([...proved, fixture.round([8, 8])], [undefined, undefined, 6, 6, 8])
})

test('ChosenRecords: a dot that was lost with a disk does not hold later proofs back', () => {
  const fixture = new Fixture()
  assert.deepEqual(
    [
      [5, 90],
      [6, 7],
      [7, 8],
    ].map((counters) => fixture.round(counters)),
    [undefined, undefined, 6],
  )
})

test('ChosenRecords: an intent, or a tombstone of it that is not proved, holds back only its own bucket', () => {
  const fixture = new Fixture(2)
  assert.equal(fixture.round([3, 3]), 3)
  fixture.setIntent(4, false)
  assert.deepEqual([fixture.round([5, 5]), fixture.provedIn(2)], [3, 5])
  fixture.setIntent(6, true)
  assert.deepEqual([fixture.round([5, 5]), fixture.round([6, 6])], [3, 6])
})

test('ChosenRecords: a round reads few intents, and none if nothing was written', () => {
  const fixture = new Fixture(40)
  const reads = Array.from({ length: 5 }, () => {
    fixture.intentReads = 0
    fixture.round([5, 5])
    return fixture.intentReads
  })
  assert.deepEqual([reads, fixture.provedIn(40)], [[16, 16, 8, 0, 0], 5])
  fixture.chosen.setBuckets([{ id: 2 as BucketId, consistency: 'strong' }])
  assert.deepEqual([fixture.provedIn(1), fixture.provedIn(2)], [undefined, 5])
})
