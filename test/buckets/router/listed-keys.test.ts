import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { availableFormat } from '../../../src/buckets/available/request.ts'
import { ResponseBuilder } from '../../../src/buckets/router/response-builder.ts'
import type { Found } from '../../../src/cluster/found.ts'
import { listedSetOf } from '../../../src/cluster/replica/replica-pages.ts'
import { KeyRecord } from '../../../src/engine/frames/key-record.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import type { ListResponseKey, ReadResponse } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { emptyVersionSet, type Version, type VersionSet } from '../../../src/model/versions/version-set.ts'
import { JsonBytes } from '../../../src/server/http/responses/json-bytes.ts'
import { appendListed } from '../../../src/server/http/routes/list-page.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'
import { keyedReplicaMap } from '../../support/replica-map.ts'
import { seed } from '../../tier.ts'

const bucket = bucketOf({ name: 'some' })
const actors = { lowOf: (index: number) => index + 1, highOf: () => 7 }
const receipt = { acks: 1, replicas: 1, degraded: false, durable: true, epoch: 0 }
const keyOf = (index: number): Uint8Array => new Uint8Array(Buffer.from(`key-${index}`))

function versionOf(actor: number, value: Uint8Array, expiresAtMs: number): Version {
  const stamp = { timeUs: 1.8e15 + 1000 * actor, id: 0 }
  return { actor, counter: 9, tombstone: false, expiresAtMs, stamp, isBlind: false, contentType: 'text/plain', value }
}

function setOf(versions: readonly Version[]): VersionSet {
  return { ...emptyVersionSet, versions, vector: versions.map(({ actor, counter }) => ({ actor, counter })) }
}

function setUp() {
  const clock = new SimClock()
  const responses = new ResponseBuilder({ member: undefined, clock, sharedReplicaMap: keyedReplicaMap() })
  const foundOf = (set: VersionSet, index: number): Found => {
    const record = listedSetOf(encodeSet(set, actors))
    const live = set.versions.filter(({ expiresAtMs }) => expiresAtMs !== 1)
    const valueBytes = live.reduce((bytes, { value }) => bytes + value.length, 0)
    return { record, partition: partitionOfKey(keyOf(index)), valueBytes, receipt, isAgreed: true }
  }
  const listed = (sets: readonly VersionSet[], borrows: boolean): readonly ListResponseKey[] => {
    const page = { keys: sets.map((_, index) => keyOf(index)), found: sets.map(foundOf), cursor: undefined, borrows }
    return responses.ofPage(bucket, page, availableFormat).keys
  }
  return { clock, responses, listed }
}

function jsonOf(keys: readonly ListResponseKey[]): string {
  const json = new JsonBytes()
  for (const listed of keys) appendListed(json, listed, '\n')
  return json.takeText()
}

test('A page has the JSON of single reads, whether or not it borrows its responses', () => {
  const random = new SeededRandom(seed)
  const { clock, responses, listed } = setUp()
  const sets = Array.from({ length: 80 }, () => {
    const versions = Array.from({ length: random.pick([1, 1, 3]) }, (_, actor) => {
      const value = new Uint8Array(random.pick([0, 3, 100])).fill(random.pick([0, 0x22, 0x61]))
      return versionOf(actor, value, random.pick([0, Math.floor(clock.epochMs()) + 1000, actor > 0 ? 1 : 0]))
    })
    return setOf(versions)
  })
  const reads = sets.map((set, index) => {
    const [key, record] = [keyOf(index), Object.assign(new KeyRecord(), { set, actors })]
    const [partition, own] = [partitionOfKey(key), responses.own(0, true)]
    const response = responses.ofRecord(bucket, key, 0, key.length, partition, record, own, availableFormat, {})
    return { key, response: response as ReadResponse }
  })
  const pages = [listed(sets, true), listed(sets, false)]
  assert.ok(pages[0]!.every(({ valueBytes }) => valueBytes !== undefined))
  for (const page of pages) assert.equal(jsonOf(page), jsonOf(reads))
})

test('A borrowed key that expires before it is written is left out', () => {
  const { clock, listed } = setUp()
  const sets = [Math.floor(clock.epochMs()) + 1000, 0].map((atMs) => setOf([versionOf(0, Uint8Array.of(0x61), atMs)]))
  const page = listed(sets, true)
  clock.advance(2000)
  assert.equal(JSON.parse(jsonOf(page)).key, 'key-1')
})

test('A page keeps no record with a large value, or with much besides its live values', () => {
  const small = versionOf(0, Uint8Array.of(0x61), 0)
  const sets = [[small], [versionOf(0, new Uint8Array(5000), 0)], [small, versionOf(1, new Uint8Array(1000), 1)]]
  const { listed } = setUp()
  const isBorrowed = sets.map((versions) => listed([setOf([small]), setOf(versions)], true)[0]!.valueBytes === 1)
  assert.deepEqual(isBorrowed, [true, false, false])
})

test("A key that is not borrowed does not keep its replica's response in memory", () => {
  const key = new Uint8Array(1000).subarray(0, 3)
  const record = listedSetOf(encodeSet(setOf([versionOf(0, key, 0)]), actors))
  const found = [{ record, partition: partitionOfKey(key), valueBytes: key.length, receipt, isAgreed: true }]
  const page = setUp().responses.ofPage(
    bucket,
    { keys: [key], found, cursor: undefined, borrows: false },
    availableFormat,
  )
  assert.equal(page.keys[0]!.key.buffer.byteLength, key.length)
})
