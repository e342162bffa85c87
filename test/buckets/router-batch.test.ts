/** Tests the size limit of a batch response. Beyond it, the router reads no more values. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bucketIdOf, type EpochMs, type MonotonicMs } from '../../src/base/ids.ts'
import type { Router } from '../../src/buckets/router.ts'
import { Limits } from '../../src/config.ts'
import type { MemtableReader } from '../../src/engine/storage/memory/memtable-reader.ts'
import { encodeRecord } from '../../src/engine/storage/record.ts'
import type { DataOperationResult, ResolvedBucket } from '../../src/model/requests.ts'
import { add, emptyVersionSet } from '../../src/model/versions/version-set.ts'
import { SingleNode } from '../support/single-node.ts'

const bucket: ResolvedBucket = {
  id: bucketIdOf(1),
  name: 'default',
  consistency: 'available',
  replicationFactor: 1,
  r: 'one',
  w: 'one',
  conflict: 'siblings',
  nonAtomicMulti: false,
  nonExclusiveNx: false,
  durability: undefined,
  ttlMs: undefined,
  valueBytesMax: Limits.valueBytesMax,
}
const key = new Uint8Array([107])

/** Creates a router over one key with a value of `valueBytes`. `copies` returns how often its record was copied. */
function routerOver(valueBytes: number): { router: Router; copies: () => number } {
  let copies = 0
  const version = {
    actor: 0,
    counter: 1,
    tombstone: false,
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    contentType: 'application/octet-stream',
    value: new Uint8Array(valueBytes),
  }
  const reader = {
    isUp: true,
    neededBytes: 0,
    actors: { lowOf: () => 1, highOf: () => 2 },
    readRecord(...[, , , , , , i32]: Parameters<MemtableReader['readRecord']>): number {
      reader.neededBytes = valueBytes + 64
      if (i32.length << 2 < reader.neededBytes) return -5
      copies++
      const set = add(emptyVersionSet, version)
      return encodeRecord(new Uint8Array(i32.buffer), i32, 0, 0, 1, key, 0, key.length, set)
    },
  }
  const options = {
    clock: { monotonicMs: () => 0 as MonotonicMs, epochMs: () => 1_000 as EpochMs },
    shards: { count: 1, begin: () => undefined, commit: () => {}, publish: () => {}, isUp: () => true },
    readerOf: () => reader as unknown as MemtableReader,
    hashSeed: { low: 1, high: 2 },
    clusterKey: new Uint8Array(16),
    durability: 'sync',
  } as const
  return { router: new SingleNode(options).router, copies: () => copies }
}

function getMany(router: Router, count: number): readonly DataOperationResult[] {
  let results: readonly DataOperationResult[] = []
  const operations = Array.from({ length: count }, () => ({ op: 'get', key }) as const)
  router.batch(bucket, operations, {}, (_error, responses) => {
    results = responses!
  })
  return results
}

test('Router.batch() serves values up to the limit and refuses the rest without reading it', () => {
  const { router, copies } = routerOver(1024 * 1024)
  const results = getMany(router, Limits.batchOperationsMax)
  const fitting = Limits.responseBytesMax / (1024 * 1024)
  assert.equal(results.length, Limits.batchOperationsMax)
  for (const [index, result] of results.entries()) {
    if (index < fitting) assert.ok('response' in result, `operation ${index} has a response`)
    else assert.equal('error' in result && result.error.code, 'RESPONSE_LIMIT', `operation ${index} is refused`)
  }
  // One more is read to learn that it does not fit.
  assert.equal(copies(), fitting + 1)
})

test('Router.batch() responds to every read of small values', () => {
  const { router, copies } = routerOver(100)
  const results = getMany(router, Limits.batchOperationsMax)
  assert.ok(results.every((result) => 'response' in result))
  assert.equal(copies(), Limits.batchOperationsMax)
})

test('Router.batch() responds to the first read even if it alone exceeds the limit', () => {
  const results = getMany(routerOver(Limits.responseBytesMax + 1).router, 2)
  assert.deepEqual(
    results.map((result) => ('error' in result ? result.error.code : 'response')),
    ['response', 'RESPONSE_LIMIT'],
  )
})
