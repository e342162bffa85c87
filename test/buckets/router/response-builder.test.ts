import assert from 'node:assert/strict'
import { test } from 'node:test'
import { availableFormat } from '../../../src/buckets/available/request.ts'
import { ResponseBuilder } from '../../../src/buckets/router/response-builder.ts'
import { Limits } from '../../../src/config.ts'
import { KeyRecord } from '../../../src/engine/frames/key-record.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { decodeContext } from '../../../src/model/versions/context.ts'
import { emptyVersionSet } from '../../../src/model/versions/version-set.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'
import { keyedReplicaMap } from '../../support/replica-map.ts'

test('A read of a key that 500 actors wrote returns a bounded context that covers its value', () => {
  const responses = new ResponseBuilder({
    member: undefined,
    clock: new SimClock(),
    sharedReplicaMap: keyedReplicaMap(),
  })
  const key = Uint8Array.of(1)
  const vector = Array.from({ length: 500 }, (_, actor) => ({ actor, counter: 9 }))
  const version = {
    actor: 3,
    counter: 9,
    tombstone: false,
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    contentType: '',
    value: key,
  }
  const record = new KeyRecord()
  record.set = { ...emptyVersionSet, versions: [version], vector }
  record.actors = { lowOf: (index: number) => index, highOf: () => 0 }
  const bucket = bucketOf({ name: 'some' })
  const response = responses.ofRecord(
    bucket,
    key,
    0,
    1,
    partitionOfKey(key),
    record,
    responses.own(0, true),
    availableFormat,
    {},
  )
  assert.ok(!(response instanceof Error))
  const { context } = response
  assert.ok(context !== undefined && context.length <= Limits.contextBytesMax)
  const decoded = decodeContext(responses.mac, context, bucket.id, key, partitionOfKey(key))
  assert.ok(typeof decoded !== 'string' && decoded.vector.some(({ low, counter }) => low === 3 && counter === 9))
})

test('A kept response has the context and the ETag of a borrowed one, even after its record was overwritten', () => {
  const options = { member: undefined, clock: new SimClock(), sharedReplicaMap: keyedReplicaMap() }
  const responses = new ResponseBuilder(options)
  const actors = { lowOf: (index: number) => 0xffff_fff0 + index, highOf: (index: number) => 2 ** 31 - index }
  const [bucket, key, record] = [bucketOf({ name: 'some' }), new Uint8Array(3), new KeyRecord()]
  const { cursor } = record
  record.set = undefined
  const read = (borrows: boolean) => {
    const [partition, own] = [partitionOfKey(key), responses.own(0, true)]
    const response = responses.ofRecord(bucket, key, 0, 3, partition, record, own, availableFormat, { borrows })
    assert.ok(!(response instanceof Error))
    return response
  }
  const reads = [0, 1, 2, 3, 4, 5, 6, 7].map((step) => {
    key.fill(step)
    cursor.setDot(step % 3, 2 ** 40 + step, actors)
    cursor.isTombstone = step % 2 === 1
    cursor.isBlind = cursor.hasStamp = step % 4 >= 2
    Object.assign(cursor.stamp, { timeUs: 2 ** 50 + step, id: 2 ** 45 + step })
    const { etag, context } = read(true)
    return { borrowed: { etag, context: [...context!] }, kept: read(false) }
  })
  for (const { borrowed, kept } of reads) assert.deepEqual({ etag: kept.etag, context: [...kept.context!] }, borrowed)
})
