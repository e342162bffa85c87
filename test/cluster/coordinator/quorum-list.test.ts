import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { SunwiseError } from '../../../src/base/errors.ts'
import { leastReceipt } from '../../../src/cluster/coordinator/list-replicas.ts'
import { QuorumList } from '../../../src/cluster/coordinator/quorum-list.ts'
import type { FoundPage } from '../../../src/cluster/found.ts'
import type { Replica } from '../../../src/cluster/replica/replica.ts'
import type { ReplicaMap } from '../../../src/cluster/replica/replica-map.ts'
import { ReplicaWaits } from '../../../src/cluster/replica-waits.ts'
import { writeEntry } from '../../../src/engine/storage/page-entries.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import type { ListRequestOptions, Receipt } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { setOf, versionOf } from '../../model/versions/sets.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { toBytes } from '../../support/bytes.ts'
import { bucketOf } from '../../support/engine/shard-fixture.ts'

const keyOfPartition = new Map(
  Array.from({ length: 20_000 }, (_, index) => toBytes(`key${index}`)).map((key) => [partitionOfKey(key), key]),
)

/**
 * Lists on the node 'self'. `holder` is the only replica, and responds with one key per partition
 * and no sets. `rounds` has the number of partitions that each round requested.
 */
function listFrom(holder: string, limit: number, keyOf = keyOfPartition, options: Partial<ListRequestOptions> = {}) {
  const rounds: number[] = []
  const page: Replica['page'] = ({ partitions }, _, done) => {
    rounds.push(partitions.length)
    const writer = new ByteWriter()
    for (const key of partitions.flatMap((partition) => keyOf.get(partition) ?? [])) {
      writer.u16(key.length)
      writer.u32(0)
      writer.raw(key)
    }
    done(undefined, { entries: writer.toBytes(), covered: partitions.length, end: undefined, isDurable: true })
  }
  const replicaMap: Partial<ReplicaMap> = {
    epoch: 1,
    siteOf: () => 'default',
    readersOf: () => [holder],
    isAlive: () => true,
    speedOf: () => 'normal',
  }
  const result: { error?: SunwiseError | undefined; found?: FoundPage | undefined } = {}
  new QuorumList({
    self: 'self',
    clock: new SimClock(),
    replicas: { of: () => ({ page }) as Replica },
    replicaMap: () => replicaMap as ReplicaMap,
    clusterKey: new Uint8Array(16),
  }).list(bucketOf(), { limit, values: false, r: 'one', ...options }, (error, found) =>
    Object.assign(result, { error, found }),
  )
  return { rounds, ...result }
}

test('QuorumList: accepts keys without sets only from its own replica', () => {
  assert.equal(listFrom('self', 10).found?.keys.length, 10)
  assert.equal(listFrom('other', 10).error?.code, 'INTERNAL')
})

test('QuorumList: a later round reads about as many partitions as will fill the page', () => {
  const { rounds, found } = listFrom('self', 164)
  assert.deepEqual(rounds, [64, 125])
  assert.equal(found?.keys.length, 164)
})

test('QuorumList: after a round without keys, one more round reads all other partitions', () => {
  const { rounds, found } = listFrom('self', 10, new Map())
  assert.deepEqual(rounds, [64, 960])
  assert.deepEqual([found?.keys, found?.cursor], [[], undefined])
})

test('QuorumList: the first page of a prefix reads all partitions in one round, and later pages read few', () => {
  const prefix = toBytes('key')
  const first = listFrom('self', 10, keyOfPartition, { prefix })
  assert.deepEqual(first.rounds, [1024])
  assert.deepEqual(listFrom('self', 10, keyOfPartition, { prefix, cursor: first.found!.cursor! }).rounds, [64])
})

/** Partition N has the replicas `replicaSets[N % 3]`. */
const replicaSets = [
  ['a', 'b', 'c'],
  ['b', 'c', 'd'],
  ['c', 'd', 'a'],
]
const partitionsOf = (...sets: number[]): number[] =>
  Array.from({ length: 1024 }, (_, partition) => partition).filter((partition) => sets.includes(partition % 3))

/**
 * Lists a prefix without keys from a quorum of `replicaSets`. `coveredBy` returns how many of the
 * requested partitions a node responds for, or 0 if the node fails.
 */
