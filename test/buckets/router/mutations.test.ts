import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { availableFormat, stampedMutation } from '../../../src/buckets/available/request.ts'
import { Mutations } from '../../../src/buckets/router/mutations.ts'
import { ResponseBuilder } from '../../../src/buckets/router/response-builder.ts'
import { writerOf } from '../../../src/buckets/strong/idempotency.ts'
import { KeyRecord } from '../../../src/engine/frames/key-record.ts'
import type { WriteRequestOptions } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import type { Mutation } from '../../../src/model/versions/mutation.ts'
import { bareMutation } from '../../../src/model/versions/mutation.ts'
import { emptyKeyMetadata, type KeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import { earlierResponse, withoutOldResponses, withResponse } from '../../../src/model/versions/strong/responses.ts'
import { emptyVersionSet } from '../../../src/model/versions/version-set.ts'
import { operationOf, putOf } from '../../model/versions/strong/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'
import { keyedReplicaMap } from '../../support/replica-map.ts'

const key = Buffer.from('key')
const puts = [putOf('key', 'v')]

function accepted(mutation: Mutation | SunwiseError): Mutation {
  assert.ok(!(mutation instanceof SunwiseError))
  return mutation
}

function fixture(bucket = bucketOf({ replicationFactor: 3 }), seed = 'node') {
  const clock = new SimClock()
  const responses = new ResponseBuilder({ member: 'a', clock, sharedReplicaMap: keyedReplicaMap() })
  const mutations = new Mutations({ clock, random: new SeededRandom(seed), mac: () => responses.mac })
  const put = (options: WriteRequestOptions) => ({ op: 'put', key, value: key, options }) as const
  const parts = { clock, mutations, responses }
  const stamped = (options: WriteRequestOptions, member: string | undefined) =>
    stampedMutation({ ...parts, member }, bucket, put(options), bareMutation('put'))
  return {
    clock,
    parts,
    replicated: (options: WriteRequestOptions = {}) => accepted(stamped(options, 'a')),
    alone: (options: WriteRequestOptions = {}) => accepted(stamped(options, undefined)),
    attempt: (options: WriteRequestOptions) => stamped(options, 'a'),
    contextOf(counter: number, ofKey = key): Uint8Array {
      const record = new KeyRecord()
      record.set = { ...emptyVersionSet, vector: [{ actor: 0, counter }] }
      record.actors = { lowOf: () => 1, highOf: () => 2 }
      const confirmation = responses.own(0, true)
      const response = responses.ofRecord(
        bucket,
        ofKey,
        0,
        ofKey.length,
        partitionOfKey(ofKey),
        record,
        confirmation,
        availableFormat,
        {},
      )
      assert.ok(!(response instanceof Error))
      return response.context!
    },
  }
}

test('Mutations: stamps grow within a millisecond', () => {
  const { clock, replicated } = fixture()
  const nowUs = 1000 * clock.epochMs()
  const times = Array.from({ length: 3 }, () => replicated().stamp!.timeUs - nowUs)
  assert.deepEqual(times, [0, 1, 2])
})

test('Mutations: a replicated write is blind without a context, and an lww bucket ignores contexts', () => {
  const { replicated, contextOf } = fixture()
  const context = contextOf(1)
  const options: WriteRequestOptions[] = [{}, { context }]
  assert.deepEqual(
    options.map((each) => replicated(each).isBlind),
    [true, false],
  )
  const ofLww = fixture(bucketOf({ replicationFactor: 3, conflict: 'lww' })).replicated({ context })
  assert.deepEqual([ofLww.isBlind, ofLww.context], [true, undefined])
})

test('Mutations refuses the context of another key, also in an lww bucket', () => {
  for (const conflict of ['siblings', 'lww'] as const) {
    const { attempt, contextOf } = fixture(bucketOf({ replicationFactor: 3, conflict }))
    const refusal = attempt({ context: contextOf(1, Buffer.from('other')) })
    assert.ok(refusal instanceof SunwiseError && refusal.code === 'BAD_CONTEXT')
  }
})

test('Mutations: all nodes give a repeated write the same id, and other writes different ones', () => {
  const idsAt = (node: string): number[] => {
    const { replicated, contextOf } = fixture(undefined, node)
    const [first, second] = [contextOf(1), contextOf(2)]
    const repeatable: WriteRequestOptions[] = [
      { identity: { id: 5 } },
      { identity: { id: 5 }, context: first },
      { identity: { id: 5 }, context: second },
      { identity: { id: 6 }, context: first },
      { identity: { id: 5 }, user: 'ada' },
      { identity: { id: 5 }, user: 'ada', context: first },
      { identity: { id: 5 }, user: 'bob' },
    ]
    return [{}, {}, ...repeatable].map((options) => replicated(options).stamp!.id)
  }
  const [here, there] = [idsAt('a'), idsAt('b')]
  assert.deepEqual(here.slice(2), there.slice(2))
  assert.equal(new Set([...here, ...there]).size, here.length + 2)
  assert.ok(here.every(Number.isSafeInteger))
})

test('Mutations keeps the id of a repeat with a context, and no other', () => {
  const { replicated, contextOf } = fixture()
  const context = contextOf(1)
  const options: WriteRequestOptions[] = [
    { identity: { id: 5 }, context },
    { identity: { id: 5, isRepeat: true } },
    { identity: { id: 5, isRepeat: true }, context },
  ]
  assert.deepEqual(
    options.map((each) => replicated(each).needsDedupId),
    [false, false, true],
  )
})

test('Mutations: a sole replica gets a stamp only if the write has a context', () => {
  const { alone, contextOf } = fixture()
  const context = contextOf(1)
  const made = [{}, { identity: { id: 5 } }, { context }, { identity: { id: 5 }, context }].map((each) => alone(each))
  assert.deepEqual(
    made.map(({ stamp }) => stamp !== undefined),
    [false, false, true, true],
  )
  assert.ok(made.every(({ isBlind }) => !isBlind))
})

test("Mutations: a time of expiry comes before the write's ttl, and that before the bucket's", () => {
  const { clock, replicated } = fixture(bucketOf({ replicationFactor: 3, ttlMs: 100 }))
  const nowMs = clock.epochMs()
  const options: WriteRequestOptions[] = [
    {},
    { ttlMs: 4.5 },
    { ttlMs: Number.POSITIVE_INFINITY },
    { ttlMs: 5, expiresAtMs: 77 },
  ]
  assert.deepEqual(
    options.map((each) => replicated(each).expiresAtMs),
    [nowMs + 100, nowMs + 5, 0, 77],
  )
})

test('Mutations: no clock makes the repeat of a numbered write run again in a strong bucket', () => {
  const offsetsMs = [-86_400_000, -45_000, 0, 45_000, 86_400_000]
  const nodeAt = (offsetMs: number) => {
    const { clock, parts } = fixture()
    clock.jumpEpoch(offsetMs)
    return parts
  }
  const nowMs = new SimClock().epochMs()
  for (const [client, first, leader, second] of offsetsMs.flatMap((a) =>
    offsetsMs.flatMap((b) => offsetsMs.flatMap((c) => offsetsMs.map((d) => [a, b, c, d] as const))),
  )) {
    const identity = { id: 7, sequence: 1, openFrom: 1, issuedAtMs: nowMs + client }
    const stored = withResponse(
      emptyKeyMetadata,
      writerOf(nodeAt(first), { identity }, puts, [])!,
      Uint8Array.of(0),
    ) as KeyMetadata
    const repeat = writerOf(nodeAt(second), { identity: { ...identity, isRepeat: true } }, puts, [])!
    const response = earlierResponse(withoutOldResponses(stored, nowMs + leader), repeat, 0)
    assert.ok(response !== undefined, `offsets ${[client, first, leader, second]}`)
  }
})

test('Mutations: a request that changes nothing has no writer, so a reader leaves no stored response', () => {
  const { parts } = fixture()
  const reads = [operationOf('get', 'key'), operationOf('check', 'key')]
  assert.equal(writerOf(parts, { identity: { id: 7 }, idempotencyKey: 'once' }, reads, []), undefined)
})

test('Mutations: two users who send the same id are two writers of a strong key', () => {
  const { parts } = fixture()
  const ids = [undefined, 'ada', 'bob', 'ada'].map(
    (user) => writerOf(parts, { identity: { id: 7 }, user }, puts, [])!.id,
  )
  assert.deepEqual([new Set(ids).size, ids[1]], [3, ids[3]])
})

test('Mutations: any numbers of a client give different ids, which a stamp can store', () => {
  const { replicated } = fixture()
  const numbers = [1, 2, 2 ** 52, Number.MAX_SAFE_INTEGER - 1, Number.MAX_SAFE_INTEGER]
  for (const id of numbers) {
    const ids = numbers.map((sequence) => replicated({ identity: { id, sequence } }).stamp!.id)
    assert.ok(new Set(ids).size === ids.length && ids.every((each) => Number.isSafeInteger(each) && each > 0), `${ids}`)
  }
})