function listFromSets(coveredBy: (node: string, partitions: readonly number[]) => number) {
  const requests: [string, readonly number[]][] = []
  const responses: (() => void)[] = []
  const pageOf =
    (node: string): Replica['page'] =>
    ({ partitions }, _, done) => {
      requests.push([node, partitions])
      const covered = coveredBy(node, partitions)
      const page = { entries: new Uint8Array(0), covered, end: undefined, isDurable: true }
      responses.push(() =>
        covered > 0 ? done(undefined, page) : done(new SunwiseError('DISK_FAILED', node), undefined),
      )
    }
  let livenessChecks = 0
  const replicaMap: Partial<ReplicaMap> = {
    epoch: 1,
    readersOf: (partition) => replicaSets[partition % 3]!,
    isAlive: () => ++livenessChecks > 0,
    speedOf: () => 'normal',
  }
  const result: { error?: SunwiseError | undefined; found?: FoundPage | undefined } = {}
  new QuorumList({
    self: 'self',
    clock: new SimClock(),
    replicas: { of: (node) => ({ page: pageOf(node) }) as Replica },
    replicaMap: () => replicaMap as ReplicaMap,
    clusterKey: new Uint8Array(16),
  }).list(bucketOf(), { prefix: toBytes('key'), limit: 10, values: false, r: 'quorum' }, (error, found) =>
    Object.assign(result, { error, found }),
  )
  for (let index = 0; index < Math.min(responses.length, 100); index++) responses[index]!()
  assert.equal(result.error, undefined)
  assert.deepEqual([result.found!.cursor, result.found!.receipt!.acks], [undefined, 2])
  return { requests, livenessChecks }
}

test('QuorumList: chooses replicas once for each set of them, and sends each node one request', () => {
  const { requests, livenessChecks } = listFromSets((_, partitions) => partitions.length)
  assert.deepEqual(requests, [
    ['a', partitionsOf(0)],
    ['b', partitionsOf(0, 1)],
    ['c', partitionsOf(1, 2)],
    ['d', partitionsOf(2)],
  ])
  assert.equal(livenessChecks, replicaSets.flat().length)
})

test('QuorumList: after a short response and a failure, other replicas are asked for the rest of the round', () => {
  const { requests } = listFromSets((node, partitions) => {
    if (node === 'b') return 0
    return node === 'a' && partitions[0] === 0 ? 200 : partitions.length
  })
  const [early, late] = [(partition: number) => partition < 600, (partition: number) => partition >= 600]
  assert.deepEqual(requests.slice(4, 7), [
    ['c', partitionsOf(0).filter(early)],
    ['d', partitionsOf(1).filter(early)],
    ['a', partitionsOf(0).filter(late)],
  ])
})

test('leastReceipt(): a page is only as durable as its least durable partition', () => {
  const of = (acks: number, durable: boolean): Receipt => ({ acks, replicas: 3, degraded: false, durable, epoch: 1 })
  assert.deepEqual(leastReceipt(of(2, true), of(2, false)), of(2, false))
  assert.deepEqual(leastReceipt(of(3, false), of(2, true)), of(2, false))
  assert.deepEqual(leastReceipt(of(2, true), of(3, true)), of(2, true))
  assert.deepEqual(leastReceipt(of(3, true), of(1, true)), of(1, true))
})

/**
 * Lists the keys {t}0 to {t}2 with values. Replica b has a later version of the key `later`, and
 * each round takes 300 ms. `isView`: the page keeps the memory of a response.
 */
function listDiffering(later: number, timeoutMs: number) {
  const clock = new SimClock()
  const actors = { lowOf: () => 1, highOf: () => 2 }
  const sent: Uint8Array[] = []
  const responses: (() => void)[] = []
  const pageOf =
    (node: string): Replica['page'] =>
    ({ withValues, after }, _, done) => {
      const writer = new ByteWriter()
      for (let index = 0; index < 3; index++) {
        if (after !== undefined && Buffer.compare(toBytes(`{t}${index}`), after) <= 0) continue
        const counter = node === 'b' && index === later ? 2 : 1
        const version = versionOf(0, counter, { value: withValues ? toBytes(`value ${counter}`) : toBytes('') })
        writeEntry(writer, toBytes(`{t}${index}`), 0, 4, encodeSet(setOf([version], [{ actor: 0, counter }]), actors))
      }
      const entries = writer.toBytes()
      sent.push(entries)
      responses.push(() => done(undefined, { entries, covered: 1, end: undefined, isDurable: true }))
    }
  const replicaMap: Partial<ReplicaMap> = {
    epoch: 1,
    readersOf: () => ['a', 'b'],
    isAlive: () => true,
    speedOf: () => 'normal',
  }
  let page: FoundPage | undefined
  new QuorumList({
    self: 'a',
    clock,
    replicas: { of: (node) => ({ page: pageOf(node) }) as Replica },
    replicaMap: () => replicaMap as ReplicaMap,
    clusterKey: new Uint8Array(16),
  }).list(bucketOf(), { prefix: toBytes('{t}'), limit: 9, values: true, r: 'quorum', timeoutMs }, (_error, found) => {
    page = found
  })
  for (let index = 0; index < responses.length; index++) {
    clock.advance(150)
    responses[index]!()
  }
  const values = page!.found.map(
    ({ record }) => /value \d/.exec(Buffer.from(record.u8).toString('latin1', record.start, record.end))?.[0],
  )
  const isView = page!.found.some(({ record }) => sent.some(({ buffer }) => buffer === record.u8.buffer))
  return { values, isComplete: page!.cursor === undefined, requests: sent.length, isView }
}

test('QuorumList: asks again for the value of a version that only the second replica has', () => {
  assert.deepEqual(listDiffering(1, 5000), {
    values: ['value 1', 'value 2', 'value 1'],
    isComplete: true,
    requests: 4,
    isView: false,
  })
})

test('QuorumList: a late page ends before such a version, unless it would have no key', () => {
  assert.partialDeepStrictEqual(listDiffering(2, 500), {
    values: ['value 1', 'value 1'],
    isComplete: false,
    requests: 2,
  })
  assert.partialDeepStrictEqual(listDiffering(0, 500), { values: ['value 2', 'value 1', 'value 1'], requests: 4 })
})

test('QuorumList: records the wait for a replica that has not responded, until the list ends', () => {
  const [clock, replicaWaits] = [new SimClock({ monotonicMs: 1000 }), new ReplicaWaits()]
  const held: (() => void)[] = []
  const pageOf =
    (node: string): Replica['page'] =>
    ({ partitions }, _, done) => {
      const respond = (): void =>
        done(undefined, { entries: new Uint8Array(0), covered: partitions.length, end: undefined, isDurable: true })
      if (node === 'b') held.push(respond)
      else respond()
    }
  const readers = ['a', 'b']
  const replicaMap: Partial<ReplicaMap> = {
    epoch: 1,
    readersOf: () => readers,
    isAlive: () => true,
    speedOf: () => 'normal',
  }
  const lists = new QuorumList({
    self: 'self',
    clock,
    replicas: { of: (node) => ({ page: pageOf(node) }) as Replica },
    replicaMap: () => replicaMap as ReplicaMap,
    clusterKey: new Uint8Array(16),
    replicaWaits,
  })
  const pass = (ticks: number): void => {
    for (let tick = 0; tick < ticks; tick++) {
      lists.tick()
      clock.advance(25)
    }
  }
  const bucket = bucketOf()
  lists.list(bucket, { prefix: toBytes('key'), limit: 10, values: false, r: 'quorum' }, assert.ifError)
  pass(9)
  held[0]!()
  pass(9)
  assert.deepEqual([...replicaWaits.during({ bucketId: bucket.id }, 1000, 2000)], [['b', 212]])
})

test('QuorumList asks no further replica of a round from before a fence', () => {
  const clock = new SimClock()
  const asked = new Map<string, Parameters<Replica['page']>[2]>()
  const replicaMapAt = (epoch: number, readers: string[]): Partial<ReplicaMap> => ({
    epoch,
    epochsAt: () => ({ epoch, minEpoch: epoch }),
    readersOf: () => readers,
    isAlive: () => true,
    speedOf: () => 'normal',
  })
  let replicaMap = replicaMapAt(1, ['a', 'b', 'c'])
  const pageOf =
    (node: string): Replica['page'] =>
    (_request, _call, done) =>
      void asked.set(node, done)
  const lists = new QuorumList({
    self: 'self',
    clock,
    replicas: { of: (node) => ({ page: pageOf(node) }) as Replica },
    replicaMap: () => replicaMap as ReplicaMap,
    clusterKey: new Uint8Array(16),
  })
  lists.list(bucketOf(), { prefix: toBytes('key'), limit: 10, values: false, r: 'quorum' }, assert.ifError)
  replicaMap = replicaMapAt(2, ['d', 'e', 'f'])
  asked.get('b')!(new SunwiseError('WRONG_EPOCH', 'The request is behind'), undefined)
  clock.advance(100)
  lists.tick()
  assert.deepEqual([...asked.keys()], ['a', 'b', 'd', 'e'])
})
